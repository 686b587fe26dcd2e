//! The inputs and outputs of the core.

use std::collections::BTreeSet;

pub use cluster::feed::AssignmentsMessage;
pub use cluster::view::Report;
use cluster::{ChangeKind, Event, NodeId, Refusal, ServiceKey, Timestamp, Version};
use serde::{Deserialize, Serialize};

use super::peer_message::PeerMessage;
use super::stored::Persist;

/// Identifies a request until it is answered. The shell chooses it and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Identifies an agent's session. The shell chooses it and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// An event that the core must handle.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "queues hold inputs in boxes")]
pub enum Input {
    /// The time [`super::ManagerCore::tick_ms`] has passed.
    Tick,
    /// The manager is about to stop, so another voter should lead.
    HandOver,
    /// Another manager has a higher epoch. This one takes no further part in decisions.
    Superseded,
    /// The manager must leave its group, and continue alone with this recovered or restored state.
    RestartAlone(Box<cluster::State>),
    /// Another manager sent a message.
    Peer(PeerMessage),
    /// A message could not be sent to this manager.
    Unreachable(u64),
    /// The manager on this node runs another release, so it gets and sends no messages.
    OtherRelease(NodeId),
    /// A message with a snapshot was sent to a manager, or got lost.
    SnapshotSent {
        /// The receiver.
        to: u64,
        /// Whether it arrived.
        arrived: bool,
    },
    /// A client requests a change.
    Request {
        /// Identifies the request in its [`Output::Reply`].
        id: RequestId,
        /// The requested change.
        kind: ChangeKind,
    },
    /// An agent opened a session. It replaces the previous session of the node.
    SessionOpened {
        /// The new session.
        session: SessionId,
        /// The agent's node.
        node: NodeId,
        /// See [`Report::known_nodes`].
        known_nodes: u64,
        /// The state from which the node has got its last assignments.
        seen: Option<cluster::Position>,
    },
    /// An agent sent a report.
    Report {
        /// The agent's session.
        session: SessionId,
        /// The report.
        report: Report,
    },
    /// A session was closed, or must be closed because of an error.
    SessionClosed {
        /// The session.
        session: SessionId,
    },
    /// Everything up to this [`Persist::sequence`] is on disk.
    Persisted(u64),
    /// The system clock was set.
    ClockSet(cluster::ClockOffset),
    /// The time of the last [`Output::WakeAt`] has come.
    Wake,
}

/// An action that the shell must perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Write this, then send [`Input::Persisted`]. A write to a full disk is repeated. After any other error, the manager must stop.
    Persist(Persist),
    /// Send this to another manager. It may get lost.
    Send(PeerMessage),
    /// Answer a request. Success means that the change is durable and part of the state.
    Reply {
        /// The request.
        id: RequestId,
        /// The result.
        result: Result<Applied, Failure>,
    },
    /// Send a message to an agent.
    Assign {
        /// The agent's session.
        session: SessionId,
        /// The message.
        message: AssignmentsMessage,
    },
    /// End this session: the node has opened a newer one, or another manager leads.
    EndSession(SessionId),
    /// Inform watchers that the state changed.
    Publish(StateChanges),
    /// Send [`Input::Wake`] at this time. Replaces the previous time.
    WakeAt(Option<Timestamp>),
    /// Stop the manager, because its data is invalid. Ignore all further outputs.
    Stop(String),
}

/// The result of a successful request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The version of the state after the change.
    pub version: Version,
    /// Whether the request had an effect.
    pub changed: bool,
}

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The state refused the change.
    Refused(Refusal),
    /// This manager does not lead.
    NotLeader,
    /// The group cannot accept changes, for this reason.
    NoQuorum(Refusal),
    /// The queue is full.
    Overloaded,
    /// The leader changed after the proposal. The change may or may not be applied.
    Unconfirmed,
}

/// The names of changed objects. Watchers get their content from the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateChanges {
    /// The effects of the changes.
    pub events: BTreeSet<Event>,
    /// Services that have begun or stopped waiting, or wait for another reason.
    pub waits: BTreeSet<ServiceKey>,
}
