//! Creates the task of a slot, after checking that the decision is still valid.

use super::decision::{find_service, service_mut};
use crate::apply::{Step, check_version, conflict};
use crate::{
    DesiredState, Endpoint, Gate, Node, NodeId, NodeState, Refusal, RunState, Service, ServiceKey,
    ServiceSpec, State, Task, TaskId, TaskStatus, Templates, Version, Volume, has_template,
};

/// A task to create.
pub(crate) struct NewTask {
    pub(crate) slot: u32,
    pub(crate) node: NodeId,
    pub(crate) gate: Gate,
    pub(crate) beside: Option<TaskId>,
    pub(crate) replaces: Option<TaskId>,
}

impl Step<'_> {
    pub(crate) fn create_task(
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
        let (mut spec, volumes) = expand(self.state, key, service, (id, &new));
        check_data(self.state, key, service, &spec, new.node)?;
        let foreign = is_foreign(self.state, key, service, &spec, new.node);
        (self.state).drop_completed_steps(key, service, new.slot, &mut spec);
        self.state.confine_task(&key.stack, &mut spec);
        let task = Task {
            id,
            service: key.clone(),
            slot: new.slot,
            spec,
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
            refused_generation: None,
            moves_to: None,
            survives_reboots: self.state.owner_of(&key.stack).is_some(),
            created_at: self.at,
            ready_at: None,
            version: self.version,
        };
        self.state.task_count += 1;
        for spec in volumes {
            let volume = Volume::new(spec, key.stack.clone(), self.at, self.version);
            self.state.volumes.insert(volume.spec.name.clone(), volume);
        }
        self.occupy(&task);
        self.expect_listener(&task);
        if let Some(service) = service_mut(self.state, key) {
            service.slots.entry(new.slot).or_default();
            if service.home.is_none() && keeps_paths {
                service.home = Some(new.node);
            }
        }
        self.state.lookup.add_task(&task);
        self.state.tasks.insert(id, task);
        self.record_homes(id);
        self.place_run(id);
        self.touch_task(id, key, new.node);
        Ok(())
    }

    /// Records that the node now has the task's networks and volumes.
    pub(crate) fn occupy(&mut self, task: &Task) {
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
                volume.add_node(task.node);
                volume.version = self.version;
                self.touch_volume(name);
            }
        }
    }
}

/// Returns the value for [`Task::foreign`]. `spec` is the service's spec with its templates expanded.
pub(crate) fn is_foreign(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    spec: &ServiceSpec,
    node: NodeId,
) -> bool {
    let origin = state.stacks.get(&key.stack).and_then(|stack| stack.origin);
    // No other node has the directory of a template, and the scheduler has checked the other paths.
    let is_templated =
        |(mount, _): (&compose_spec::Mount, _)| mount.source.as_deref().is_some_and(has_template);
    let has_own_path =
        !spec.is_global() && service.spec.binds().any(is_templated) && *spec != *service.spec;
    origin.is_some_and(|origin| origin != node) && !has_own_path
}

/// Returns the spec of a new task, and those of its volumes that must be created.
fn expand(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    (id, new): (TaskId, &NewTask),
) -> (std::sync::Arc<ServiceSpec>, Vec<crate::VolumeSpec>) {
    // Docker expands templates only in the services of a swarm.
    if service.spec.standalone().is_some() {
        return (service.spec.clone(), Vec::new());
    }
    let templates = Templates {
        key,
        spec: &service.spec,
        slot: new.slot,
        place: state.nodes.get(&new.node).map(|node| (id, node)),
    };
    let declared = state
        .stacks
        .get(&key.stack)
        .into_iter()
        .flat_map(|stack| stack.volumes.values());
    let missing = templates
        .volumes()
        .filter(|(_, own)| !state.volumes.contains_key(own));
    let missing = missing.filter_map(|(name, _)| declared.clone().find(|spec| spec.name == *name));
    // `orc volume rm` takes the volumes of a service without containers.
    let removed = declared.clone().filter(|spec| {
        let is_mounted = service.spec.volumes.values().any(|name| *name == spec.name);
        let is_plain = !spec.compose.external && !crate::has_template(&spec.name.0);
        is_mounted && is_plain && !state.volumes.contains_key(&spec.name)
    });
    let missing = missing.map(|spec| templates.volume(spec));
    (templates.spec(), missing.chain(removed.cloned()).collect())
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
    let addresses = service.slots.get(&slot).map(|slot| &slot.addresses);
    let mut endpoints = Vec::new();
    for (name, _) in service.spec.networks_in_order() {
        if new.replaces.is_some() && state.is_outdated(&key.stack, name) {
            continue;
        }
        let network = state.networks.get(name);
        let Some((_, addresses)) = network.zip(addresses.and_then(|a| a.get(name))) else {
            if service.spec.standalone().is_some() {
                continue;
            }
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
pub(crate) fn check_data(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    own: &ServiceSpec,
    node: NodeId,
) -> Result<(), Refusal> {
    for (name, declared) in own.volumes.values().zip(service.spec.volumes.values()) {
        if name != declared && !state.volumes.contains_key(name) {
            continue;
        }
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
