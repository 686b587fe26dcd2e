//! The load of the nodes during a round. A round reads only the nodes that it considers for a task.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::ops::Bound;

use cluster::{DesiredState, NodeId, ServiceKey, State, Usage};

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
    /// The GPUs of the tasks that this round creates.
    new_gpus: BTreeMap<NodeId, usize>,
}

impl<'a> Load<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            changed: BTreeMap::new(),
            order: BTreeSet::new(),
            unread: state.nodes_by_load().iter(),
            nothing: Usage::default(),
            new_gpus: BTreeMap::new(),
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

    /// Returns the GPUs that the tasks of other services, and new tasks, use on each node.
    pub(super) fn gpus_beside(&self, key: &ServiceKey) -> BTreeMap<NodeId, usize> {
        let mut gpus = self.new_gpus.clone();
        for (other, service) in self.state.services().filter(|(other, _)| other != key) {
            let count = service.spec.gpus_used();
            let tasks = self.state.tasks_of(&other).filter(|task| {
                count > 0
                    && task.desired == DesiredState::Run
                    && !task.has_finished()
                    && self.state.is_counted(task)
            });
            tasks.for_each(|task| *gpus.entry(task.node).or_default() += count);
        }
        gpus
    }

    pub(super) fn add_gpus(&mut self, node: NodeId, count: usize) {
        *self.new_gpus.entry(node).or_default() += count;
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
