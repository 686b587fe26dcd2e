//! Applies decisions of the scheduler. Each handler checks that the decision is still valid, so that no address or
//! port is assigned twice.

use crate::apply::{Step, check_version, conflict};
use crate::{
    DesiredState, Endpoint, Gate, Network, Node, NodeId, NodeState, Phase, Refusal, RunState,
    Service, ServiceKey, State, Task, TaskId, TaskStatus, Version,
};

/// A task to create.
pub(super) struct NewTask {
    pub(super) slot: u32,
    pub(super) node: NodeId,
    pub(super) gate: Gate,
    pub(super) beside: Option<TaskId>,
    pub(super) replaces: Option<TaskId>,
}

impl Step<'_> {
    pub(super) fn put_network(&mut self, mut network: Network) -> Result<(), Refusal> {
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
        if self.state.tasks_in(&name).next().is_some() {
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
        self.state.networks.insert(name.clone(), network);
        let services: Vec<ServiceKey> = self.state.services_in(&name).cloned().collect();
        self.state.touched.services.extend(services);
        self.touch_network(&name);
        Ok(())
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
            self.state.lookup.add_service(&key, service);
            self.events.insert(crate::Event::Service(key));
        }
    }

    pub(super) fn create_task(
        &mut self,
        key: &ServiceKey,
        version: Version,
        new: NewTask,
    ) -> Result<(), Refusal> {
        let service = find_service(self.state, key)?;
        check_version(|| format!("service {key}"), version, service.version)?;
        let endpoints = check_new_task(self.state, key, service, &new)?;
        let keeps_paths = self.state.keeps_paths(&service.spec);
        let desired = match service.run_of(new.slot) {
            RunState::Stopped(options) => DesiredState::Stop(options.clone()),
            RunState::Started | RunState::Absent => DesiredState::Run,
        };
        let id = TaskId::numbered(self.state.salt, self.state.task_count);
        let origin = self
            .state
            .stacks
            .get(&key.stack)
            .and_then(|stack| stack.origin);
        let foreign = origin.is_some_and(|origin| origin != new.node);
        let task = Task {
            id,
            service: key.clone(),
            slot: new.slot,
            spec: service.spec.clone(),
            node: new.node,
            endpoints,
            desired,
            gate: new.gate.clone(),
            generation: 1,
            restart_options: Default::default(),
            status: TaskStatus {
                at: self.at,
                ..TaskStatus::default()
            },
            force_update: service.force_update,
            volume_renewals: self
                .state
                .volume_generation(key, service, new.slot, new.node),
            warning: left_volume(self.state, key, service, &new),
            replaces: new.replaces,
            outdated: false,
            foreign,
            exclusive: self.state.is_exclusive(service),
            moves_to: None,
            created_at: self.at,
            ready_at: None,
            version: self.version,
        };
        self.state.task_count += 1;
        self.occupy(&task);
        if let Some(service) = service_mut(self.state, key) {
            service.slots.entry(new.slot).or_default();
            if service.home.is_none() && keeps_paths {
                service.home = Some(new.node);
            }
        }
        self.state.lookup.add_task(&task);
        self.state.tasks.insert(id, task);
        self.record_homes(id);
        self.touch_task(id, key, new.node);
        Ok(())
    }

    /// Records that the node now has the task's networks and volumes.
    fn occupy(&mut self, task: &Task) {
        let tracks_data = self.state.tracks_data();
        for endpoint in &task.endpoints {
            let Some(network) = self.state.networks.get_mut(&endpoint.network) else {
                continue;
            };
            if network.nodes.insert(task.node) {
                network.version = self.version;
                self.touch_bridges(&endpoint.network);
            }
        }
        for name in task.spec.volumes.values() {
            let Some(volume) = self.state.volumes.get_mut(name) else {
                continue;
            };
            let has_own_copy = task.spec.is_global() || volume.spec.is_working_directory();
            if volume.node.is_none() || has_own_copy && !volume.is_on(task.node) {
                if tracks_data || volume.node.is_some() {
                    volume.add_node(task.node);
                } else {
                    volume.node = Some(task.node);
                }
                volume.version = self.version;
                self.touch_volume(name);
            }
        }
    }

    pub(super) fn open_gate(&mut self, id: TaskId, version: Version) -> Result<(), Refusal> {
        let task = find_task(self.state, id, version)?;
        if task.gate == Gate::Held {
            task.gate = Gate::Open;
            self.record_homes(id);
            self.mark_task_changed(id);
        }
        Ok(())
    }

    pub(super) fn set_desired(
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

    pub(super) fn mark_task_changed(&mut self, id: TaskId) {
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

pub(super) fn find_service<'a>(state: &'a State, key: &ServiceKey) -> Result<&'a Service, Refusal> {
    state.service(key).ok_or_else(|| Refusal::NotFound {
        object: format!("service {key}"),
    })
}

pub(super) fn find_task(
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

pub(super) fn service_mut<'a>(state: &'a mut State, key: &ServiceKey) -> Option<&'a mut Service> {
    state
        .stacks
        .get_mut(&key.stack)?
        .services
        .get_mut(&key.service)
}

/// Checks that a slot can have a new task on this node, and returns the task's endpoints.
fn check_new_task(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    new: &NewTask,
) -> Result<Vec<Endpoint>, Refusal> {
    let slot = new.slot;
    let ready = |node: &&Node| node.state == NodeState::Ready;
    if state.nodes.get(&new.node).filter(ready).is_none() {
        return Err(Refusal::NotFound {
            object: format!("ready node {}", new.node),
        });
    }
    if !service.wants_slot(slot) {
        return Err(conflict(format!("{key}.{slot} is obsolete")));
    }
    let home = service.slots.get(&slot).and_then(|slot| slot.node);
    if service.spec.is_global() && home.is_some_and(|home| home != new.node) {
        return Err(conflict(format!("{key}.{slot} belongs to another node")));
    }
    let old_task = new.beside.or(new.replaces);
    let mut holders = state
        .tasks_in_slot(key, slot)
        .filter(|task| task.holds_slot());
    if let Some(task) = holders.find(|task| Some(task.id) != old_task || service.is_current(task)) {
        return Err(conflict(format!("{key}.{slot} still has task {}", task.id)));
    }
    check_data(state, key, service, new.node)?;
    let addresses = service.slots.get(&slot).map(|slot| &slot.addresses);
    let mut endpoints = Vec::new();
    for (name, _) in service.spec.networks_in_order() {
        if new.replaces.is_some() && state.is_outdated(&key.stack, name) {
            continue;
        }
        let network = state.networks.get(name);
        let Some((_, addresses)) = network.zip(addresses.and_then(|a| a.get(name))) else {
            return Err(conflict(format!(
                "{key}.{slot} has no address in network `{name}`"
            )));
        };
        endpoints.push(Endpoint {
            network: name.clone(),
            v4: addresses.v4,
            v6: addresses.v6,
        });
    }
    let beside = new.beside.and_then(|id| state.tasks.get(&id));
    if beside.is_some_and(|task| {
        task.endpoints
            .iter()
            .any(|endpoint| endpoints.contains(endpoint))
    }) {
        return Err(conflict(format!(
            "{key}.{slot} has only one address, so two tasks cannot run at once"
        )));
    }
    Ok(endpoints)
}

/// Checks that a node has the data of a service.
fn check_data(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    node: NodeId,
) -> Result<(), Refusal> {
    for name in service.spec.volumes.values() {
        if state.volumes.get(name).is_none_or(|volume| {
            let elsewhere = volume.node.is_some_and(|home| home != node)
                && volume.spec.has_one_home()
                && !service.spec.is_global();
            volume.removing || elsewhere || volume.tracking.discarded.contains(&node)
        }) {
            return Err(conflict(format!(
                "volume `{name}` is not available on node {node}"
            )));
        }
    }
    match state
        .homes_of(key, &service.spec)
        .iter()
        .find(|home| home.node != node)
    {
        Some(home) => Err(conflict(format!("`{}` is not on node {node}", home.place))),
        None => Ok(()),
    }
}

/// Returns the warning for a task that starts without the anonymous volumes of its slot.
fn left_volume(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    new: &NewTask,
) -> Option<String> {
    let volume = state.slot_home(key, service, new.slot)?;
    let node = state.name_of_node(volume.node.filter(|node| *node != new.node)?)?;
    Some(format!(
        "started without its data, because node {node} was unavailable; volume `{}` is kept there",
        volume.spec.name
    ))
}
