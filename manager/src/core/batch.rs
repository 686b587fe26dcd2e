//! The queue of changes. Changes that arrive while an entry is being written are combined in the next entry, so a slow
//! disk increases latency, not the number of writes.

use std::collections::VecDeque;

use cluster::{ChangeKind, NodeId};

use super::io::{RequestId, SessionId};
use crate::limits::MAX_QUEUE;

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

/// Changes that wait for the leader to run them.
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

    pub(super) fn is_empty(&self) -> bool {
        self.decisions.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, kind: ChangeKind, origin: Origin) {
        self.waiting.push_back((kind, origin));
    }

    pub(super) fn decide(&mut self, decisions: Vec<ChangeKind>) {
        self.decisions.extend(decisions);
    }

    /// Returns the next change. Decisions come first, because they are based on the current state, which requests may
    /// change.
    pub(super) fn pop(&mut self) -> Option<(ChangeKind, Origin)> {
        match self.decisions.pop_front() {
            Some(kind) => Some((kind, Origin::Decision)),
            None => self.waiting.pop_front(),
        }
    }

    /// Clears the queue and returns its requests.
    pub(super) fn take_requests(&mut self) -> impl Iterator<Item = RequestId> {
        self.decisions.clear();
        self.all_refused = false;
        self.waiting
            .drain(..)
            .filter_map(|(_, origin)| match origin {
                Origin::Request(id) => Some(id),
                _ => None,
            })
    }
}
