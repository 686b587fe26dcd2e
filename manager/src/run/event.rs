//! The events that the main loop handles.

use cluster::{ChangeKind, NodeId};
use tokio::sync::{mpsc, oneshot};

use super::Loop;
use crate::core::{Applied, Failure, Input, SessionId};
use crate::disk::DiskError;

/// An event for the main loop.
pub(crate) enum Event {
    /// A client requests a change.
    Request {
        kind: Box<ChangeKind>,
        answer: oneshot::Sender<Result<Applied, Failure>>,
    },
    /// Like `Request`, but this manager must be the leader.
    Propose {
        kind: Box<ChangeKind>,
        answer: oneshot::Sender<Result<Applied, Failure>>,
    },
    /// An input for the core that needs no answer.
    Core(Box<Input>),
    /// A service reads the state, or begins to watch it.
    Query(Box<dyn FnOnce(&mut Loop) + Send>),
    /// An agent opened a session.
    SessionOpened {
        session: SessionId,
        node: NodeId,
        known_nodes: u64,
        seen: Option<cluster::Position>,
        agent: mpsc::Sender<api::assignments::Queued>,
    },
    /// An agent's session was closed.
    SessionClosed { session: SessionId },
    /// The disk thread has written everything up to this sequence number.
    Persisted(u64),
    /// A write failed.
    DiskFailed(DiskError),
    /// The time requested by the core has come.
    Wake,
    /// The manager must stop.
    Stop,
}
