//! Applies decisions of the scheduler. Each handler checks that the decision is still valid, so that no address or
//! port is assigned twice.

use crate::apply::{Step, check_version, conflict};
use crate::{
    DesiredState, Gate, Network, NetworkName, Phase, Refusal, Service, ServiceKey, State, Task,
    TaskId, Version,
};

impl Step<'_> {
    pub(crate) fn put_network(&mut self, mut network: Network) -> Result<(), Refusal> {
        let name = network.spec.name.clone();
        let mut stacks = self.state.stacks.iter().filter(|(stack, value)| {
            !value.removing && (**stack == network.stack || name.is_shared())
        });
        if !stacks.any(|(_, stack)| stack.networks.values().any(|spec| *spec == network.spec)) {
            return Err(conflict(format!(
                "the declaration of network `{name}` has changed"
            )));
        }
        let old = self.state.networks.get(&name);
        check_version(
            || format!("network `{name}`"),
            network.version,
            old.map_or(Version(0), |old| old.version),
        )?;
        if !self.state.is_vacant(&name) {
            return Err(conflict(format!("network `{name}` is in use")));
        }
        let others = self
            .state
            .networks
            .values()
            .filter(|other| other.spec.name != name);
        let overlaps = |other: &&Network| {
            network
                .subnets()
                .any(|subnet| other.overlap(subnet).is_some())
        };
        if let Some(other) = others.into_iter().find(overlaps) {
            return Err(conflict(format!(
                "network `{name}` would overlap with network `{}`",
                other.spec.name
            )));
        }
        network.version = self.version;
        network.created_at = self.at;
        network.nodes = old.map(|old| old.nodes.clone()).unwrap_or_default();
        self.release_addresses_outside(&network);
        self.disconnect_tasks(&name);
        self.state.networks.insert(name.clone(), network);
        let services: Vec<ServiceKey> = self.state.services_in(&name).cloned().collect();
        self.state.touched.services.extend(services);
        self.touch_network(&name);
        Ok(())
    }

    /// Takes the interfaces and addresses in a network from its tasks. The scheduler gives them new ones.
    fn disconnect_tasks(&mut self, name: &NetworkName) {
        for old in Vec::from_iter(self.state.tasks_in(name).cloned()) {
            let mut task = Task {
                version: self.version,
                ..old.clone()
            };
            task.endpoints.retain(|endpoint| endpoint.network != *name);
            self.state.lookup.remove_task(&old, false);
            self.state.lookup.add_task(&task);
            self.state.tasks.insert(task.id, task);
            let service = service_mut(self.state, &old.service);
            let slot = service.and_then(|service| service.slots.get_mut(&old.slot));
            if let Some(addresses) = slot.and_then(|slot| slot.addresses.remove(name)) {
                self.state.lookup.remove_addresses(name, addresses.each());
            }
            self.touch_task(old.id, &old.service, old.node);
        }
    }

    /// Releases the addresses of slots that are outside the network's new subnets. The scheduler reserves new ones.
    fn release_addresses_outside(&mut self, network: &Network) {
        let name = &network.spec.name;
        let services: Vec<ServiceKey> = self.state.services_in(name).cloned().collect();
        for key in services {
            let stack = self.state.stacks.get_mut(&key.stack);
            let Some(service) = stack.and_then(|stack| stack.services.get_mut(&key.service)) else {
                continue;
            };
            self.state.lookup.remove_service(&key, service);
            for slot in service.slots.values_mut() {
                slot.addresses.retain(|other, a| {
                    other != name || a.each().all(|ip| network.is_usable_address(ip))
                });
            }
            service
                .vips
                .retain(|other, ip| other != name || network.is_usable_address(*ip));
            if let Some(cached) = service.cached_addresses.get_mut(name) {
                cached.retain(|ip| network.is_usable_address(*ip));
            }
            self.state.lookup.add_service(&key, service);
            self.events.insert(crate::Event::Service(key));
        }
    }

    pub(crate) fn open_gate(&mut self, id: TaskId, version: Version) -> Result<(), Refusal> {
        let task = find_task(self.state, id, version)?;
        if task.gate == Gate::Held {
            task.gate = Gate::Open;
            self.record_homes(id);
            self.mark_task_changed(id);
        }
        Ok(())
    }

    pub(crate) fn set_desired(
        &mut self,
        id: TaskId,
        version: Version,
        desired: DesiredState,
    ) -> Result<(), Refusal> {
        let task = find_task(self.state, id, version)?;
        if matches!(task.desired, DesiredState::Remove(_))
            && !matches!(desired, DesiredState::Remove(_))
        {
            return Err(conflict(format!("task {id} is already being removed")));
        }
        if task.desired != desired {
            if matches!(task.desired, DesiredState::Stop(_)) && desired == DesiredState::Run {
                // The request to start has raised the generation already. Before the agent received it, it may have
                // confirmed the old stop for this generation. Another generation keeps that report from confirming
                // the next stop.
                task.generation += 1;
            }
            let removed = matches!(desired, DesiredState::Remove(_));
            let slot = task.slot;
            let service = task.service.clone();
            task.desired = desired;
            self.mark_task_changed(id);
            if removed {
                let replaced = self
                    .state
                    .service(&service)
                    .is_some_and(|service| service.wants_slot(slot));
                self.end_former(id, replaced);
            }
        }
        Ok(())
    }

    pub(crate) fn mark_task_changed(&mut self, id: TaskId) {
        let Some(task) = self.state.tasks.get_mut(&id) else {
            return;
        };
        task.version = self.version;
        let (service, node) = (task.service.clone(), task.node);
        self.touch_task(id, &service, node);
    }
}

impl Task {
    /// Returns whether the task still occupies its slot. Its container may be alive until the agent has removed it.
    #[must_use]
    pub fn holds_slot(&self) -> bool {
        self.status.phase != Phase::Removed
    }
}

impl TaskId {
    /// Turns a counter into a task id that does not resemble its neighbours. Ids are unique because each step can be
    /// reversed: a multiplication by an odd number, and an exclusive or with the shifted value.
    ///
    /// Clusters whose salts differ in the lower 32 bits share no ids before one of them has created four billion tasks.
    #[must_use]
    pub fn numbered(salt: u64, count: u64) -> TaskId {
        let mut x = count
            .wrapping_add(salt << 32)
            .wrapping_add(0x9e37_79b9_7f4a_7c15);
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        TaskId(x ^ (x >> 31))
    }
}

pub(crate) fn find_service<'a>(state: &'a State, key: &ServiceKey) -> Result<&'a Service, Refusal> {
    state.service(key).ok_or_else(|| Refusal::NotFound {
        object: format!("service {key}"),
    })
}

pub(crate) fn find_task(
    state: &mut State,
    id: TaskId,
    version: Version,
) -> Result<&mut Task, Refusal> {
    let task = state.tasks.get_mut(&id).ok_or_else(|| Refusal::NotFound {
        object: format!("task {id}"),
    })?;
    check_version(|| format!("task {id}"), version, task.version)?;
    Ok(task)
}

pub(crate) fn service_mut<'a>(state: &'a mut State, key: &ServiceKey) -> Option<&'a mut Service> {
    state
        .stacks
        .get_mut(&key.stack)?
        .services
        .get_mut(&key.service)
}
