//! The queue of changes for the log. Changes that arrive while an entry is being written are combined in the next
//! entry, so a slow disk increases latency, not the number of writes.

use std::collections::VecDeque;

use cluster::{Change, ChangeKind, NodeId, Timestamp};

use super::io::{RequestId, SessionId};
use super::stored::encode;
use crate::limits::{MAX_BATCH_BYTES, MAX_BATCH_CHANGES, MAX_QUEUE};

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

    /// Returns the next entry, a list of changes, with their origins. Decisions come first, because they are based on the
    /// current state, which requests may change.
    pub(super) fn next_batch(&mut self, at: Timestamp) -> Option<(Vec<u8>, Vec<Origin>)> {
        let (mut entry, mut origins) = (vec![b'['], Vec::new());
        while origins.len() < MAX_BATCH_CHANGES {
            let decision = self
                .decisions
                .pop_front()
                .map(|kind| (kind, Origin::Decision));
            let Some((kind, origin)) = decision.or_else(|| self.waiting.pop_front()) else {
                break;
            };
            let change = Change { at, kind };
            let json = encode(&change);
            if entry.len() + json.len() > MAX_BATCH_BYTES && !origins.is_empty() {
                match origin {
                    Origin::Decision => self.decisions.push_front(change.kind),
                    origin => self.waiting.push_front((change.kind, origin)),
                }
                break;
            }
            entry.extend(json);
            entry.push(b',');
            origins.push(origin);
        }
        *entry.last_mut()? = b']';
        (!origins.is_empty()).then_some((entry, origins))
    }

    /// Clears the queue and returns the origins of its changes.
    pub(super) fn take_origins(&mut self) -> Vec<Origin> {
        self.decisions.clear();
        self.all_refused = false;
        self.waiting.drain(..).map(|(_, origin)| origin).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_limited_in_bytes_and_keep_the_order() {
        let mut queue = Queue::default();
        let sizes = [
            3,
            MAX_BATCH_BYTES / 2,
            MAX_BATCH_BYTES / 2,
            MAX_BATCH_BYTES,
            1,
        ];
        let kinds = sizes.map(|size| {
            ChangeKind::Forget(cluster::Forgotten::Stack(cluster::StackName(
                "s".repeat(size),
            )))
        });
        queue.decide(kinds[..3].to_vec());
        kinds[3..]
            .iter()
            .for_each(|kind| queue.push(kind.clone(), Origin::Manager));
        let entries = std::iter::from_fn(|| queue.next_batch(Timestamp(1)));
        let entries: Vec<Vec<Change>> = entries
            .map(|(entry, _)| serde_json::from_slice(&entry).unwrap())
            .collect();
        assert_eq!(Vec::from_iter(entries.iter().map(Vec::len)), [2, 1, 1, 1]);
        assert!(
            entries
                .into_iter()
                .flatten()
                .map(|change| change.kind)
                .eq(kinds)
        );
    }
}
