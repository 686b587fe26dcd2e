//! Keeps the output of the last build of each image, for `orc logs --build`.

use std::fs::File;
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};

use api::node::ImageBytes;
use images::{Digest, Reference};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Builder;
use crate::limits::{BUILD_LOG_BYTES, READ_BYTES, STREAM_PARTS};

/// The log of a running build. It replaces the previous one immediately, so that a failed build can be examined.
pub(super) struct BuildLog {
    file: Option<File>,
    left: u64,
}

impl BuildLog {
    /// Creates the log of the image with these names. An image without a name has no log.
    pub(super) fn create(directory: &Path, names: &[String]) -> BuildLog {
        let create = |name: &String| {
            let path = record_path(directory, "logs", name);
            std::fs::create_dir_all(path.parent()?).ok()?;
            // A command that still reads the old log keeps it.
            let _ = std::fs::remove_file(&path);
            let file = File::create(&path).ok()?;
            for other in names
                .iter()
                .map(|name| record_path(directory, "logs", name))
                .filter(|other| *other != path)
            {
                let _ = std::fs::remove_file(&other);
                std::fs::hard_link(&path, other).ok()?;
            }
            Some(file)
        };
        BuildLog {
            file: names.first().and_then(create),
            left: BUILD_LOG_BYTES,
        }
    }

    /// Adds text. A full disk must not fail the build, so errors only end the log.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        let Some(file) = &mut self.file else {
            return;
        };
        let count = self.left.min(bytes.len() as u64);
        self.left -= count;
        let is_written = file.write_all(&bytes[..usize::try_from(count).unwrap_or_default()]);
        if self.left == 0 || is_written.is_err() {
            let _ = file.write_all(b"\n(the rest of the output was not stored)\n");
            self.file = None;
        }
    }
}

impl Builder {
    /// Streams the output of the last build of an image.
    pub(crate) fn log(
        &self,
        name: &str,
    ) -> Result<ReceiverStream<Result<ImageBytes, Status>>, Status> {
        let missing = || Status::not_found(format!("`{name}` was not built on this host"));
        let mut file =
            File::open(record_path(&self.directory, "logs", name)).map_err(|_| missing())?;
        let (parts, stream) = mpsc::channel(STREAM_PARTS);
        host_ops::task::spawn_blocking(move || {
            loop {
                let mut data = Vec::with_capacity(READ_BYTES);
                let read = Read::by_ref(&mut file)
                    .take(READ_BYTES as u64)
                    .read_to_end(&mut data);
                let part = match read {
                    Ok(0) => return,
                    Ok(_) => Ok(ImageBytes { data }),
                    Err(error) => Err(Status::internal(error.to_string())),
                };
                if part.is_err() | parts.blocking_send(part).is_err() {
                    return;
                }
            }
        });
        Ok(ReceiverStream::new(stream))
    }
}

/// Returns the file in which the builder keeps one kind of data about an image.
pub(super) fn record_path(directory: &Path, kind: &str, name: &str) -> PathBuf {
    directory.join(kind).join(record_name(name))
}

/// Returns the name of the files with data about an image.
pub(super) fn record_name(name: &str) -> String {
    let full = name.parse::<Reference>().map(|name| name.to_string());
    let full = full.unwrap_or_else(|_| name.to_owned());
    Digest::of(full.as_bytes()).hex().to_owned()
}
