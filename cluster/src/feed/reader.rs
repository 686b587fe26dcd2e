//! Puts the parts of updates together on an agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Entry, ListId, ListName, ListedService, OwnChanges, Part, fingerprint, replace};
use crate::view::{Assignments, AssignmentsDelta, NodeAddresses, ServiceEndpoints};
use crate::{NodeId, Position, ServiceKey, ServiceSpec, SpecId, TaskId, Version};

/// The lists and specs that an agent has got.
#[derive(Default)]
pub struct Reader {
    /// The agent's node; `None` until complete assignments have begun.
    node: Option<NodeId>,
    version: Version,
    position: Option<Position>,
    specs: BTreeMap<SpecId, Arc<ServiceSpec>>,
    lists: BTreeMap<ListId, List>,
    /// The only part that is still of use in the next session.
    nodes: BTreeMap<NodeId, NodeAddresses>,
}

#[derive(Default)]
struct List {
    number: u64,
    is_ports: bool,
    services: BTreeMap<ServiceKey, ListedService>,
    owners: BTreeMap<TaskId, ServiceKey>,
}

/// The content of an update.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    /// All assignments, at the start of a session and on request.
    Complete(Assignments),
    /// The difference to the last assignments.
    Delta(AssignmentsDelta),
}

/// The reason why an update is useless. The reader then accepts only complete assignments.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A part is invalid.
    #[error("cannot read assignments: {0}")]
    Invalid(#[from] serde_json::Error),
    /// The update is based on one that has not arrived.
    #[error("cannot read assignments: an earlier change is missing")]
    Gap,
}

impl Reader {
    /// Returns a fingerprint of the known nodes. A new leader sends that long list only to agents that lack it.
    #[must_use]
    pub fn known_nodes(&self) -> u64 {
        self.nodes
            .iter()
            .fold(0, |all, node| all ^ fingerprint(&node))
    }

    /// Returns the state from which the node's own objects come.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// Reads an update: the bytes of all its parts.
    ///
    /// # Errors
    /// The update is invalid, or does not follow the last one.
    pub fn read(&mut self, update: &[u8]) -> Result<Received, ReadError> {
        let (mut node, mut is_complete) = (self.node.take(), false);
        let mut former_nodes = BTreeMap::new();
        let mut delta = AssignmentsDelta {
            from: self.version,
            ..AssignmentsDelta::default()
        };
        for part in serde_json::Deserializer::from_slice(update).into_iter() {
            match part? {
                Part::Start(own) => {
                    (former_nodes, node, is_complete) =
                        (std::mem::take(self).nodes, Some(own), true);
                }
                Part::SameNodes(id, number) => {
                    self.lists.entry(id).or_default().number = number;
                    let nodes = std::mem::take(&mut former_nodes).into_iter();
                    delta
                        .nodes
                        .extend(nodes.map(|(id, addresses)| (id, Some(addresses))));
                }
                Part::Own(changes) => self.read_own(*changes, &mut delta).ok_or(ReadError::Gap)?,
                Part::Copy(id, number, name, entries) => {
                    let list = self.lists.entry(id).or_default();
                    list.is_ports = name == ListName::Ports;
                    list.read(number, entries, &mut delta)?;
                }
                Part::Change(id, number, entries) => {
                    let list = self
                        .lists
                        .get_mut(&id)
                        .filter(|list| list.number + 1 == number);
                    list.ok_or(ReadError::Gap)?
                        .read(number, entries, &mut delta)?;
                }
                Part::Leave(id) => {
                    let list = self.lists.remove(&id).ok_or(ReadError::Gap)?;
                    delta
                        .services
                        .extend(list.services.into_keys().map(|key| (key, None)));
                }
            }
        }
        let node = *self.node.insert(node.ok_or(ReadError::Gap)?);
        delta.version = self.version;
        for (id, addresses) in &delta.nodes {
            replace(&mut self.nodes, *id, addresses.clone());
        }
        for (key, service) in &mut delta.services {
            *service = self.service(node, key);
        }
        if !is_complete {
            return Ok(Received::Delta(delta));
        }
        let mut all = Assignments {
            version: delta.from,
            ..Assignments::default()
        };
        all.apply_delta(delta).map_err(|_| ReadError::Gap)?;
        Ok(Received::Complete(all))
    }

    /// Returns `None` if the spec of a task is unknown.
    fn read_own(&mut self, changes: OwnChanges, delta: &mut AssignmentsDelta) -> Option<()> {
        (self.version, self.position) = (changes.version, changes.position);
        for (id, spec) in changes.specs {
            replace(&mut self.specs, id, spec);
        }
        for (id, task) in changes.tasks {
            let task = match task {
                Some(task) => {
                    let spec = self.specs.get(&task.spec)?.clone();
                    Some(task.with_spec(spec))
                }
                None => None,
            };
            delta.tasks.insert(id, task);
        }
        (delta.networks, delta.volumes) = (changes.networks, changes.volumes);
        (delta.trusted, delta.routes) = (changes.trusted, changes.routes);
        Some(())
    }

    /// Returns the endpoints of a service. The list of ports is incomplete, so it comes last.
    fn service(&self, node: NodeId, key: &ServiceKey) -> Option<ServiceEndpoints> {
        let lists = self
            .lists
            .values()
            .filter(|list| list.services.contains_key(key));
        let listed = lists.min_by_key(|list| list.is_ports)?.services.get(key)?;
        let mut endpoints = listed.endpoints.clone();
        endpoints.bind_host_ports(node, &listed.host_mode);
        Some(endpoints)
    }
}

impl List {
    fn read(
        &mut self,
        number: u64,
        entries: Vec<Entry>,
        delta: &mut AssignmentsDelta,
    ) -> Result<(), ReadError> {
        self.number = number;
        let read = |entry| self.read_entry(entry, delta);
        entries.into_iter().try_for_each(read).ok_or(ReadError::Gap)
    }

    /// Applies an entry, and marks its service in `delta`. Returns `None` if its service or task is unknown.
    fn read_entry(&mut self, entry: Entry, delta: &mut AssignmentsDelta) -> Option<()> {
        let key = match entry {
            Entry::Node(id, addresses) => {
                delta.nodes.insert(id, addresses);
                return Some(());
            }
            Entry::Service(key, Some(mut new)) => {
                if let Some(old) = self.services.remove(&key) {
                    new.endpoints.tasks = old.endpoints.tasks;
                }
                self.services.insert(key.clone(), *new);
                key
            }
            Entry::Service(key, None) => {
                for id in self.services.remove(&key)?.endpoints.tasks.keys() {
                    self.owners.remove(id);
                }
                key
            }
            Entry::Task(id, Some((key, endpoint))) => {
                self.services
                    .get_mut(&key)?
                    .endpoints
                    .tasks
                    .insert(id, endpoint);
                self.owners.insert(id, key.clone());
                key
            }
            Entry::Task(id, None) => {
                let key = self.owners.remove(&id)?;
                self.services.get_mut(&key)?.endpoints.tasks.remove(&id);
                key
            }
            Entry::State(id, running, ready) => {
                let key = self.owners.get(&id)?;
                let endpoint = self.services.get_mut(key)?.endpoints.tasks.get_mut(&id)?;
                (endpoint.running, endpoint.ready) = (running, ready);
                key.clone()
            }
        };
        delta.services.insert(key, None);
        Some(())
    }
}
