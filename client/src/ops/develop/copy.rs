//! Sends the current state of some files to a container.

use std::fs;
use std::io::{self, ErrorKind, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::chunks::ChunkWriter;
use api::node::copy_part::Kind;
use api::node::{CopyPart, CopyReplace, CopyTarget};
use cluster::TaskId;
use tar::{Builder, EntryType, Header};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::scan::{is_alias, open, stamp};
use crate::Client;
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{WATCH_FILE_IN_MEMORY, WATCH_FILES_AT_ONCE};

/// A changed path.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) path: PathBuf,
    /// Its place in the container.
    pub(super) target: PathBuf,
    /// Whether it has been a file or a link on the host. Other links in the container belong to the image, and stay.
    pub(super) was_file: bool,
}

/// Returns whether a path no longer exists as itself.
pub(super) fn is_gone(path: &Path) -> bool {
    let is_missing =
        |error: io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    fs::symlink_metadata(path).is_err_and(is_missing) || is_alias(path)
}

/// Copies or removes files. Returns those that failed, with the first reason. One that fails does not hold up the others.
pub(super) async fn send(
    client: &mut Client,
    task: TaskId,
    mut files: Vec<Change>,
) -> (Vec<Change>, Option<Failure>) {
    // A directory is removed after its content, and before a file takes its place.
    let mut steps = Vec::from_iter(
        files
            .extract_if(.., |change| is_gone(&change.path))
            .map(|change| (change, true)),
    );
    steps.reverse();
    steps.extend(files.into_iter().map(|change| (change, false)));
    let (mut failed, mut reason) = (Vec::new(), None);
    let mut parts = Vec::from_iter(steps.chunks(WATCH_FILES_AT_ONCE).rev());
    while let Some(part) = parts.pop() {
        let Err(failure) = request(client, task, part).await else {
            continue;
        };
        if part.len() > 1 && request(client, task, &[]).await.is_ok() {
            let (first, second) = part.split_at(part.len() / 2);
            parts.extend([second, first]);
        } else {
            failed.extend(part.iter().map(|(change, _)| change.clone()));
            reason.get_or_insert(failure);
        }
    }
    (failed, reason)
}

async fn request(client: &mut Client, task: TaskId, steps: &[(Change, bool)]) -> Outcome {
    // A new directory must not be filled through a link that had its name.
    let is_new_directory = |change: &Change| {
        change.was_file && fs::symlink_metadata(&change.path).is_ok_and(|found| found.is_dir())
    };
    let gone = steps
        .iter()
        .filter(|(change, is_gone)| *is_gone || is_new_directory(change));
    let present = Vec::from_iter(
        steps
            .iter()
            .filter(|(_, is_gone)| !is_gone)
            .map(|(change, _)| change.clone()),
    );
    let target = CopyTarget {
        task: task.to_string(),
        path: "/".to_owned(),
        content: true,
        keep_owner: false,
        to_user: true,
        replace: CopyReplace::Files.into(),
        removed: gone
            .map(|(change, _)| change.target.as_os_str().as_bytes().to_vec())
            .collect(),
    };
    let (parts, receiver) = mpsc::channel(2);
    let packing = host_ops::task::spawn_blocking(move || {
        let mut archive = Builder::new(ChunkWriter::new(parts, |data| CopyPart {
            kind: Some(Kind::Data(data)),
        }));
        for Change { path, target, .. } in &present {
            match add(
                &mut archive,
                path,
                target.strip_prefix("/").unwrap_or(target),
            ) {
                // The engine says why it has stopped reading.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                // Its removal is the next change.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                added => added.doing(|| format!("cannot read `{}`", path.display()))?,
            }
        }
        let _ = archive.into_inner().and_then(|mut chunks| chunks.flush());
        Ok(())
    });
    let target = tokio_stream::once(CopyPart {
        kind: Some(Kind::Target(target)),
    });
    let copied = client
        .copy_in(target.chain(ReceiverStream::new(receiver)))
        .await;
    packing
        .await
        .doing(|| "cannot read the files".to_owned())?
        .and(copied)
}

/// Adds a file, unless it is being written. Its close is then the next change.
fn add(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let (found, mut header) = (fs::symlink_metadata(path)?, Header::new_gnu());
    header.set_mode(found.mode() & 0o777);
    header.set_mtime(found.mtime().max(0).unsigned_abs());
    header.set_size(0);
    if found.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        return archive.append_link(&mut header, name, fs::read_link(path)?);
    }
    if found.is_dir() && !name.as_os_str().is_empty() {
        header.set_entry_type(EntryType::Directory);
        return archive.append_data(&mut header, name, io::empty());
    }
    if !found.is_file() {
        return Ok(());
    }
    let (mut file, mut content) = (
        open(path)?,
        tempfile::spooled_tempfile(WATCH_FILE_IN_MEMORY),
    );
    let before = file.metadata()?;
    let size = io::copy(&mut file, &mut content)?;
    if host_ops::file::is_being_written(&file)
        || stamp(&file.metadata()?) != stamp(&before)
        || size != before.size()
    {
        return Ok(());
    }
    header.set_size(size);
    content.rewind()?;
    archive.append_data(&mut header, name, content)
}
