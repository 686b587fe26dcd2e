//! Contexts that are not directories of this host: repositories, and archives from a URL or the client.

use std::path::Path;
use std::sync::Arc;

use api::node::{OpenContextRequest, OpenedContext};
use dockerfile::Remote;
use images::copy::Tree;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Builder;
use super::remote::{Temporary, download};
use crate::chain;

/// Name of a downloaded file beside the directory with its content.
pub(super) const DOWNLOAD: &str = "download";

impl Builder {
    /// Gets the files of a context. They are removed when the client closes the stream.
    pub(crate) async fn open_context(
        self: &Arc<Self>,
        request: OpenContextRequest,
    ) -> Result<ReceiverStream<Result<OpenedContext, Status>>, Status> {
        let failed = |reason: String| Status::failed_precondition(reason);
        let source = &request.source;
        let (files, directory): (Box<dyn Send>, _) = match Remote::parse(source) {
            Some(remote @ Remote::Repository { .. }) => {
                let agent = request.ssh.get("default").map(String::as_str);
                let commit = self.pin(remote, None, false, agent).await.map_err(failed)?;
                let files = self.fetch(commit, agent).await.map_err(failed)?;
                let directory = files.directory.clone();
                (Box::new(files), directory)
            }
            Some(Remote::File { url, .. }) => {
                let files = self.temporary().map_err(failed)?;
                let file = files.path().join(DOWNLOAD);
                download(&url, None, &file).await.map_err(failed)?;
                let directory = unpack(&file, &files).map_err(failed)?;
                (Box::new(files), directory)
            }
            None => {
                let files = self.temporary().map_err(failed)?;
                let directory = unpack(Path::new(source), &files).map_err(failed)?;
                (Box::new(files), directory)
            }
        };
        let (answers, stream) = mpsc::channel(1);
        let opened = OpenedContext {
            directory: directory.display().to_string(),
            has_base: false,
        };
        host_ops::task::spawn(async move {
            // If the client has gone, the files are removed immediately.
            let _ = answers.send(Ok(opened)).await;
            answers.closed().await;
            drop(files);
        });
        Ok(ReceiverStream::new(stream))
    }
}

/// Unpacks an archive. Any other file is a Dockerfile, as for `docker build -`.
pub(super) fn unpack(file: &Path, files: &Temporary) -> Result<std::path::PathBuf, String> {
    let directory = files.path().join("context");
    let work = || -> images::Result<()> {
        let io = |source| images::Error::Io {
            doing: "cannot create the context",
            source,
        };
        std::fs::create_dir(&directory).map_err(io)?;
        let archive = std::fs::File::open(file).map_err(io)?;
        if !Tree::open(&directory)?.unpack_if_archive(archive, Path::new("/"), None)? {
            std::fs::copy(file, directory.join("Dockerfile")).map_err(io)?;
        }
        Ok(())
    };
    tokio::task::block_in_place(work).map_err(|error| chain(&error))?;
    Ok(directory)
}
