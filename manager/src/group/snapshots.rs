//! Transfers snapshots in parts, on a connection of their own. After a lost connection, the transfer resumes with the
//! same part.
//!
//! A snapshot is streamed from a read transaction on the rows. The receiving manager validates all rows before it
//! passes the snapshot to Raft.

use api::managers::SnapshotPart;
use cluster::NodeId;
use cluster::rows::Rows;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::Group;
use crate::core::{Input, PeerMessage, Snapshot};
use crate::disk::{DiskError, Reader};
use crate::limits::{MAX_STATE_BYTES, PEER_TIMEOUT, SNAPSHOT_PART_ATTEMPTS, SNAPSHOT_PART_BYTES};
use crate::run::Event;

/// The received parts of a snapshot.
#[derive(Default)]
pub(super) struct Incoming {
    /// The message without its rows. It identifies the snapshot.
    message: Option<PeerMessage>,
    rows: Vec<u8>,
}

impl Incoming {
    /// Adds a part. Returns the message if it is complete now.
    pub(super) fn add(&mut self, part: SnapshotPart) -> Result<Option<PeerMessage>, Status> {
        if part.message != self.message {
            (self.message, self.rows) = (part.message, Vec::new());
        }
        let offset = usize::try_from(part.offset).unwrap_or(usize::MAX);
        if offset > self.rows.len().min(MAX_STATE_BYTES) {
            return Err(Status::out_of_range(
                "an earlier part of the snapshot is missing",
            ));
        }
        self.rows.truncate(offset);
        self.rows.extend(part.data);
        let mut complete = self.message.take_if(|_| part.is_last);
        if let Some(snapshot) = complete
            .as_mut()
            .and_then(|message| message.snapshot.as_mut())
        {
            snapshot.rows = std::mem::take(&mut self.rows);
        }
        Ok(complete)
    }
}

/// The rows of a snapshot that are not sent yet.
struct Outgoing {
    reader: Reader,
    buffer: Rows,
}

impl Outgoing {
    /// Reads the next part. Only the last one is shorter than [`SNAPSHOT_PART_BYTES`].
    fn next_part(mut self) -> Result<(Self, Vec<u8>), DiskError> {
        while self.buffer.0.len() < SNAPSHOT_PART_BYTES
            && let Some((key, value)) = self.reader.next().transpose()?
        {
            self.buffer.push(&key, &value);
        }
        let rest = self
            .buffer
            .0
            .split_off(self.buffer.0.len().min(SNAPSHOT_PART_BYTES));
        let part = std::mem::replace(&mut self.buffer.0, rest);
        Ok((self, part))
    }
}

impl Group {
    /// Sends a message with the snapshot from the disk, and reports the result to the core.
    pub(super) async fn send_snapshot(
        self,
        message: PeerMessage,
        snapshot: Result<(Snapshot, Reader), DiskError>,
    ) {
        let to = message.to;
        let result = tokio::select! {
            result = async { self.send_parts(message, snapshot?).await } => result,
            () = self.wait_for(|view| view.leader.is_some_and(|leader| leader != self.node())) => Ok(false),
        };
        let arrived = matches!(result, Ok(true));
        if let Err(error @ DiskError::Damaged { .. }) = result {
            // Fails only if the manager has stopped.
            let _ = self.0.events.send(Event::DiskFailed(error)).await;
        }
        self.input(Input::SnapshotSent { to, arrived }).await;
    }

    /// Returns whether all parts have arrived.
    async fn send_parts(
        &self,
        mut message: PeerMessage,
        (snapshot, reader): (Snapshot, Reader),
    ) -> Result<bool, DiskError> {
        let node = NodeId::of_member(message.to);
        message.snapshot = Some(snapshot.into());
        let mut part = SnapshotPart {
            epoch: self.epoch(),
            message: Some(message),
            release: super::release::own(),
            ..SnapshotPart::default()
        };
        let mut channel = self.connect(node);
        let mut rows = Outgoing {
            reader,
            buffer: Rows::default(),
        };
        while !part.is_last {
            let Ok(next) = host_ops::task::spawn_blocking(|| rows.next_part()).await else {
                return Ok(false);
            };
            part.offset += part.data.len() as u64;
            (rows, part.data) = next?;
            part.is_last = part.data.len() < SNAPSHOT_PART_BYTES;
            if !self.send_part(node, &mut channel, &part).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn send_part(&self, node: NodeId, channel: &mut Channel, part: &SnapshotPart) -> bool {
        for _ in 0..SNAPSHOT_PART_ATTEMPTS {
            let mut client = api::replication_client(channel.clone());
            match timeout(
                self.time_for(part.data.len()),
                client.put_snapshot(part.clone()),
            )
            .await
            {
                Ok(Ok(_)) => return true,
                // The receiver has nothing that is worth resuming.
                Ok(Err(status)) if status.code() == Code::OutOfRange || part.offset == 0 => break,
                // A broken link cannot announce its return.
                _ => sleep(PEER_TIMEOUT).await,
            }
            *channel = self.connect(node);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_can_be_repeated_but_not_skipped_or_mixed() {
        let mut incoming = Incoming::default();
        let mut add = |term, offset, data: &str| {
            let message = PeerMessage {
                term,
                snapshot: Some(Default::default()),
                ..Default::default()
            };
            let part = SnapshotPart {
                epoch: 1,
                message: Some(message),
                is_last: data.len() < 2,
                offset,
                data: data.into(),
                ..SnapshotPart::default()
            };
            let complete = incoming.add(part).map_err(|status| status.code())?;
            Ok(complete.map(|message| message.snapshot.unwrap().rows))
        };
        assert_eq!(add(1, 0, "xx"), Ok(None));
        assert_eq!(add(2, 2, "cd"), Err(Code::OutOfRange));
        assert_eq!(add(2, 0, "ab"), Ok(None));
        assert_eq!(add(2, 4, "e"), Err(Code::OutOfRange));
        assert_eq!(add(2, 2, "cd"), Ok(None));
        assert_eq!(add(2, 2, "cd"), Ok(None));
        assert_eq!(add(2, 4, "e"), Ok(Some(b"abcde".to_vec())));
    }
}
