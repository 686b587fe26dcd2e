//! Tells the nodes which images to keep and to fetch.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterVersion, Event, ImageOrders, NodeId, State, Timestamp};

use crate::limits::PLANNED_PER_MS;

/// The orders that the open sessions have got.
#[derive(Default)]
pub(super) struct Orders {
    sent: BTreeMap<NodeId, ImageOrders>,
    is_outdated: bool,
    /// The earliest time for the next plan, whose cost grows with the cluster.
    rests_until: Timestamp,
}

impl Orders {
    /// Notes changes of the state. Statuses of tasks change no order.
    pub(super) fn follow(&mut self, events: &BTreeSet<Event>) {
        self.is_outdated |= events.iter().any(|event| {
            matches!(
                event,
                Event::Stack(_)
                    | Event::StackGone(_)
                    | Event::Node(_)
                    | Event::Store(_)
                    | Event::Membership
            )
        });
    }

    /// Forgets what a node has got, because its session has begun.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.sent.remove(&node);
        self.is_outdated = true;
    }

    /// Returns when [`Orders::changes`] has something to do.
    pub(super) fn due_at(&self) -> Option<Timestamp> {
        self.is_outdated.then_some(self.rests_until)
    }

    /// Returns the orders that have changed.
    pub(super) fn changes(&mut self, state: &State, now: Timestamp) -> Vec<(NodeId, ImageOrders)> {
        if self.due_at().is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.is_outdated = false;
        self.rests_until =
            now.plus_ms((state.nodes.len() + state.histories.len()) as u64 / PLANNED_PER_MS);
        if state.cluster_version < ClusterVersion::LOST_NODES {
            return Vec::new();
        }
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
