//! The messages by which managers agree, and their translation to our own protocol. The parser of the raft crate never
//! reads bytes from outside.

use api::managers::{RaftEntry, RaftMessage, RaftSnapshot};
use cluster::rows::Rows;
use raft::eraftpb::{Message, MessageType};

use super::log::{from_raft, snapshot_from_raft, snapshot_to_raft, to_raft};
use super::stored::{LogEntry, Snapshot};

/// The kinds of messages that managers send to each other.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];

/// A message between managers. The shell replaces the snapshot in a message with the one on its disk, and reports the
/// result with [`super::Input::SnapshotSent`].
pub type PeerMessage = RaftMessage;

pub(super) fn encode(message: &Message) -> PeerMessage {
    let entry = |LogEntry { index, term, data }| RaftEntry { index, term, data };
    let snapshot = message.snapshot.as_ref().map(snapshot_from_raft);
    RaftMessage {
        kind: message.msg_type as i32,
        from: message.from,
        to: message.to,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context.to_vec(),
        entries: message.entries.iter().map(from_raft).map(entry).collect(),
        snapshot: snapshot.map(Into::into),
        request_snapshot: message.request_snapshot,
    }
}

impl From<Snapshot> for RaftSnapshot {
    fn from(snapshot: Snapshot) -> Self {
        Self {
            index: snapshot.index,
            term: snapshot.term,
            voters: snapshot.voters,
            standbys: snapshot.standbys,
            rows: snapshot.rows.0,
        }
    }
}

/// Returns `None` for a kind of message that managers do not send.
pub(super) fn decode(message: PeerMessage) -> Option<Message> {
    let entry = |RaftEntry { index, term, data }| to_raft(&LogEntry { index, term, data });
    let snapshot = message.snapshot.map(|snapshot| Snapshot {
        index: snapshot.index,
        term: snapshot.term,
        voters: snapshot.voters,
        standbys: snapshot.standbys,
        rows: Rows(snapshot.rows),
    });
    Some(Message {
        msg_type: KINDS
            .into_iter()
            .find(|kind| *kind as i32 == message.kind)?,
        from: message.from,
        to: message.to,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context.into(),
        entries: message.entries.into_iter().map(entry).collect(),
        snapshot: snapshot.map(snapshot_to_raft).into(),
        request_snapshot: message.request_snapshot,
        ..Message::default()
    })
}
