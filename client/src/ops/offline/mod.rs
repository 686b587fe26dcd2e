//! Bundles: a project and its images in one file, for a site without a network.
//!
//! A bundle is a tar archive. It has a checksum of everything after that entry, an [`Index`], the project's files as
//! another archive, and then the entries of an image archive. Programs that load images ignore the first three.

mod contents;
mod create;
mod extract;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use compose_spec::{Files, LoadRequest};
use digest_io::IoWrapper;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::limits::DESCRIPTION_BYTES;
use crate::project::files::DiskFiles;
use crate::report::progress::{Board, Status, step};
use crate::step::Transfer;

pub use create::{Options, create};
pub use extract::extract;

const CHECKSUM: &str = "orc-bundle.sha256";
const INDEX: &str = "orc-bundle.json";
const FILES: &str = "orc-bundle-files.tar";
/// The size of the checksum's entry.
const CHECKED_FROM: u64 = 1024;
const VERSION: u32 = 1;
/// The Compose file that makes an extracted project use the bundle's images.
pub const SETTINGS: &str = "compose.bundle.yaml";
/// Begins the line of [`SETTINGS`] that lists the other Compose files, unless they have the default names.
const LISTED: &str = "x-files: ";

/// The description of a bundle.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Index {
    version: u32,
    /// The name of the stack.
    pub name: String,
    /// The project directory among the files; empty unless the project uses files of a parent.
    pub directory: PathBuf,
    /// The flags that select the same services and variables.
    pub flags: Vec<String>,
    pub images: Vec<String>,
    /// The things that the other side must supply, each with an explanation.
    pub missing: Vec<(String, String)>,
}

/// Adds the settings of an extracted bundle to a request for its project.
pub(crate) fn with_settings(mut request: LoadRequest) -> LoadRequest {
    let (disk, here) = (DiskFiles::default(), &request.working_dir);
    let start = here.join(request.project_directory.clone().unwrap_or_default());
    let listed = request
        .env
        .get("COMPOSE_FILE")
        .filter(|list| !list.is_empty() && request.files.is_empty());
    let chosen: Vec<PathBuf> = listed.map_or(request.files.clone(), |list| {
        list.split(':').map(PathBuf::from).collect()
    });
    let given = chosen.first().map(|file| here.join(file));
    let found = compose_spec::default_files(&start, &disk).unwrap_or_default();
    let first = given.as_ref().or(found.first());
    let mut places = [start.as_path()]
        .into_iter()
        .chain(first.and_then(|file| file.parent()));
    let Some((directory, text)) = places.find_map(|place| {
        Some((
            place,
            disk.read(&place.join(SETTINGS), DESCRIPTION_BYTES).ok()?,
        ))
    }) else {
        return request;
    };
    let listed = String::from_utf8_lossy(&text)
        .lines()
        .find_map(|line| serde_json::from_str::<Vec<PathBuf>>(line.strip_prefix(LISTED)?).ok());
    let own = match listed {
        Some(listed) => listed.iter().map(|file| directory.join(file)).collect(),
        None => compose_spec::default_files(directory, &disk).unwrap_or_default(),
    };
    let is_same = |given: &PathBuf| {
        own.first()
            .is_some_and(|own| disk.real_path(own) == disk.real_path(given))
    };
    let has_settings = chosen.iter().any(|file| file.ends_with(SETTINGS));
    match &given {
        None => request.files = own,
        Some(given) if is_same(given) && !has_settings => request.files = chosen,
        _ => return request,
    }
    request.files.push(directory.join(SETTINGS));
    request.project_directory = Some(directory.to_owned());
    request
}

/// Reads a file, and shows how far.
struct Shown {
    file: File,
    board: Arc<Board>,
    label: String,
    text: &'static str,
    progress: Transfer,
}

impl Shown {
    fn new(
        mut file: File,
        from: u64,
        (board, label): (&Arc<Board>, &Path),
        text: &'static str,
    ) -> io::Result<Self> {
        let progress = Transfer {
            done_bytes: file.seek(SeekFrom::Start(from))?,
            total_bytes: file.metadata()?.len(),
        };
        Ok(Self {
            file,
            board: board.clone(),
            label: label.display().to_string(),
            text,
            progress,
        })
    }

    async fn checksum(mut self) -> io::Result<String> {
        let hash = move || {
            let mut hash = IoWrapper(Sha256::new());
            io::copy(&mut self, &mut hash).map(|_| api::hex::encode(&hash.0.finalize()))
        };
        host_ops::task::spawn_blocking(hash).await?
    }
}

impl Read for Shown {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (count, before) = (self.file.read(bytes)?, self.progress.done_bytes);
        self.progress.done_bytes += count as u64;
        if before >> 20 != self.progress.done_bytes >> 20 {
            show(&self.board, &self.label, self.text, self.progress);
        }
        Ok(count)
    }
}

fn show(board: &Board, label: &str, text: &str, transfer: Transfer) {
    let mut step = step(label, text, String::new(), Status::Working);
    step.transfer = Some(transfer);
    board.renderer().update(label, step);
}
