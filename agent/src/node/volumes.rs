//! Sends and receives volumes. A transfer lasts as long as its call, and leaves nothing behind if that ends early.

use std::io::{self, Cursor, Read};
use std::path::Path;

use api::chunks::ChunkWriter;
use api::node::{Done, VolumeChunk, VolumePart, VolumePath, VolumeSendRequest};
use cluster::Bundle;
use images::volume::{Sender, Volumes, export, has_written_files};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::{Answers, NodeService};
use crate::chain;
use crate::core::DataDisk;
use crate::execute::HostDisk;
use crate::limits::STREAM_PARTS;

/// Answers from a thread that may block. Its error ends the stream.
fn from_thread<T: Send + 'static>(
    work: impl FnOnce(&mpsc::Sender<Result<T, Status>>) -> Result<(), Status> + Send + 'static,
) -> Answers<T> {
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    // The client may have disconnected.
    host_ops::task::spawn_blocking(move || {
        work(&answers).map_err(|error| answers.blocking_send(Err(error)).ok())
    });
    Box::pin(ReceiverStream::new(stream))
}

fn failed(error: impl std::error::Error) -> Status {
    Status::internal(chain(&error))
}

pub(super) fn send(
    volumes: Volumes,
    mut requests: Streaming<VolumeSendRequest>,
) -> Answers<VolumeChunk> {
    from_thread(move |answers| {
        let mut sender = Sender::default();
        while let Some(VolumeSendRequest {
            name,
            is_move,
            is_last,
        }) = Handle::current().block_on(requests.message())?
        {
            let volume = volumes.get(&name).map_err(failed)?.ok_or_else(|| {
                Status::not_found(format!("volume `{name}` is not on the disk of its node"))
            })?;
            let chunks = ChunkWriter::new(answers.clone(), |data| Ok(VolumeChunk { data }));
            let sent = if is_move {
                sender.send_pass(&volume.path, is_last, chunks)
            } else {
                export(&volume.path, chunks)
            };
            sent.map_err(failed)?;
            answers
                .blocking_send(Ok(VolumeChunk::default()))
                .map_err(failed)?;
        }
        Ok(())
    })
}

pub(super) fn receive(node: NodeService, mut parts: Streaming<VolumePart>) -> Answers<Done> {
    from_thread(move |answers| {
        let target = Handle::current()
            .block_on(parts.message())?
            .unwrap_or_default();
        let acknowledge = || answers.blocking_send(Ok(Done {})).map_err(failed);
        check_unused(&node, &target)?;
        let incoming = node.volumes.receive(&target.name).map_err(failed)?;
        acknowledge()?;
        let mut data = PartReader {
            parts,
            current: Cursor::default(),
        };
        if target.move_id == 0 {
            incoming.unpack(data).map_err(failed)?;
        } else {
            while !incoming.apply_pass(&mut data).map_err(failed)? {
                acknowledge()?;
            }
        }
        check_unused(&node, &target)?;
        if !answers.is_closed() {
            incoming
                .commit(target.move_id, target.replace)
                .map_err(failed)?;
        }
        acknowledge()
    })
}

/// Refuses to replace files without permission, or under a container.
fn check_unused(
    node: &NodeService,
    VolumePart {
        name,
        replace,
        move_id,
        ..
    }: &VolumePart,
) -> Result<(), Status> {
    let refuse = |message: &str, hint| {
        Err(api::refusal::status(
            Code::FailedPrecondition,
            message,
            hint,
        ))
    };
    let stacks = Handle::current().block_on(node.stacks());
    let mut tasks = stacks
        .iter()
        .flat_map(|stack| stack.services.values())
        .flat_map(|service| service.tasks.values());
    if let Some(user) = tasks
        .find(|view| view.task.volumes().any(|used| used.0 == *name) && !view.task.is_at_rest())
    {
        let key = &user.task.service;
        return refuse(
            &format!("{} uses it", user.container_name),
            Some(&format!(
                "run `orc -p {} stop {}` first",
                key.stack, key.service
            )),
        );
    }
    match !replace
        && node
            .volumes
            .get(name)
            .map_err(failed)?
            .is_some_and(|volume| volume.has_files())
    {
        true => refuse(
            "it has files on that node already",
            (*move_id == 0)
                .then_some("choose another name, or add `--replace` to delete the existing files"),
        ),
        false => Ok(()),
    }
}

/// Returns whether containers have written to a path of a working directory. An absolute path is in any volume.
pub(super) fn is_written(
    volumes: &Volumes,
    VolumePath { name, path }: &VolumePath,
) -> Result<bool, Status> {
    let volume = volumes.get(name).map_err(failed)?;
    volume.map_or(Ok(false), |volume| {
        if let Some(inner) = path.strip_prefix('/') {
            let top = volume.path.canonicalize().map_err(failed)?;
            // A link must reveal nothing about the host.
            let found = top.join(inner).canonicalize().ok();
            let Some(found) = found.filter(|found| found.starts_with(&top)) else {
                return Ok(false);
            };
            let location = cluster::jobs::Location::Host(found.to_string_lossy().into_owned());
            return Ok(!HostDisk(volumes.clone()).is_empty(&location));
        }
        has_written_files(&volume.path, &Path::new(Bundle::ROOT).join(path)).map_err(failed)
    })
}

struct PartReader {
    parts: Streaming<VolumePart>,
    current: Cursor<Vec<u8>>,
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(part) = Handle::current()
                .block_on(self.parts.message())
                .map_err(io::Error::other)?
        {
            self.current = Cursor::new(part.data);
        }
        self.current.read(buffer)
    }
}
