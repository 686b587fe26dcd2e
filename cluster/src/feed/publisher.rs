//! Decides which node gets which parts.

use std::collections::{BTreeMap, BTreeSet};

use super::list::List;
use super::own::{Further, Own};
use super::{Encoded, ListId, ListName, Part};
use crate::{Event, NodeId, ServiceKey, State, TaskId};

/// The leader's record of what it has sent to each node.
#[derive(Default)]
pub struct Publisher {
    nodes: BTreeMap<NodeId, Subscriber>,
    /// The nodes that need complete assignments, each with its [`super::Reader::known_nodes`].
    new: BTreeMap<NodeId, u64>,
    lists: BTreeMap<ListName, List>,
    next_list: ListId,
    /// The lists that may contain each service.
    listed: BTreeMap<ServiceKey, BTreeSet<ListName>>,
    /// The lists with changes that some of their readers have not got yet.
    collected: BTreeSet<ListName>,
    is_cluster: bool,
}

#[derive(Default)]
struct Subscriber {
    own: Own,
    /// The node's lists, each with the number of the last change that it has got.
    lists: BTreeMap<ListName, u64>,
}

impl Publisher {
    /// Begins to send assignments to a node, or begins again. Its next update is complete.
    pub fn subscribe(&mut self, node: NodeId, known_nodes: u64) {
        self.unsubscribe(node);
        self.new.insert(node, known_nodes);
    }

    /// Stops sending assignments to a node.
    pub fn unsubscribe(&mut self, node: NodeId) {
        self.new.remove(&node);
        for name in self.nodes.remove(&node).unwrap_or_default().lists.keys() {
            self.leave(node, name);
        }
    }

    /// Returns whether changes of lists are waiting for [`Publisher::flush`].
    #[must_use]
    pub fn has_collected(&self) -> bool {
        !self.collected.is_empty()
    }

    /// Returns the updates of the nodes whose own objects changed, and collects the changes for all other nodes. `events`
    /// and `touched` ([`crate::Touched::nodes`]) must cover all changes since the last call.
    pub fn publish(
        &mut self,
        state: &State,
        events: &[Event],
        mut touched: BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, Vec<Encoded>> {
        if std::mem::replace(&mut self.is_cluster, state.cluster.is_some()) != self.is_cluster {
            for node in Vec::from_iter(self.nodes.keys().copied()) {
                self.subscribe(node, 0);
            }
        }
        self.update_lists(state, events, &mut touched);
        let (mut changed, mut all) = (Further::default(), None);
        // A node that has changed may have brought networks and volumes of its own.
        let mut unknown: BTreeSet<NodeId> = self.new.keys().copied().collect();
        for event in events {
            match event {
                Event::Network(name) => changed.networks.extend(state.networks.get(name)),
                Event::Volume(name) => changed.volumes.extend(state.volumes.get(name)),
                Event::Node(node) => _ = unknown.insert(*node),
                _ => {}
            }
        }
        let update = |node: &NodeId| {
            let further = match unknown.contains(node) {
                true => all.get_or_insert_with(|| Further {
                    networks: state.networks.values().collect(),
                    volumes: state.volumes.values().collect(),
                }),
                false => &changed,
            };
            Some((*node, self.update_node(state, *node, further)?))
        };
        touched.union(&unknown).filter_map(update).collect()
    }

    /// Adds the collected changes to the updates of the nodes that have not got them yet.
    pub fn flush(&mut self, updates: &mut BTreeMap<NodeId, Vec<Encoded>>) {
        for name in std::mem::take(&mut self.collected) {
            let Some(list) = self.lists.get_mut(&name) else {
                continue;
            };
            for node in &list.readers {
                let number = self
                    .nodes
                    .get_mut(node)
                    .and_then(|node| node.lists.get_mut(&name));
                if let Some(number) = number.filter(|number| **number < list.number) {
                    updates
                        .entry(*node)
                        .or_default()
                        .extend_from_slice(list.changes_after(*number));
                    *number = list.number;
                }
            }
            list.recent.clear();
        }
    }

    /// Brings all lists up to date. Adds the nodes that may need another list to `touched`.
    fn update_lists(&mut self, state: &State, events: &[Event], touched: &mut BTreeSet<NodeId>) {
        let mut visited = BTreeSet::new();
        for event in events {
            if let Event::Node(node) = event
                && let Some(list) = self.lists.get_mut(&ListName::Nodes)
            {
                list.content.update_node(state, *node);
                visited.insert(ListName::Nodes);
            }
        }
        for (key, tasks) in changed_services(state, events) {
            let mut new = ListName::all_with(state, &key);
            new.retain(|name| self.lists.contains_key(name));
            let old = self.listed.remove(&key).unwrap_or_default();
            for name in old.union(&new) {
                let Some(list) = self.lists.get_mut(name) else {
                    continue;
                };
                if new.contains(name) {
                    list.content.update_service(state, &key, &tasks);
                } else {
                    list.content.remove_service(&key);
                    touched.extend(state.tasks_of(&key).map(|task| task.node));
                }
                visited.insert(name.clone());
            }
            self.listed.extend((!new.is_empty()).then_some((key, new)));
        }
        visited.retain(|name| self.lists.get_mut(name).is_some_and(List::finish_change));
        self.collected.extend(visited);
    }

    /// Returns the update of a node, unless it would contain only changes that can wait.
    fn update_node(
        &mut self,
        state: &State,
        node: NodeId,
        further: &Further<'_>,
    ) -> Option<Vec<Encoded>> {
        let known_nodes = self.new.remove(&node);
        let is_new = known_nodes.is_some();
        let mut subscriber = self
            .nodes
            .remove(&node)
            .or_else(|| is_new.then(Subscriber::default))?;
        let mut parts = Vec::from_iter(is_new.then(|| Part::Start(node).encode()));
        let own = subscriber.own.update(state, node, further);
        let needed = lists_of(state, node);
        if is_new || !own.is_empty() || !subscriber.lists.keys().eq(&needed) {
            parts.push(Part::Own(Box::new(own)).encode());
            let mut before = std::mem::take(&mut subscriber.lists);
            for name in needed {
                let list = self.list(state, &name);
                match before.remove(&name) {
                    Some(number) => parts.extend_from_slice(list.changes_after(number)),
                    None => {
                        list.readers.insert(node);
                        parts.push(list.copy(state, known_nodes.unwrap_or_default()));
                    }
                }
                subscriber.lists.insert(name, list.number);
            }
            let left = before.keys().filter_map(|name| self.leave(node, name));
            parts.extend(left.map(|id| Part::Leave(id).encode()));
        }
        self.nodes.insert(node, subscriber);
        (!parts.is_empty()).then_some(parts)
    }

    /// Returns a list. Creates it for its first reader.
    fn list(&mut self, state: &State, name: &ListName) -> &mut List {
        self.lists.entry(name.clone()).or_insert_with(|| {
            self.next_list += 1;
            let list = List::new(state, self.next_list, name);
            for key in list.content.services.keys() {
                self.listed
                    .entry(key.clone())
                    .or_default()
                    .insert(name.clone());
            }
            list
        })
    }

    /// Removes a reader from a list, and the list with its last reader.
    fn leave(&mut self, node: NodeId, name: &ListName) -> Option<ListId> {
        let list = self.lists.get_mut(name)?;
        let id = list.id;
        list.readers.remove(&node);
        if list.readers.is_empty() {
            self.lists.remove(name);
        }
        Some(id)
    }
}

/// Returns the services whose entries may have changed, with those of their tasks.
fn changed_services(state: &State, events: &[Event]) -> BTreeMap<ServiceKey, BTreeSet<TaskId>> {
    let mut services = BTreeMap::<_, BTreeSet<_>>::new();
    let mut add = |key: &ServiceKey, task: Option<TaskId>| {
        services.entry(key.clone()).or_default().extend(task)
    };
    for event in events {
        match event {
            Event::Service(key) | Event::ServiceGone(key) => add(key, None),
            Event::Task(id, key) | Event::TaskGone(id, key) => add(key, Some(*id)),
            Event::Node(node) => state
                .tasks_on(*node)
                .for_each(|task| add(&task.service, Some(task.id))),
            // An imported stack has no events for its services.
            Event::Stack(name) => {
                let stack = state.stacks.get(name).into_iter();
                stack
                    .flat_map(|stack| stack.services.keys())
                    .for_each(|service| add(&ServiceKey::new(name, service), None));
            }
            _ => {}
        }
    }
    services
}

/// Returns the lists that a node needs.
fn lists_of(state: &State, node: NodeId) -> BTreeSet<ListName> {
    let reachable = state.reachable_networks(node);
    let is_reachable =
        |service: &crate::Service| service.networks().any(|name| reachable.contains(name));
    let outside = state
        .tasks_on(node)
        .filter(|task| !state.service(&task.service).is_some_and(is_reachable));
    let common = state
        .cluster
        .iter()
        .flat_map(|_| [ListName::Nodes, ListName::Ports]);
    common
        .chain(reachable.iter().copied().cloned().map(ListName::Network))
        .chain(outside.map(|task| ListName::Service(task.service.clone())))
        .collect()
}
