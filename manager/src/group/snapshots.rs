//! Transfers snapshots in parts, on a connection of their own. A repeated transfer continues where the last one ended.

use api::managers::SnapshotPart;
use cluster::NodeId;
use tokio::time::timeout;

use super::Group;
use super::links::time_for;
use crate::core::{Input, PeerMessage};
use crate::limits::{MAX_STATE_BYTES, SNAPSHOT_PART_BYTES};

/// The received parts of a snapshot.
#[derive(Default)]
pub(super) struct Incoming {
    /// The message without its state. It identifies the snapshot.
    message: Option<PeerMessage>,
    state: Vec<u8>,
}

impl Incoming {
    /// Adds a part. Returns the offset of the next one, and the message if it is complete now.
    pub(super) fn add(&mut self, part: SnapshotPart) -> (u64, Option<PeerMessage>) {
        if part.message != self.message {
            (self.message, self.state) = (part.message, Vec::new());
        }
        if part.offset == self.state.len() as u64 && part.size <= MAX_STATE_BYTES as u64 {
            self.state.extend(part.data);
        }
        let offset = self.state.len() as u64;
        if offset < part.size {
            return (offset, None);
        }
        let Self { mut message, state } = std::mem::take(self);
        if let Some(snapshot) = message
            .as_mut()
            .and_then(|message| message.snapshot.as_mut())
        {
            snapshot.state = state;
        }
        (offset, message)
    }
}

impl Group {
    /// Sends a message with a snapshot, and reports the result to the core.
    pub(super) async fn send_snapshot(self, message: PeerMessage) {
        let to = message.to;
        let arrived = self.send_parts(message).await.is_some();
        self.input(Input::SnapshotSent { to, arrived }).await;
    }

    async fn send_parts(&self, mut message: PeerMessage) -> Option<()> {
        let state = std::mem::take(&mut message.snapshot.as_mut()?.state);
        let mut client = api::replication_client(self.connect(NodeId::of_member(message.to)));
        // The first part is empty: it asks how much the receiver has already.
        let (mut offset, mut data) = (0, &state[..0]);
        while offset < state.len() {
            let part = SnapshotPart {
                epoch: self.epoch(),
                message: Some(message.clone()),
                size: state.len() as u64,
                offset: offset as u64,
                data: data.to_vec(),
            };
            let reply = timeout(time_for(data.len()), client.put_snapshot(part)).await;
            let next = usize::try_from(reply.ok()?.ok()?.get_ref().offset).ok()?;
            offset = Some(next).filter(|next| *next >= offset + data.len())?;
            data = state.get(offset..state.len().min(offset + SNAPSHOT_PART_BYTES))?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_transfer_continues_and_another_snapshot_starts_again() {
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
                size: 4,
                offset,
                data: data.into(),
            };
            let (next, complete) = incoming.add(part);
            (
                next,
                complete.map(|message| message.snapshot.unwrap().state),
            )
        };
        assert_eq!(add(1, 0, "xx"), (2, None));
        assert_eq!(add(2, 0, ""), (0, None));
        assert_eq!(add(2, 0, "ab"), (2, None));
        assert_eq!(add(2, 0, ""), (2, None));
        assert_eq!(add(2, 0, "ab"), (2, None));
        assert_eq!(add(2, 2, "cd"), (4, Some(b"abcd".to_vec())));
    }
}
