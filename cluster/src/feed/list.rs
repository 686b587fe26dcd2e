//! A numbered list on the leader. It compares changed objects with what it has sent, and encodes the difference once.

use std::collections::{BTreeMap, BTreeSet};

use super::{Encoded, Entry, ListId, ListName, ListedService, Part, fingerprint, replace};
use crate::{NodeId, ServiceKey, State, TaskId};

/// A list that at least one node needs.
pub(super) struct List {
    pub(super) id: ListId,
    pub(super) readers: BTreeSet<NodeId>,
    /// The number of the last change.
    pub(super) number: u64,
    pub(super) content: Content,
    /// The last changes, which some readers have not got yet.
    pub(super) recent: Vec<Encoded>,
    /// The full copy, if a node has needed one since the last change.
    copy: Option<Encoded>,
}

/// The fingerprints of a list's entries.
pub(super) struct Content {
    name: ListName,
    nodes: BTreeMap<NodeId, u64>,
    /// See [`super::Reader::known_nodes`].
    all_nodes: u64,
    pub(super) services: BTreeMap<ServiceKey, SentService>,
    /// The entries of the next change.
    entries: Vec<Entry>,
}

#[derive(Default)]
pub(super) struct SentService {
    fingerprint: Option<u64>,
    /// For each task: whether it runs, whether it is ready, and the fingerprint of the rest.
    tasks: BTreeMap<TaskId, (bool, bool, u64)>,
}

impl ListName {
    /// Returns the lists that contain a service.
    pub(super) fn all_with(state: &State, key: &ServiceKey) -> BTreeSet<Self> {
        let Some(service) = state.service(key) else {
            return BTreeSet::new();
        };
        let networks = service.networks().cloned().map(Self::Network);
        let ports = state.is_published(key, service).then_some(Self::Ports);
        networks
            .chain(ports)
            .chain([Self::Service(key.clone())])
            .collect()
    }
}

impl List {
    pub(super) fn new(state: &State, id: ListId, name: &ListName) -> Self {
        let mut content = Content::of(state, name);
        let copy = Part::Copy(id, 0, name.clone(), std::mem::take(&mut content.entries));
        Self {
            id,
            readers: BTreeSet::new(),
            number: 0,
            content,
            recent: Vec::new(),
            copy: Some(copy.encode()),
        }
    }

    /// Returns the full copy, unless the reader has it. The list must be up to date with `state`.
    pub(super) fn copy(&mut self, state: &State, known_nodes: u64) -> Encoded {
        if known_nodes != 0 && known_nodes == self.content.all_nodes {
            return Part::SameNodes(self.id, self.number).encode();
        }
        let encode = || {
            let all = Content::of(state, &self.content.name);
            Part::Copy(self.id, self.number, all.name, all.entries).encode()
        };
        self.copy.get_or_insert_with(encode).clone()
    }

    /// Turns the new entries into a change. Returns whether there were any.
    pub(super) fn finish_change(&mut self) -> bool {
        let entries = std::mem::take(&mut self.content.entries);
        if entries.is_empty() {
            return false;
        }
        self.number += 1;
        self.recent
            .push(Part::Change(self.id, self.number, entries).encode());
        self.copy = None;
        true
    }

    /// Returns the changes after the one with this number.
    pub(super) fn changes_after(&self, number: u64) -> &[Encoded] {
        let missing = usize::try_from(self.number - number).unwrap_or(usize::MAX);
        &self.recent[self.recent.len().saturating_sub(missing)..]
    }
}

impl Content {
    fn of(state: &State, name: &ListName) -> Self {
        let mut content = Self {
            name: name.clone(),
            nodes: BTreeMap::new(),
            all_nodes: 0,
            services: BTreeMap::new(),
            entries: Vec::new(),
        };
        let mut add = |key: &ServiceKey| content.update_service(state, key, &BTreeSet::new());
        match name {
            ListName::Nodes => state
                .nodes
                .keys()
                .for_each(|node| content.update_node(state, *node)),
            ListName::Ports => state
                .services()
                .filter(|(key, service)| state.is_published(key, service))
                .for_each(|(key, _)| add(&key)),
            ListName::Network(network) => state.services_in(network).for_each(add),
            ListName::Service(key) => add(key),
        }
        content
    }

    pub(super) fn update_node(&mut self, state: &State, node: NodeId) {
        let addresses = state.node_addresses(node);
        let new = addresses
            .as_ref()
            .map(|addresses| fingerprint(&(node, addresses)));
        let old = replace(&mut self.nodes, node, new);
        if old != new {
            self.all_nodes ^= old.unwrap_or_default() ^ new.unwrap_or_default();
            self.entries.push(Entry::Node(node, addresses));
        }
    }

    pub(super) fn remove_service(&mut self, key: &ServiceKey) {
        if self.services.remove(key).is_some() {
            self.entries.push(Entry::Service(key.clone(), None));
        }
    }

    /// Updates a service and these tasks, or adds the service with all its tasks.
    pub(super) fn update_service(
        &mut self,
        state: &State,
        key: &ServiceKey,
        tasks: &BTreeSet<TaskId>,
    ) {
        let Some(service) = state.service(key) else {
            return;
        };
        let is_ports = self.name == ListName::Ports;
        let mut listed = ListedService {
            endpoints: state.endpoints_without_tasks(key, service),
            host_mode: state.host_mode_ports(service),
        };
        if is_ports {
            listed
                .endpoints
                .keep_published(&std::mem::take(&mut listed.host_mode));
        }
        let sent = self.services.entry(key.clone()).or_default();
        let old = sent.fingerprint.replace(fingerprint(&listed));
        if old != sent.fingerprint {
            self.entries
                .push(Entry::Service(key.clone(), Some(Box::new(listed))));
        }
        let all = old
            .is_none()
            .then(|| state.tasks_of(key).map(|task| task.id).collect());
        for id in all.as_ref().unwrap_or(tasks).iter().copied() {
            let Some(task) = state.tasks.get(&id) else {
                self.entries
                    .extend(sent.tasks.remove(&id).map(|_| Entry::Task(id, None)));
                continue;
            };
            let mut endpoint = state.task_endpoint(task);
            if is_ports {
                state.drop_internal_addresses(&mut endpoint);
            }
            let (running, ready) = (
                std::mem::take(&mut endpoint.running),
                std::mem::take(&mut endpoint.ready),
            );
            let rest = fingerprint(&endpoint);
            (endpoint.running, endpoint.ready) = (running, ready);
            self.entries
                .push(match sent.tasks.insert(id, (running, ready, rest)) {
                    Some(old) if old == (running, ready, rest) => continue,
                    Some((.., old)) if old == rest => Entry::State(id, running, ready),
                    _ => Entry::Task(id, Some((key.clone(), endpoint))),
                });
        }
    }
}
