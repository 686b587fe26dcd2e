//! Lookup tables for frequent queries. They are never stored, but follow each change and each row that is read.

mod addresses;
mod nodes;
mod routes;
mod sharing;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

pub use self::addresses::AddressSet;
use self::addresses::AddressUsers;
pub use self::usage::{Demand, Usage};
use crate::specs::UsedSpecs;
use crate::{
    History, NetworkName, NodeId, Service, ServiceKey, StackName, State, Task, TaskId, Update,
};

/// Lookup tables over a [`State`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Index {
    /// The tasks of each service, each after its slot.
    by_service: BTreeMap<ServiceKey, BTreeSet<(u32, TaskId)>>,
    by_node: BTreeMap<NodeId, BTreeSet<TaskId>>,
    exclusive: BTreeMap<NodeId, BTreeSet<TaskId>>,
    by_network: BTreeMap<NetworkName, BTreeSet<TaskId>>,
    services: BTreeMap<NetworkName, BTreeSet<ServiceKey>>,
    dependents: BTreeMap<ServiceKey, BTreeSet<ServiceKey>>,
    /// The slots that should have a task and have none.
    vacant: BTreeMap<ServiceKey, BTreeSet<u32>>,
    with_former: BTreeSet<ServiceKey>,
    global: BTreeSet<ServiceKey>,
    addresses: BTreeMap<NetworkName, AddressUsers>,
    /// See [`State::is_counted`].
    uncounted: BTreeSet<TaskId>,
    /// The tasks that wait for a registry.
    pub(crate) pulling: BTreeMap<StackName, BTreeSet<TaskId>>,
    /// The tasks that are being removed, and whose containers have not exited yet.
    pub(crate) stopping: BTreeMap<StackName, BTreeSet<TaskId>>,
    pub(crate) nodes: nodes::Nodes,
    pub(crate) specs: UsedSpecs,
    pub(crate) routes: routes::Routes,
    sharing: sharing::Sharing,
    updating: BTreeSet<ServiceKey>,
    /// See `History::is_undecided`.
    undecided: BTreeSet<StackName>,
}

impl Index {
    /// Builds the tables for a state.
    pub(crate) fn of(state: &State) -> Self {
        let mut index = Self::default();
        for task in state.tasks.values() {
            index.add_task(task);
        }
        for task in state.tasks.values() {
            index.update_task(task, &state.tasks);
        }
        for node in state.nodes.values() {
            index.nodes.update(node.id, Some(node));
        }
        for (key, service) in state.services() {
            index.replace_service(&key, None, Some(service));
        }
        for (name, history) in &state.histories {
            index.update_history(name, Some(history));
        }
        index
    }

    pub(crate) fn add_task(&mut self, task: &Task) {
        insert(&mut self.by_service, &task.service, (task.slot, task.id));
        insert(&mut self.by_node, &task.node, task.id);
        if task.exclusive {
            insert(&mut self.exclusive, &task.node, task.id);
        }
        for endpoint in &task.endpoints {
            insert(&mut self.by_network, &endpoint.network, task.id);
            self.add_addresses(&endpoint.network, endpoint.addresses().each());
        }
        remove(&mut self.vacant, &task.service, &task.slot);
        self.nodes.count(task, Usage::add);
        self.specs.add(task);
    }

    /// Removes a task. `is_slot_wanted` says whether its slot needs another one.
    pub(crate) fn remove_task(&mut self, task: &Task, is_slot_wanted: bool) {
        remove(&mut self.by_service, &task.service, &(task.slot, task.id));
        remove(&mut self.by_node, &task.node, &task.id);
        remove(&mut self.exclusive, &task.node, &task.id);
        for endpoint in &task.endpoints {
            remove(&mut self.by_network, &endpoint.network, &task.id);
            self.remove_addresses(&endpoint.network, endpoint.addresses().each());
        }
        if is_slot_wanted
            && self
                .tasks_of_slot(&task.service, task.slot)
                .next()
                .is_none()
        {
            insert(&mut self.vacant, &task.service, task.slot);
        }
        if !self.uncounted.remove(&task.id) {
            self.nodes.count(task, Usage::remove);
        }
        self.specs.remove(task);
        remove(&mut self.stopping, &task.service.stack, &task.id);
        remove(&mut self.pulling, &task.service.stack, &task.id);
    }

    /// Notes that a task was added or changed.
    pub(crate) fn update_task(&mut self, task: &Task, tasks: &BTreeMap<TaskId, Task>) {
        match !task.is_wanted() && task.is_alive() && task.problem().is_none() {
            true => insert(&mut self.stopping, &task.service.stack, task.id),
            false => remove(&mut self.stopping, &task.service.stack, &task.id),
        }
        match task.status.is_pulling {
            true => insert(&mut self.pulling, &task.service.stack, task.id),
            false => remove(&mut self.pulling, &task.service.stack, &task.id),
        }
        self.recount_slot(task, tasks);
    }

    /// Updates which tasks in the slot of a changed task count in the totals of their nodes.
    pub(crate) fn recount_slot(&mut self, changed: &Task, tasks: &BTreeMap<TaskId, Task>) {
        // Only a successor affects another task.
        if changed.replaces.is_some() || !changed.holds_slot() {
            self.count_slot(changed, tasks);
        }
    }

    fn count_slot(&mut self, changed: &Task, tasks: &BTreeMap<TaskId, Task>) {
        let ids = self.tasks_of_slot(&changed.service, changed.slot);
        let slot: Vec<&Task> = ids.filter_map(|id| tasks.get(id)).collect();
        for task in &slot {
            let takes_over = |next: &&Task| {
                next.replaces == Some(task.id) && next.node == task.node && next.is_successor()
            };
            let counts = task.holds_slot() && !slot.iter().any(takes_over);
            if counts && self.uncounted.remove(&task.id) {
                self.nodes.count(task, Usage::add);
            } else if !counts && self.uncounted.insert(task.id) {
                self.nodes.count(task, Usage::remove);
            }
        }
    }

    pub(crate) fn add_addresses(
        &mut self,
        network: &NetworkName,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) {
        for address in addresses {
            match self.addresses.get_mut(network) {
                Some(users) => users.add(address),
                None => self
                    .addresses
                    .entry(network.clone())
                    .or_default()
                    .add(address),
            }
        }
    }

    pub(crate) fn remove_addresses(
        &mut self,
        network: &NetworkName,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) {
        if let Some(users) = self.addresses.get_mut(network) {
            addresses
                .into_iter()
                .for_each(|address| users.remove(address));
            if users.used().is_none() {
                self.addresses.remove(network);
            }
        }
    }

    /// Updates all tables for a service that was added, changed or removed.
    pub(crate) fn replace_service(
        &mut self,
        key: &ServiceKey,
        old: Option<&Service>,
        new: Option<&Service>,
    ) {
        old.inspect(|old| self.remove_service(key, old));
        new.inspect(|new| self.add_service(key, new));
        self.update_service(key, new);
        self.routes.update(key, new);
    }

    pub(crate) fn add_service(&mut self, key: &ServiceKey, service: &Service) {
        for (network, address) in addresses_of(service) {
            self.add_addresses(network, [address]);
        }
        for network in service.networks() {
            insert(&mut self.services, network, key.clone());
        }
        for dependency in service.spec.compose.depends_on.keys() {
            let dependency = ServiceKey::new(&key.stack, dependency);
            insert(&mut self.dependents, &dependency, key.clone());
        }
    }

    pub(crate) fn remove_service(&mut self, key: &ServiceKey, service: &Service) {
        for (network, address) in addresses_of(service) {
            self.remove_addresses(network, [address]);
        }
        for network in service.networks() {
            remove(&mut self.services, network, key);
        }
        for dependency in service.spec.compose.depends_on.keys() {
            remove(
                &mut self.dependents,
                &ServiceKey::new(&key.stack, dependency),
                key,
            );
        }
    }

    /// Updates which slots of a service lack a task, and which sets the service belongs to.
    pub(crate) fn update_service(&mut self, key: &ServiceKey, service: Option<&Service>) {
        let mut vacant: BTreeSet<u32> = service
            .into_iter()
            .flat_map(Service::wanted_slots)
            .collect();
        for (slot, _) in self.by_service.get(key).into_iter().flatten() {
            vacant.remove(slot);
        }
        match vacant.is_empty() {
            true => self.vacant.remove(key),
            false => self.vacant.insert(key.clone(), vacant),
        };
        let has_former = service.is_some_and(|service| service.former.is_some());
        set(&mut self.with_former, key, has_former);
        let is_global = service.is_some_and(|service| service.spec.is_global());
        set(&mut self.global, key, is_global);
        let updating = service
            .and_then(|service| service.update.as_ref())
            .is_some_and(Update::is_active);
        set(&mut self.updating, key, updating);
        self.sharing.update(key, service);
    }

    /// Updates whether the result of a stack's newest revision can still change.
    pub(crate) fn update_history(&mut self, stack: &StackName, history: Option<&History>) {
        let is_undecided = history.is_some_and(History::is_undecided);
        set(&mut self.undecided, stack, is_undecided);
    }

    pub(crate) fn tasks_of_service(
        &self,
        service: &ServiceKey,
    ) -> impl Iterator<Item = &TaskId> + use<'_> {
        let tasks = self.by_service.get(service).into_iter().flatten();
        tasks.map(|(_, id)| id)
    }

    fn tasks_of_slot(
        &self,
        service: &ServiceKey,
        slot: u32,
    ) -> impl Iterator<Item = &TaskId> + use<'_> {
        let tasks = self.by_service.get(service).into_iter();
        tasks
            .flat_map(move |tasks| tasks.range((slot, TaskId(0))..=(slot, TaskId(u64::MAX))))
            .map(|(_, id)| id)
    }

    pub(crate) fn services_of_network(
        &self,
        network: &NetworkName,
    ) -> impl Iterator<Item = &ServiceKey> {
        self.services.get(network).into_iter().flatten()
    }

    pub(crate) fn dependents_of(&self, service: &ServiceKey) -> impl Iterator<Item = &ServiceKey> {
        self.dependents.get(service).into_iter().flatten()
    }

    pub(crate) fn undecided(&self) -> impl Iterator<Item = &StackName> {
        self.undecided.iter()
    }
}

impl State {
    /// Updates all tables for a task that was added, changed or removed.
    pub(crate) fn index_task(&mut self, id: TaskId, old: Option<&Task>) {
        let new = self.tasks.get(&id);
        let has_same_place = old.zip(new).is_some_and(|(old, new)| {
            (old.node, old.slot, old.exclusive) == (new.node, new.slot, new.exclusive)
                && old.endpoints == new.endpoints
                && Arc::ptr_eq(&old.spec, &new.spec)
        });
        if !has_same_place {
            if let Some(old) = old {
                let service = self.service(&old.service);
                let is_slot_wanted = service.is_some_and(|service| service.wants_slot(old.slot));
                self.lookup.remove_task(old, is_slot_wanted);
            }
            new.inspect(|new| self.lookup.add_task(new));
        }
        new.inspect(|new| self.lookup.update_task(new, &self.tasks));
        new.or(old)
            .inspect(|task| self.lookup.count_slot(task, &self.tasks));
    }

    /// Returns the tasks in the slot of a service.
    pub fn tasks_in_slot(
        &self,
        service: &ServiceKey,
        slot: u32,
    ) -> impl Iterator<Item = &Task> + use<'_> {
        let ids = self.lookup.tasks_of_slot(service, slot);
        ids.filter_map(|id| self.tasks.get(id))
    }

    /// Returns the tasks of a node, by id.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        let ids = self.lookup.by_node.get(&node).into_iter().flatten();
        ids.filter_map(|id| self.tasks.get(id))
    }

    /// Returns the tasks with an interface in a network, by id.
    pub fn tasks_in(&self, network: &NetworkName) -> impl Iterator<Item = &Task> {
        let ids = self.lookup.by_network.get(network).into_iter().flatten();
        ids.filter_map(|id| self.tasks.get(id))
    }

    /// Returns the exclusive tasks of a node.
    #[must_use]
    pub fn exclusive_tasks(&self, node: NodeId) -> BTreeSet<TaskId> {
        self.lookup
            .exclusive
            .get(&node)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the number of tasks with an interface in a network.
    #[must_use]
    pub fn endpoint_count(&self, network: &NetworkName) -> usize {
        self.lookup.by_network.get(network).map_or(0, BTreeSet::len)
    }

    /// Returns the addresses that slots, tasks and services have in a network; `None` if there are none.
    #[must_use]
    pub fn used_addresses(&self, network: &NetworkName) -> Option<&AddressSet> {
        self.lookup.addresses.get(network)?.used()
    }

    /// Returns the services that lack a task for at least one slot.
    pub fn services_short_of_tasks(&self) -> impl Iterator<Item = &ServiceKey> {
        self.lookup.vacant.keys()
    }

    /// Returns the services that are being updated a few tasks at a time.
    pub fn services_updating(&self) -> impl Iterator<Item = &ServiceKey> {
        self.lookup.updating.iter()
    }

    /// Returns the services whose old version runs until the new one is prepared.
    pub fn services_with_former(&self) -> impl Iterator<Item = &ServiceKey> {
        self.lookup.with_former.iter()
    }

    /// Returns the services that run once on each node.
    pub fn global_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.lookup.global.iter()
    }

    /// Returns whether the lookup tables equal those that are built from the whole state. Tests check this.
    #[must_use]
    pub fn has_exact_lookup(&self) -> bool {
        self.lookup == Index::of(self)
    }
}

/// Returns the addresses of a service's slots, and its virtual addresses.
fn addresses_of(service: &Service) -> impl Iterator<Item = (&NetworkName, IpAddr)> {
    let slots = service.slots.values().flat_map(|slot| &slot.addresses);
    let former = service.former.iter().flat_map(|former| &former.vips);
    let vips = service.vips.iter().chain(former);
    slots
        .flat_map(|(network, both)| both.each().map(move |address| (network, address)))
        .chain(vips.map(|(network, address)| (network, *address)))
        .chain(service.each_cached_address())
}

/// Adds a value. Copies the key only if it is new.
fn insert<K: Ord + Clone, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: V) {
    match map.get_mut(key) {
        Some(set) => set.insert(value),
        None => map.entry(key.clone()).or_default().insert(value),
    };
}

/// Adds or removes a key.
fn set<K: Ord + Clone>(keys: &mut BTreeSet<K>, key: &K, is_member: bool) {
    if is_member {
        keys.insert(key.clone());
    } else {
        keys.remove(key);
    }
}

/// Removes a value, and the key if no values remain.
fn remove<K: Ord, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = map.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            map.remove(key);
        }
    }
}
