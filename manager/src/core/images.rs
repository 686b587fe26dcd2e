//! Tells the nodes which images to keep and to fetch.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Event, ImageOrders, NodeId, State, Timestamp};

use crate::limits::{HEAD_START_MS, PLANNED_PER_MS};

/// The orders that the open sessions have got.
#[derive(Default)]
pub(super) struct Orders {
    sent: BTreeMap<NodeId, ImageOrders>,
    is_outdated: bool,
    /// When the next plan was first due. A stream of rollouts must not hold it back for ever.
    outdated_at: Option<Timestamp>,
    /// The earliest time for the next plan, whose cost grows with the cluster.
    rests_until: Timestamp,
    /// The end of the head start of a rollout, unless the state changes earlier.
    held_until: Timestamp,
}

impl Orders {
    /// Notes changes of the state. Statuses of tasks change no order.
    pub(super) fn follow(&mut self, events: &BTreeSet<Event>) {
        let has_changed = events.iter().any(|event| {
            matches!(
                event,
                Event::Stack(_)
                    | Event::StackGone(_)
                    | Event::Node(_)
                    | Event::Store(_)
                    | Event::Membership
            )
        });
        if has_changed {
            (self.is_outdated, self.held_until) = (true, Timestamp::default());
        }
    }

    /// Forgets what a node has got, because its session has begun.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.sent.remove(&node);
        self.is_outdated = true;
    }

    /// Returns when [`Orders::changes`] has something to do.
    pub(super) fn due_at(&self) -> Option<Timestamp> {
        self.is_outdated
            .then_some(self.rests_until.max(self.held_until))
    }

    /// Returns the orders that have changed.
    pub(super) fn changes(&mut self, state: &State, now: Timestamp) -> Vec<(NodeId, ImageOrders)> {
        if self.due_at().is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.rests_until =
            now.plus_ms((state.nodes.len() + state.histories.len()) as u64 / PLANNED_PER_MS);
        // Copies, and the reports about them, would compete with the containers that a user waits for.
        let starting = state
            .histories
            .values()
            .filter(|history| history.is_rolling_out());
        let ends = starting.filter_map(|history| Some(history.newest()?.at.plus_ms(HEAD_START_MS)));
        let limit = self.outdated_at.get_or_insert(now).plus_ms(HEAD_START_MS);
        let end = ends.max().unwrap_or_default().min(limit);
        if state.nodes.len() > 1 && now < end {
            self.held_until = end;
            return Vec::new();
        }
        (self.is_outdated, self.outdated_at) = (false, None);
        let mut orders = scheduler::Images::of(state).orders();
        // An empty order matters only to a node that has something to give up.
        orders.retain(|node, own| !cluster::is_default(own) || state.stores.contains_key(node));
        let mut former = std::mem::replace(&mut self.sent, orders);
        let changed =
            (self.sent.iter()).filter(|(node, own)| former.remove(node).as_ref() != Some(own));
        let mut changes = Vec::from_iter(changed.map(|(node, own)| (*node, own.clone())));
        former.retain(|_, own| !cluster::is_default(own));
        changes.extend(
            former
                .into_keys()
                .map(|node| (node, ImageOrders::default())),
        );
        changes
    }
}
