//! The queue of changes for the log. Changes that arrive while an entry is being written are combined in the next
//! entry, so a slow disk increases latency, not the number of writes.

use std::collections::VecDeque;

use cluster::{ChangeKind, NodeId};

use super::io::{RequestId, SessionId};
use crate::limits::{MAX_BATCH_CHANGES, MAX_QUEUE};

/// The client or node that must be informed of a change's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A client waits for the result.
    Request(RequestId),
    /// An agent keeps its report until it is durable.
    Report(NodeId, SessionId, u64),
    /// The scheduler checks the result itself.
    Decision,
    /// The manager itself made the change, and needs no answer.
    Manager,
}

/// A proposed entry: its expected position, and the origins of its changes.
pub(super) struct InFlight {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) origins: Vec<Origin>,
}

/// Changes that wait for the log.
#[derive(Default)]
pub(super) struct Queue {
    /// Requests and reports in the order of their arrival.
    waiting: VecDeque<(ChangeKind, Origin)>,
    /// Decisions of the scheduler.
    decisions: VecDeque<ChangeKind>,
    /// Whether the state refused all of the last decisions.
    pub(super) all_refused: bool,
}

impl Queue {
    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < MAX_QUEUE
    }

    pub(super) fn has_decisions(&self) -> bool {
        !self.decisions.is_empty()
    }

    pub(super) fn push(&mut self, kind: ChangeKind, origin: Origin) {
        self.waiting.push_back((kind, origin));
    }

    pub(super) fn decide(&mut self, decisions: Vec<ChangeKind>) {
        self.decisions.extend(decisions);
    }

    /// Returns the changes of the next entry with their origins. Decisions come first, because they are based on the
    /// current state, which requests may change.
    pub(super) fn next_batch(&mut self) -> Option<(Vec<ChangeKind>, Vec<Origin>)> {
        let decisions = self.decisions.len().min(MAX_BATCH_CHANGES);
        let waiting = self.waiting.len().min(MAX_BATCH_CHANGES - decisions);
        let batch: (Vec<_>, Vec<_>) = self
            .decisions
            .drain(..decisions)
            .map(|kind| (kind, Origin::Decision))
            .chain(self.waiting.drain(..waiting))
            .unzip();
        (!batch.0.is_empty()).then_some(batch)
    }

    /// Clears the queue and returns the origins of its changes.
    pub(super) fn take_origins(&mut self) -> Vec<Origin> {
        self.decisions.clear();
        self.all_refused = false;
        self.waiting.drain(..).map(|(_, origin)| origin).collect()
    }
}
