//! The events that the main loop handles.

use cluster::view::{ClusterView, StackView};
use cluster::{ChangeKind, History, NodeId, StackName, Version};
use tokio::sync::{mpsc, oneshot, watch};

use crate::core::{Applied, Failure, Input, ManagerCore, Report, SessionId};
use crate::disk::DiskError;
use crate::hub::WatchResult;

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
    /// A dry run needs a copy of the state, and the time of day.
    Copy {
        answer: oneshot::Sender<(Box<cluster::State>, cluster::Timestamp)>,
    },
    /// A client requests the current view of one stack or all stacks.
    List {
        stack: Option<StackName>,
        answer: oneshot::Sender<(Version, Vec<StackView>)>,
    },
    /// A client requests the history of a stack.
    History {
        stack: StackName,
        answer: oneshot::Sender<Option<History>>,
    },
    /// A client requests the cluster with its nodes; `None` on a single machine.
    Cluster {
        answer: oneshot::Sender<Option<ClusterView>>,
    },
    /// A service needs a part of the state.
    Read(Box<dyn FnOnce(&ManagerCore) + Send>),
    /// A service wants to be woken after each change of the state.
    Subscribe(oneshot::Sender<watch::Receiver<()>>),
    /// A client watches a part of the state.
    Watch {
        scope: crate::hub::Scope,
        answer: oneshot::Sender<mpsc::Receiver<WatchResult>>,
    },
    /// An agent opened a session.
    SessionOpened {
        session: SessionId,
        node: NodeId,
        known_nodes: u64,
        seen: Option<cluster::Position>,
        agent: mpsc::Sender<api::assignments::Queued>,
    },
    /// An agent sent a report.
    Report {
        session: SessionId,
        report: Box<Report>,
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
