//! The copy of the state that queries are answered from. Each update also adds its events to the journal.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::convert::WatchUpdate;
use client::status::container_events::EventTracker;
use cluster::view::{Object, ServiceView, TaskView};
use cluster::{
    Network, NetworkName, Node, NodeId, ServiceKey, StackName, TaskId, Timestamp, Volume,
    VolumeName,
};
use serde::{Deserialize, Serialize};

use super::container::Container;
use super::ids;
use super::journal::{self, Event, Journal};
use crate::error::Error;
use crate::limits::REMOVED_CONTAINERS;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct View {
    /// The version of the state; 0 until there is a copy.
    pub(crate) version: u64,
    pub(crate) services: BTreeMap<ServiceKey, ServiceView>,
    /// The service of each task.
    owners: BTreeMap<TaskId, ServiceKey>,
    pub(crate) config_files: BTreeMap<StackName, Vec<String>>,
    pub(crate) networks: BTreeMap<NetworkName, Network>,
    pub(crate) volumes: BTreeMap<VolumeName, Volume>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// The final error that prevents a copy.
    #[serde(skip)]
    pub(crate) refusal: Option<Error>,
    /// The last states of removed tasks, the newest last.
    #[serde(skip)]
    removed: VecDeque<TaskView>,
    #[serde(skip)]
    pub(crate) journal: Journal,
    #[serde(skip)]
    tracker: EventTracker,
}

impl View {
    pub(crate) fn service_of(&self, task: TaskId) -> Option<(&ServiceKey, &ServiceView)> {
        self.services.get_key_value(self.owners.get(&task)?)
    }

    /// Returns a task, or its last state if it was removed recently.
    pub(crate) fn task(&self, id: TaskId) -> Option<&TaskView> {
        let current = self
            .service_of(id)
            .and_then(|(_, service)| service.tasks.get(&id));
        current.or_else(|| self.removed.iter().rfind(|view| view.task.id == id))
    }

    pub(crate) fn container(&self, id: TaskId) -> Option<Container<'_>> {
        let (_, service) = self.service_of(id)?;
        Container::new(service, service.tasks.get(&id)?)
    }

    /// Returns the ID of the container whose namespace a mode such as `service:db` names.
    pub(crate) fn owner_of(&self, task: &cluster::Task, mode: &str) -> Option<String> {
        let key = ServiceKey::new(&task.service.stack, mode.strip_prefix("service:")?);
        let tasks = self
            .services
            .get(&key)?
            .tasks
            .values()
            .map(|view| &view.task);
        let owner = tasks.min_by_key(|task| (task.slot, task.is_successor()))?;
        Some(owner.id.container_id())
    }

    /// Returns the containers of one node, or of all.
    pub(crate) fn containers(&self, node: Option<NodeId>) -> impl Iterator<Item = Container<'_>> {
        let all = self.services.values().flat_map(|service| {
            service
                .tasks
                .values()
                .filter_map(move |view| Container::new(service, view))
        });
        all.filter(move |container| node.is_none_or(|node| container.view.task.node == node))
    }

    pub(crate) fn files_of(&self, container: Container<'_>) -> &[String] {
        self.config_files
            .get(&container.view.task.service.stack)
            .map_or(&[], Vec::as_slice)
    }

    /// Applies the updates of one version. If they are the `whole` state, everything else is removed.
    pub(crate) fn apply(
        &mut self,
        updates: Vec<WatchUpdate>,
        whole: bool,
        version: u64,
        now: Timestamp,
    ) {
        let absent = if whole {
            self.removals(&updates)
        } else {
            Vec::new()
        };
        for update in absent.into_iter().chain(updates) {
            match update {
                WatchUpdate::Stack(mut view) => {
                    self.config_files
                        .insert(view.name.clone(), std::mem::take(&mut view.config_files));
                    self.set_stack(&view.name, view.services, now);
                }
                WatchUpdate::StackGone(name) => {
                    self.set_stack(&name, BTreeMap::new(), now);
                    self.config_files.remove(&name);
                }
                WatchUpdate::Service {
                    stack,
                    service,
                    view,
                } => self.set_service(
                    &ServiceKey::new(&stack, &service),
                    view.map(|view| *view),
                    now,
                ),
                WatchUpdate::Task {
                    stack,
                    service,
                    task,
                    view,
                } => self.set_task(
                    &ServiceKey::new(&stack, &service),
                    task,
                    view.map(|view| *view),
                    now,
                ),
                WatchUpdate::Objects(objects) => objects
                    .into_iter()
                    .for_each(|object| self.set_object(object, now)),
                WatchUpdate::Synced => {}
            }
        }
        // The first copy has no history.
        if self.version == 0 {
            self.journal = Journal::default();
        }
        self.version = version.max(1);
    }

    /// Returns the updates that remove what a whole state does not have.
    fn removals(&self, whole: &[WatchUpdate]) -> Vec<WatchUpdate> {
        let mut stacks = BTreeSet::from_iter(self.config_files.keys());
        let (mut networks, mut volumes, mut nodes) = (
            BTreeSet::from_iter(self.networks.keys()),
            BTreeSet::from_iter(self.volumes.keys()),
            BTreeSet::from_iter(self.nodes.keys()),
        );
        for update in whole {
            match update {
                WatchUpdate::Stack(view) => drop(stacks.remove(&view.name)),
                WatchUpdate::Objects(objects) => objects.iter().for_each(|object| match object {
                    Object::Network(name, _) => drop(networks.remove(name)),
                    Object::Volume(name, _) => drop(volumes.remove(name)),
                    Object::Node(id, _) => drop(nodes.remove(id)),
                }),
                _ => {}
            }
        }
        let networks = networks
            .into_iter()
            .map(|name| Object::Network(name.clone(), None));
        let volumes = volumes
            .into_iter()
            .map(|name| Object::Volume(name.clone(), None));
        let objects = networks
            .chain(volumes)
            .chain(nodes.into_iter().map(|id| Object::Node(*id, None)));
        stacks
            .into_iter()
            .cloned()
            .map(WatchUpdate::StackGone)
            .chain([WatchUpdate::Objects(objects.collect())])
            .collect()
    }

    fn set_stack(
        &mut self,
        stack: &StackName,
        services: BTreeMap<String, ServiceView>,
        now: Timestamp,
    ) {
        let known = self
            .services
            .range(ServiceKey::new(stack, "")..)
            .map(|(key, _)| key)
            .take_while(|key| key.stack == *stack);
        for key in Vec::from_iter(
            known
                .filter(|key| !services.contains_key(&key.service))
                .cloned(),
        ) {
            self.set_service(&key, None, now);
        }
        for (name, service) in services {
            self.set_service(&ServiceKey::new(stack, &name), Some(service), now);
        }
    }

    fn set_service(&mut self, key: &ServiceKey, mut new: Option<ServiceView>, now: Timestamp) {
        let mut tasks = new
            .as_mut()
            .map(|new| std::mem::take(&mut new.tasks))
            .unwrap_or_default();
        let ids: BTreeSet<TaskId> = self
            .services
            .get(key)
            .iter()
            .flat_map(|old| old.tasks.keys())
            .chain(tasks.keys())
            .copied()
            .collect();
        let action = match (self.services.get_mut(key), &mut new) {
            (Some(old), Some(new)) => {
                new.tasks = std::mem::take(&mut old.tasks);
                (old.spec != new.spec || old.replicas != new.replicas).then_some("update")
            }
            (Some(_), None) => Some("remove"),
            (None, new) => new.as_ref().map(|_| "create"),
        };
        let is_removed = new.is_none();
        self.services.extend(new.map(|new| (key.clone(), new)));
        for id in ids {
            self.set_task(key, id, tasks.remove(&id), now);
        }
        if let Some(action) = action.filter(|_| self.services[key].spec.one_off.is_none()) {
            self.journal.push(
                Event::new("service", action, ids::service(key), now)
                    .with("name", ids::service_name(key)),
            );
        }
        if is_removed {
            self.services.remove(key);
        }
    }

    fn set_task(&mut self, key: &ServiceKey, id: TaskId, new: Option<TaskView>, now: Timestamp) {
        let Some(service) = self.services.get_mut(key) else {
            return;
        };
        let old = match new {
            Some(new) => service.tasks.insert(id, new),
            None => service.tasks.remove(&id),
        };
        let service = &self.services[key];
        let new = service.tasks.get(&id);
        let files = self
            .config_files
            .get(&key.stack)
            .map_or(&[][..], Vec::as_slice);
        let events =
            journal::of_container(&mut self.tracker, service, (old.as_ref(), new), files, now);
        events
            .into_iter()
            .for_each(|event| self.journal.push(event));
        if new.is_some() {
            self.owners.insert(id, key.clone());
            return;
        }
        self.owners.remove(&id);
        self.removed.extend(old);
        self.removed
            .drain(..self.removed.len().saturating_sub(REMOVED_CONTAINERS));
    }

    fn set_object(&mut self, object: Object, now: Timestamp) {
        let event = match object {
            Object::Network(name, new) => set(&mut self.networks, &name, new).map(|action| {
                Event::new("network", action, ids::network(&name.0), now)
                    .with("name", name.0)
                    .with("type", "bridge")
            }),
            Object::Volume(name, new) => set(&mut self.volumes, &name, new)
                .map(|action| Event::new("volume", action, name.0, now).with("driver", "local")),
            Object::Node(id, new) => {
                let name = new
                    .as_ref()
                    .or(self.nodes.get(&id))
                    .map(|node| node.name().to_owned());
                let action = set(&mut self.nodes, &id, new).map_or("update", |action| {
                    if action == "create" { action } else { "remove" }
                });
                name.map(|name| Event::new("node", action, id.to_string(), now).with("name", name))
            }
        };
        event.into_iter().for_each(|event| self.journal.push(event));
    }
}

/// Sets an entry. Returns the action of the event if the entry is new or gone.
fn set<K: Ord + Clone, V>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    new: Option<V>,
) -> Option<&'static str> {
    match new {
        Some(new) => map.insert(key.clone(), new).is_none().then_some("create"),
        None => map.remove(key).map(|_| "destroy"),
    }
}
