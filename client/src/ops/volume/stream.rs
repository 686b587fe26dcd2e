//! The two ends of a volume's transfer, and its progress.

use api::node::{Done, VolumeChunk, VolumePart, VolumeSendRequest};
use cluster::step::{Status, Step, Transfer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::refusal;
use crate::report::progress::{Board, step};

/// Chunks that wait to be sent.
const QUEUE: usize = 4;

fn failure(side: &str, status: &tonic::Status) -> Failure {
    match status.code() {
        _ if std::error::Error::source(status).is_some() => lost(side),
        Code::Internal => Failure::new(status.message()),
        _ => refusal(&format!("the {side} node has failed"), status),
    }
}

fn lost(side: &str) -> Failure {
    Failure::new(format!("lost the connection to the {side} node"))
}

/// Data that comes from a node.
pub(super) struct Download {
    requests: mpsc::Sender<VolumeSendRequest>,
    chunks: Streaming<VolumeChunk>,
}

impl Download {
    pub(super) async fn open(mut client: Client) -> Outcome<Self> {
        let (requests, stream) = mpsc::channel(1);
        let reply = client
            .node
            .volume_send(client.request(ReceiverStream::new(stream)))
            .await;
        Ok(Self {
            requests,
            chunks: reply
                .map_err(|status| failure("sending", &status))?
                .into_inner(),
        })
    }

    pub(super) async fn request(&mut self, request: VolumeSendRequest) {
        // If the call has ended, its answer says why.
        let _ = self.requests.send(request).await;
    }

    /// Returns the next chunk, or nothing when the request is complete.
    pub(super) async fn next(&mut self) -> Outcome<Option<Vec<u8>>> {
        let chunk = self
            .chunks
            .message()
            .await
            .map_err(|status| failure("sending", &status))?;
        Ok(Some(chunk.ok_or_else(|| lost("sending"))?.data).filter(|data| !data.is_empty()))
    }
}

/// Data that goes to a node.
pub(super) struct Upload {
    parts: mpsc::Sender<VolumePart>,
    answers: Streaming<Done>,
}

impl Upload {
    pub(super) async fn open(mut client: Client, target: VolumePart) -> Outcome<Self> {
        let (parts, stream) = mpsc::channel(QUEUE);
        // The channel is new and has room.
        let _ = parts.try_send(target);
        let reply = client
            .node
            .volume_receive(client.request(ReceiverStream::new(stream)))
            .await;
        let mut answers = reply
            .map_err(|status| failure("receiving", &status))?
            .into_inner();
        answer(&mut answers).await?;
        Ok(Self { parts, answers })
    }

    pub(super) async fn send(&mut self, data: Vec<u8>) -> Outcome {
        tokio::select! {
            Ok(()) = self.parts.send(VolumePart { data, ..VolumePart::default() }) => Ok(()),
            early = answer(&mut self.answers) => early.and(Err(lost("receiving"))),
        }
    }

    /// Waits until the node has a pass on its disk.
    pub(super) async fn confirmed(&mut self) -> Outcome {
        answer(&mut self.answers).await
    }

    /// Ends an archive, and waits until the node has it on its disk.
    pub(super) async fn finish(mut self) -> Outcome {
        drop(self.parts);
        answer(&mut self.answers).await
    }
}

async fn answer(answers: &mut Streaming<Done>) -> Outcome {
    let answer = answers
        .message()
        .await
        .map_err(|status| failure("receiving", &status))?;
    answer.map(drop).ok_or_else(|| lost("receiving"))
}

/// The line of one volume.
pub(super) struct Meter<'a> {
    board: &'a Board,
    pub(super) name: &'a str,
    bytes: u64,
}

impl<'a> Meter<'a> {
    pub(super) fn new(board: &'a Board, name: &'a str) -> Self {
        Self {
            board,
            name,
            bytes: 0,
        }
    }

    pub(super) fn add(&mut self, text: &str, bytes: usize) {
        self.bytes += bytes as u64;
        let transfer = Some(Transfer {
            done_bytes: self.bytes,
            total_bytes: 0,
        });
        self.board.renderer().update(
            self.name,
            Step {
                transfer,
                ..step(self.name, text, String::new(), Status::Working)
            },
        );
    }

    pub(super) fn done(&self, text: &str, note: &str) {
        let size = Transfer {
            done_bytes: self.bytes,
            total_bytes: 0,
        };
        self.board
            .show(self.name, text, format!("{size}{note}"), Status::Done);
    }
}

/// The transfer of one volume.
pub(super) struct Pipe<'a> {
    pub(super) download: Download,
    pub(super) upload: Upload,
    pub(super) meter: Meter<'a>,
}

/// Copies the changes of all volumes.
pub(super) async fn copy(pipes: &mut [Pipe<'_>], is_last: bool) -> Outcome {
    for Pipe {
        download,
        upload,
        meter,
    } in pipes
    {
        download
            .request(VolumeSendRequest {
                name: meter.name.to_owned(),
                is_move: true,
                is_last,
                is_live: false,
            })
            .await;
        while let Some(data) = download.next().await? {
            meter.add(if is_last { "verifying" } else { "copying" }, data.len());
            upload.send(data).await?;
        }
        upload.confirmed().await?;
    }
    Ok(())
}
