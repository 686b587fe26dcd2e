//! Lookup tables for placement: the totals of each node, and the nodes in the order of their load.

use std::collections::{BTreeMap, BTreeSet};

use super::{Demand, Usage, set};
use crate::{Availability, Node, NodeId, State, Task};

/// Lookup tables over the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nodes {
    usage: BTreeMap<NodeId, Usage>,
    by_load: BTreeSet<(usize, NodeId)>,
    vacated: BTreeSet<NodeId>,
}

impl Nodes {
    /// Notes that a node joined, changed or left.
    pub(crate) fn update(&mut self, id: NodeId, node: Option<&Node>) {
        let tasks = self.usage.get(&id).map_or(0, |usage| usage.tasks);
        set(&mut self.by_load, &(tasks, id), node.is_some());
        let is_vacated =
            |node: &Node| node.member.availability == Availability::Drained || node.state.is_down();
        set(&mut self.vacated, &id, node.is_some_and(is_vacated));
    }

    /// Changes the totals of a task's node with [`Usage::add`] or [`Usage::remove`].
    pub(super) fn count(&mut self, task: &Task, change: fn(&mut Usage, &Demand)) {
        let usage = self.usage.entry(task.node).or_default();
        let is_member = self.by_load.remove(&(usage.tasks, task.node));
        change(usage, &Demand::of(&task.spec));
        if is_member {
            self.by_load.insert((usage.tasks, task.node));
        }
        if usage.tasks == 0 {
            self.usage.remove(&task.node);
        }
    }
}

impl State {
    /// Returns what the tasks of a node use; `None` if they use nothing.
    #[must_use]
    pub fn usage_of(&self, node: NodeId) -> Option<&Usage> {
        self.lookup.nodes.usage.get(&node)
    }

    /// Returns whether a task counts in [`State::usage_of`]. A removed task does not, and neither does one that stops
    /// before its successor starts on the same node.
    #[must_use]
    pub fn is_counted(&self, task: &Task) -> bool {
        !self.lookup.uncounted.contains(&task.id)
    }

    /// Returns all nodes, each after the number of its tasks.
    #[must_use]
    pub fn nodes_by_load(&self) -> &BTreeSet<(usize, NodeId)> {
        &self.lookup.nodes.by_load
    }

    /// Returns the nodes whose tasks should move: they are drained or down.
    pub fn vacated_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.lookup.nodes.vacated.iter().copied()
    }
}
