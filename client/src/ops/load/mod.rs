//! Loads images from a file. A SIF or a squashfs becomes an archive on its way, so the engine only reads archives.
//!
//! Invariant: the engine never parses a SIF or squashfs image, so that a damaged file cannot harm it.

mod launch;
mod sif;
mod squashfs;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use api::chunks::ChunkWriter;
use api::node::{Image, ImageBytes};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::Client;
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{ARCHIVE_QUEUE, SQUASHFS_BYTES};
use crate::report::Report;

/// The reader of a squashfs calls itself for each level of directories.
const STACK_BYTES: usize = 256 << 20;

/// Loads the images of a file or a directory, or else of standard input. `name` is for a SIF, a squashfs or a directory.
pub async fn load(
    client: &mut Client,
    path: Option<&Path>,
    name: Option<&str>,
    output: &dyn Report,
) -> Outcome<Vec<Image>> {
    let shown = path.map_or("the input".to_owned(), |path| {
        format!("`{}`", path.display())
    });
    let doing = || format!("cannot load {shown}");
    if let Some(directory) = path.filter(|path| path.is_dir()) {
        return load_layout(client, directory, name, &doing()).await;
    }
    let stdin = || {
        std::os::fd::AsFd::as_fd(&io::stdin())
            .try_clone_to_owned()
            .map(File::from)
    };
    let (mut file, mut head) = (
        path.map_or_else(stdin, File::open).doing(doing)?,
        Vec::new(),
    );
    (&file)
        .take(sif::HEADER_BYTES)
        .read_to_end(&mut head)
        .doing(doing)?;
    let is_sif = sif::is_header(&head);
    if !is_sif && !head.starts_with(b"hsqs") {
        if name.is_some() {
            return Err(Failure::new(format!("{shown} is not a SIF or a squashfs"))
                .hint("omit `--tag`; an archive already contains its image names"));
        }
        return send(client, &doing(), move |to| {
            io::copy(&mut head.chain(file), to).map(drop)
        })
        .await;
    }
    if !file.metadata().doing(doing)?.is_file() {
        file = spool(head.chain(file)).doing(doing)?;
    }
    let mut source = match is_sif {
        true => sif::read(&file).map_err(|failure| failure.while_doing(&doing()))?,
        false => squashfs::Source::default(),
    };
    if source.architecture.is_none() {
        let of_engine = client.version().await?.processor;
        source.architecture = Some(of_engine).filter(|name| !name.is_empty());
    }
    if source.has_others {
        output.warning(&format!(
            "{shown} also has an overlay or a data partition, which is not loaded"
        ));
    }
    let tag = if is_sif { "sif" } else { "squashfs" };
    let name = name.map(str::to_owned).or_else(|| default_name(path?, tag));
    send(client, &doing(), move |to| {
        source.write_archive(&file, name, to)
    })
    .await
}

/// Loads a directory in the OCI layout. Its other files stay on this machine.
async fn load_layout(
    client: &mut Client,
    directory: &Path,
    name: Option<&str>,
    doing: &str,
) -> Outcome<Vec<Image>> {
    let [index, blobs] = ["index.json", "blobs"].map(|name| directory.join(name));
    if !index.is_file() {
        return Err(
            Failure::new(format!("{doing}: the directory has no `index.json`")).hint(
                "a directory must have the OCI layout; `orc image build` builds from a Dockerfile",
            ),
        );
    }
    let write = move |to: &mut dyn Write| {
        let mut archive = tar::Builder::new(to);
        archive.sparse(false);
        archive.append_path_with_name(index, "index.json")?;
        archive.append_dir_all("blobs", blobs)?;
        archive.finish()
    };
    let mut images = send(client, doing, write).await?;
    match (name, &mut images[..]) {
        (None, _) => {}
        (Some(name), [image]) => {
            client.tag_image(&image.id, name).await?;
            image.references.push(name.to_owned());
        }
        (Some(name), all) => {
            let message = format!(
                "cannot name an image `{name}`: the directory has {} images",
                all.len()
            );
            return Err(Failure::new(message)
                .hint("they are loaded; run `orc image ls`, and then `orc image tag`"));
        }
    }
    Ok(images)
}

fn spool(pipe: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut pipe.take(SQUASHFS_BYTES), &mut file)?;
    file.rewind().map(|()| file)
}

/// Names an image after its file. The tag is not `latest`, which would replace an image from a registry.
fn default_name(path: &Path, tag: &str) -> Option<String> {
    let stem = path.file_stem()?.to_string_lossy().to_lowercase();
    let words = stem.split(|c: char| !c.is_ascii_alphanumeric());
    let name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    (!name.is_empty()).then(|| format!("{name}:{tag}"))
}

/// Loads the archive that `write` creates on another thread.
pub(super) async fn send(
    client: &mut Client,
    doing: &str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Outcome<Vec<Image>> {
    let ((parts, archive), (report, mut written)) =
        (mpsc::channel(ARCHIVE_QUEUE), oneshot::channel());
    let thread = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let mut to = ChunkWriter::new(parts, |data| ImageBytes { data });
            // The result must be there before the engine sees the end of the archive.
            let _ = report.send(write(&mut to).and_then(|()| to.flush()));
        });
    thread.doing(|| doing.to_owned())?;
    let loaded = client.load_images(ReceiverStream::new(archive)).await;
    match written.try_recv() {
        // If the engine has closed the connection, its reply contains the reason.
        Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::new(doing).because(&error))
        }
        _ => loaded,
    }
}
