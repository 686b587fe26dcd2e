//! Creates and changes standalone containers, and grants full access to Docker's API.

use std::sync::Arc;

use super::up::new_service;
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::{
    ApplyStack, Attachment, ContainerAction, Endpoint, NetworkName, NetworkSpec, Refusal, RunState,
    Service, ServiceKey, ServiceSpec, StackName, StopOptions, Task, TaskId, VolumeSpec, limits,
};

impl Step<'_> {
    pub(crate) fn change_container(
        &mut self,
        service: &str,
        action: ContainerAction,
    ) -> Result<(), Refusal> {
        let key = ServiceKey::new(&StackName::standalone(), service);
        if let ContainerAction::Create { spec, volumes } = action {
            return self.create_container(&key, *spec, volumes);
        }
        let old = self.find_active_service(&key)?.clone();
        let mut spec = (*old.spec).clone();
        let name = spec.container_name(&key, 1);
        match action {
            ContainerAction::Create { .. } => {}
            ContainerAction::Rename(name) => {
                self.check_name(&name)?;
                spec.compose.container_name = Some(name);
            }
            ContainerAction::Connect(network, ..) if spec.networks.contains_key(&network) => {
                return Err(conflict(format!(
                    "container `{name}` is in network `{network}` already"
                )));
            }
            ContainerAction::Connect(network, attachment, links) => {
                spec.compose
                    .external_links
                    .retain(|link| !links.contains(link));
                spec.compose.external_links.extend(links);
                self.check_joinable(&network)?;
                add_interface(&mut spec, network, *attachment);
            }
            ContainerAction::Disconnect(network) => {
                let missing = || {
                    conflict(format!(
                        "container `{name}` is not connected to network `{network}`"
                    ))
                };
                spec.networks.remove(&network).ok_or_else(missing)?;
            }
            ContainerAction::SetRestart(policy) => spec.compose.restart = Some(policy),
            ContainerAction::SetLimits(new, fields) => {
                let own = &mut spec.compose;
                (own.mem_limit, own.memswap_limit) = (new.mem_limit, new.memswap_limit);
                (own.mem_reservation, own.pids_limit) = (new.mem_reservation, new.pids_limit);
                (own.cpu_period, own.cpu_quota) = (new.cpu_period, new.cpu_quota);
                (own.cpus, own.cpu_shares, own.cpuset) = (new.cpus, new.cpu_shares, new.cpuset);
                let one_off = spec.one_off.as_mut();
                if let Some(request) = one_off.and_then(|own| own.standalone.as_mut()) {
                    request.host_config.extend(fields);
                }
            }
        }
        self.store_container(
            &key,
            Service {
                spec: Arc::new(spec),
                ..old
            },
        );
        Ok(())
    }

    fn create_container(
        &mut self,
        key: &ServiceKey,
        mut spec: ServiceSpec,
        volumes: Vec<VolumeSpec>,
    ) -> Result<(), Refusal> {
        if spec.standalone().is_none() || self.state.service(key).is_some() {
            return Err(conflict(format!(
                "service {key} is not a new standalone container"
            )));
        }
        let stack = self.state.stacks.get(&key.stack);
        if stack.is_some_and(|stack| stack.services.len() >= limits::STANDALONE_CONTAINERS) {
            let message = format!(
                "there are already {} containers, which is the limit",
                limits::STANDALONE_CONTAINERS
            );
            return Err(conflict_with_hint(
                message,
                "`docker container prune` removes stopped ones",
            ));
        }
        self.check_name(&spec.container_name(key, 1))?;
        spec.networks
            .keys()
            .try_for_each(|name| self.check_joinable(name))?;
        volumes
            .iter()
            .try_for_each(|volume| self.check_new_volume(volume, volumes.len()))?;
        volumes
            .into_iter()
            .for_each(|volume| self.add_volume(volume));
        let in_order = Vec::from_iter(
            spec.networks_in_order()
                .into_iter()
                .map(|(name, own)| (name.clone(), own.clone())),
        );
        spec.networks.clear();
        for (name, attachment) in in_order {
            add_interface(&mut spec, name, attachment);
        }
        let held = ApplyStack {
            no_start: true,
            ..ApplyStack::empty(&key.stack)
        };
        self.store_container(key, new_service(Arc::new(spec), &held));
        Ok(())
    }

    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        match self.state.has_container_named(name) {
            true => Err(conflict(format!(
                "the container name `{name}` is already in use"
            ))),
            false => Ok(()),
        }
    }

    pub(crate) fn check_joinable(&self, name: &NetworkName) -> Result<(), Refusal> {
        match self.state.networks.get(name) {
            _ if name.is_shared() => Ok(()),
            Some(network) if !self.state.is_being_removed(network) => Ok(()),
            _ => Err(Refusal::NotFound {
                object: format!("network `{name}`"),
            }),
        }
    }

    /// Stores the service. The shared network stays declared afterwards, so that the next container starts faster.
    fn store_container(&mut self, key: &ServiceKey, service: Service) {
        let (shared, stack) = (NetworkSpec::shared(), self.standalone());
        if service.spec.networks.contains_key(&shared.name)
            && !stack.networks.contains_key(&shared.name.0)
        {
            stack.networks.insert(shared.name.0.clone(), shared);
            self.update_shared_network();
            self.touch_stack(&key.stack);
        }
        self.store_service(key, service);
        self.update_container_task(key);
    }

    /// Gives the tasks that change in place an interface for each of their addresses. The task of a standalone container
    /// also gets the spec of its service.
    pub(crate) fn update_container_task(&mut self, key: &ServiceKey) {
        let Some(service) = self.state.service(key) else {
            return;
        };
        let mut changed = Vec::new();
        if service.spec.standalone().is_some() {
            let task = self.state.tasks_of(key).next();
            changed.extend(task.map(|task| (task.id, service.spec.clone())));
        }
        let connected = self.state.tasks_of(key).filter(|task| {
            service.connections.contains_key(&task.id)
                || task.spec.standalone().is_none() && task.lacks_interface() && task.has_run()
        });
        changed.extend(connected.map(|task| (task.id, task.spec.clone())));
        for (id, spec) in changed {
            self.update_interfaces(id, spec);
        }
    }

    /// Gives a task a spec, and an interface in each of its networks in which the task has or gets an address.
    pub(crate) fn update_interfaces(&mut self, id: TaskId, spec: Arc<ServiceSpec>) {
        let Some(old) = self.state.tasks.get(&id).cloned() else {
            return;
        };
        let key = &old.service;
        let Some(service) = self.state.service(key) else {
            return;
        };
        let addresses = service.slots.get(&old.slot).map(|slot| &slot.addresses);
        let endpoint = |(name, _): (&NetworkName, _)| {
            // During an update, the slot's addresses may already be those of the next task.
            let existing = old.endpoints.iter().find(|own| own.network == *name);
            if let Some(endpoint) = existing.filter(|_| spec.standalone().is_none()) {
                return Some(endpoint.clone());
            }
            let found = addresses?.get(name)?;
            Some(Endpoint {
                network: name.clone(),
                v4: found.v4,
                v6: found.v6,
            })
        };
        let task = Task {
            endpoints: spec
                .networks_in_order()
                .into_iter()
                .filter_map(endpoint)
                .collect(),
            spec: spec.clone(),
            version: self.version,
            ..old.clone()
        };
        self.state.lookup.remove_task(&old, false);
        self.state.lookup.add_task(&task);
        self.occupy(&task);
        self.state.tasks.insert(task.id, task);
        self.state.touched.networks.extend(
            old.endpoints
                .iter()
                .map(|endpoint| endpoint.network.clone()),
        );
        self.drop_former_addresses(key, old.slot);
        self.touch_task(old.id, key, old.node);
    }

    /// Marks a container that has exited and has no restart policy as stopped, which frees its host ports.
    pub(crate) fn release_ports(&mut self, id: TaskId) {
        let Some(task) = self
            .state
            .tasks
            .get(&id)
            .filter(|task| task.spec.standalone().is_some())
        else {
            return;
        };
        let (compose, key) = (&task.spec.compose, task.service.clone());
        let stays_down = task.final_exit().is_some()
            && compose
                .restart
                .as_deref()
                .is_none_or(|policy| policy == "no");
        let is_started = self
            .state
            .service(&key)
            .is_some_and(|service| service.run == RunState::Started && !service.removing);
        if stays_down && is_started && !compose.ports.is_empty() {
            self.set_service_run(&key, RunState::Stopped(StopOptions::default()));
        }
    }

    /// Removes the service of a standalone container whose task is gone, for example with its node.
    pub(crate) fn end_container(&mut self, key: &ServiceKey) {
        let service = self.state.service(key);
        if service.is_some_and(|service| service.spec.standalone().is_some()) {
            self.begin_removal(key);
        }
    }

    /// Removes the anonymous volumes of a container with `--rm`, except those that others use.
    pub(crate) fn remove_volumes_of(&mut self, spec: &ServiceSpec) {
        let removes = spec
            .one_off
            .as_ref()
            .is_some_and(|one_off| one_off.auto_remove);
        for name in spec
            .standalone()
            .iter()
            .filter(|_| removes)
            .flat_map(|own| &own.anonymous)
        {
            let _ = self.remove_volume(name);
        }
    }

    pub(crate) fn grant_docker_api(
        &mut self,
        key: ServiceKey,
        is_full: bool,
    ) -> Result<(), Refusal> {
        if is_full && !self.find_active_service(&key)?.spec.uses_docker_api() {
            let message = format!("service `{}` does not mount Docker's socket", key.service);
            return Err(conflict_with_hint(
                message,
                "add `/var/run/docker.sock:/var/run/docker.sock` to its `volumes`",
            ));
        }
        let grants = &mut self.standalone().docker_grants;
        match is_full {
            true => grants.insert(key.clone()),
            false => grants.remove(&key),
        };
        self.touch_stack(&StackName::standalone());
        for holder in self.state.holders_of_grant(&key) {
            self.touch_service(&holder);
        }
        Ok(())
    }
}

/// Adds a network after the others. Its interface gets a fixed name, so that it stays when an earlier one is removed.
pub(crate) fn add_interface(
    spec: &mut ServiceSpec,
    network: NetworkName,
    mut attachment: Attachment,
) {
    let others = || spec.networks.values();
    let mut names = (0..).map(|number: u32| format!("eth{number}"));
    let free = names.find(|name| others().all(|other| other.interface.as_ref() != Some(name)));
    attachment.interface = attachment.interface.or(free);
    attachment.priority = others()
        .map(|other| other.priority.saturating_sub(1))
        .min()
        .unwrap_or(0);
    spec.networks.insert(network, attachment);
}
