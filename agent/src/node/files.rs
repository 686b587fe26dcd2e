//! Copies files to and from containers, as tar archives.

use std::ffi::OsStr;
use std::io::{ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use api::chunks::{ChunkReader, ChunkWriter};
use api::convert::from_json;
use api::node::copy_part::Kind;
use api::node::{
    ChangedFile, ChangesReply, CommitReply, CommitRequest, CopyPart, CopyReplace, CopyRequest,
    Done, ImageBytes, TaskRequest,
};
use images::CommitOptions;
use images::copy::{PackOptions, Replace, UnpackOptions};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::command::task_id;
use super::{Answers, status};
use crate::backend::{Backend, Files};
use crate::chain;
use crate::limits::STREAM_PARTS;

/// Sends an archive of a file or directory.
pub(super) async fn copy_out(
    runtime: &dyn Backend,
    request: CopyRequest,
) -> Result<Answers<ImageBytes>, Status> {
    let files = runtime
        .files(&task_id(&request.task)?)
        .await
        .map_err(|error| status(&error))?;
    Ok(send(
        files,
        request.path.into(),
        PackOptions {
            follow: request.follow,
            ..PackOptions::default()
        },
    ))
}

/// Sends an archive of the container's own files, without mounts.
pub(super) async fn export(
    runtime: &dyn Backend,
    request: &TaskRequest,
) -> Result<Answers<ImageBytes>, Status> {
    let files = runtime
        .files(&task_id(&request.task)?)
        .await
        .map_err(|error| status(&error))?;
    Ok(send(
        files,
        PathBuf::from("/"),
        PackOptions {
            one_mount: true,
            ..PackOptions::default()
        },
    ))
}

fn send(files: Box<dyn Files>, path: PathBuf, packing: PackOptions) -> Answers<ImageBytes> {
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    host_ops::task::spawn_blocking(move || {
        let mut sink = ChunkWriter::new(answers.clone(), |data| Ok(ImageBytes { data }));
        let packed = files.tree().pack(&path, packing, &mut sink);
        let sent = packed.map_err(|error| file_status(&error)).and_then(|()| {
            sink.flush()
                .map_err(|error| Status::internal(format!("cannot send the archive: {error}")))
        });
        if let Err(error) = sent {
            // The client may have disconnected.
            let _ = answers.blocking_send(Err(error));
        }
    });
    Box::pin(ReceiverStream::new(stream))
}

fn file_status(error: &images::Error) -> Status {
    match error {
        images::Error::File { source, .. }
            if matches!(
                source.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory
            ) =>
        {
            Status::not_found(chain(error))
        }
        _ => Status::internal(chain(error)),
    }
}

/// Unpacks an archive in a container.
pub(super) async fn copy_in(
    runtime: &dyn Backend,
    mut parts: Streaming<CopyPart>,
) -> Result<Done, Status> {
    let Some(CopyPart {
        kind: Some(Kind::Target(target)),
    }) = parts.message().await?
    else {
        return Err(Status::invalid_argument(
            "the first message must contain the target",
        ));
    };
    let id = task_id(&target.task)?;
    let files = runtime.files(&id).await.map_err(|error| status(&error))?;
    let owner = match target.to_user {
        true => {
            let root = files.tree().root().try_clone_to_owned()?;
            let owner = runtime.owner_of_files(&id, root).await;
            Some(owner.map_err(|error| status(&error))?)
        }
        false => (!target.keep_owner).then_some((0, 0)),
    };
    let options = UnpackOptions {
        only_content: target.content,
        owner,
        replace: match target.replace() {
            CopyReplace::Anything => Replace::Anything,
            CopyReplace::SameKind => Replace::SameKind,
            CopyReplace::Files => Replace::Files,
        },
    };
    let (bytes, receiver) = mpsc::channel(STREAM_PARTS);
    let unpacking = host_ops::task::spawn_blocking(move || {
        let tree = files.tree();
        for path in &target.removed {
            tree.remove(OsStr::from_bytes(path).as_ref())?;
        }
        tree.unpack(target.path.as_ref(), options, ChunkReader::new(receiver))
    });
    while let Some(CopyPart { kind }) = parts.message().await? {
        // If the receiver stopped reading, its result below says why.
        if let Some(Kind::Data(data)) = kind
            && bytes.send(data).await.is_err()
        {
            break;
        }
    }
    drop(bytes);
    let unpacked = unpacking
        .await
        .map_err(|error| Status::internal(error.to_string()))?;
    unpacked.map_err(|error| Status::internal(chain(&error)))?;
    Ok(Done {})
}

/// Lists the files in which a container differs from its image.
pub(super) async fn changes(
    runtime: &dyn Backend,
    request: &TaskRequest,
) -> Result<ChangesReply, Status> {
    let changes = runtime
        .changes(&task_id(&request.task)?)
        .await
        .map_err(|error| status(&error))?;
    let message = |change: runtime::Change| ChangedFile {
        path: change.path.display().to_string(),
        kind: change.kind as u32,
        bytes: change.bytes,
    };
    Ok(ChangesReply {
        files: changes.into_iter().map(message).collect(),
    })
}

/// Creates an image from a container.
pub(super) async fn commit(
    runtime: &dyn Backend,
    request: CommitRequest,
) -> Result<CommitReply, Status> {
    let task = task_id(&request.task)?;
    let config = from_json(&request.config_json, "the changes")?;
    let changes = CommitOptions {
        parent: String::new(),
        reference: request.reference,
        created: request.created,
        author: request.author,
        message: request.message,
        move_files: false,
        config,
    };
    let id = runtime
        .commit(&task, changes, request.pause)
        .await
        .map_err(|error| status(&error))?;
    Ok(CommitReply { id })
}
