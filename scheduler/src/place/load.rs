//! The load of the nodes during a round. A round reads only the nodes that it considers for a task.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::ops::Bound;

use cluster::{NodeId, State, Usage};

/// A node after the number of its tasks.
pub(super) type Position = (usize, NodeId);

/// The totals of the state, with the tasks that this round creates.
pub(crate) struct Load<'a> {
    state: &'a State,
    /// The totals that this round has changed.
    changed: BTreeMap<NodeId, Usage>,
    /// The nodes that were changed or read. All others are in `unread`.
    order: BTreeSet<Position>,
    unread: btree_set::Iter<'a, Position>,
    nothing: Usage,
}

impl<'a> Load<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            changed: BTreeMap::new(),
            order: BTreeSet::new(),
            unread: state.nodes_by_load().iter(),
            nothing: Usage::default(),
        }
    }

    /// Returns what the tasks of a node use.
    pub(super) fn of(&self, node: NodeId) -> &Usage {
        let usage = self
            .changed
            .get(&node)
            .or_else(|| self.state.usage_of(node));
        usage.unwrap_or(&self.nothing)
    }

    /// Changes the totals of a node. Returns the number of its tasks before and afterwards.
    pub(super) fn change(
        &mut self,
        node: NodeId,
        change: impl FnOnce(&mut Usage),
    ) -> (usize, usize) {
        let stored = || self.state.usage_of(node).cloned().unwrap_or_default();
        let usage = self.changed.entry(node).or_insert_with(stored);
        let before = usage.tasks;
        change(usage);
        self.order.remove(&(before, node));
        self.order.insert((usage.tasks, node));
        (before, usage.tasks)
    }

    /// Returns the node that follows a position, or the node with the fewest tasks.
    pub(super) fn after(&mut self, position: Option<Position>) -> Option<Position> {
        let start = position.map_or(Bound::Unbounded, Bound::Excluded);
        let known = self.order.range((start, Bound::Unbounded)).next().copied();
        while let Some(next) = self.unread.clone().next()
            && known.is_none_or(|known| *next < known)
        {
            self.unread.next();
            if !self.changed.contains_key(&next.1) {
                self.order.insert(*next);
                return Some(*next);
            }
        }
        known
    }
}
