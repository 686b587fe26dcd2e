//! The effects that accepted requests of users had in format 1.
//!
//! New objects are written as the JSON of format 2, so that later fields get their defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{
    ApplyStack, DesiredState, Gate, RunAction, RunState, Service, ServiceKey, ServiceSpec, Stack,
    StackName, StopOptions, Task, Timestamp, Update, UpdateState, Volume, VolumeName,
};
use serde_json::json;

use super::from_value;
use super::replay::Replay;

impl Replay {
    pub(super) fn apply_stack(&mut self, request: &ApplyStack) -> Option<()> {
        let (name, options) = (&request.spec.name, &request.stop_options);
        let stack = self.stack_or_new(name)?;
        stack.removing = false;
        if !request.config_files.is_empty() {
            stack.config_files.clone_from(&request.config_files);
        }
        let mut replaced = Vec::new();
        for (key, spec) in selected(request) {
            let is_new = self.service(&key).is_none();
            if is_new {
                self.add_service(&key, spec, request.no_start, options)?;
            }
            let (at, has_tasks) = (self.at, self.tasks_of(&key).next().is_some());
            self.change_service(&key, |service| {
                let old = service.clone();
                apply_spec(service, &key.service, spec, request, is_new);
                let is_replaced = has_tasks && needs_new_tasks(&old, service);
                service.volume_renewals += u64::from(is_replaced && request.renew_volumes);
                service.update = next_update(&old, service, is_replaced, at).filter(|_| has_tasks);
                replaced.extend(is_replaced.then(|| key.clone()));
            })?;
            if !request.no_start {
                self.start(&key)?;
            }
        }
        self.restart_dependents(&replaced, options);
        let knows_all = !request.declared_services.is_empty()
            || !request.partial && request.services.is_empty();
        for key in self.keys_in(name).iter().filter(|_| knows_all) {
            let is_declared = request.spec.services.contains_key(&key.service)
                || request.declared_services.contains(&key.service);
            if !is_declared && self.service(key)?.spec.one_off.is_none() {
                self.change_service(key, |service| {
                    service.orphan = true;
                    if request.remove_orphans && !service.removing {
                        (service.removing, service.stop_options) = (true, options.clone());
                    }
                })?;
            }
        }
        self.declare_resources(request)
    }

    /// Declares the networks and volumes of a request, and those of the services that stay beside it.
    fn declare_resources(&mut self, request: &ApplyStack) -> Option<()> {
        let (name, new) = (&request.spec.name, &request.spec);
        let stack = self.objects.stacks.get_mut(name)?;
        let specs = staying_specs(stack);
        stack.networks.retain(|_, old| {
            specs
                .iter()
                .any(|spec| spec.networks.contains_key(&old.name))
                && new.networks.values().all(|new| new.name != old.name)
        });
        stack.volumes.retain(|_, old| {
            specs
                .iter()
                .flat_map(|spec| spec.volumes.values())
                .any(|used| *used == old.name)
                && new.volumes.values().all(|new| new.name != old.name)
        });
        stack.networks = new
            .networks
            .clone()
            .into_iter()
            .chain(stack.networks.clone())
            .collect();
        stack.volumes = new
            .volumes
            .clone()
            .into_iter()
            .chain(stack.volumes.clone())
            .collect();
        for spec in stack.volumes.values().filter(|spec| !spec.compose.external) {
            let old = self.objects.volumes.get(&spec.name);
            let volume: Volume = from_value(json!({
                "spec": spec, "stack": name, "node": old.and_then(|old| old.node), "version": 0,
                "removing": old.is_some_and(|old| old.removing && old.node.is_some()),
                "created_at": old.map_or(self.at, |old| old.created_at),
            }))
            .ok()?;
            self.objects.volumes.insert(spec.name.clone(), volume);
        }
        self.mark_networks(name)
    }

    pub(super) fn volumes_to_remove(
        &self,
        stack: &StackName,
        any: bool,
        only: Option<&BTreeSet<VolumeName>>,
    ) -> Vec<VolumeName> {
        let own = self
            .objects
            .volumes
            .iter()
            .filter(|(_, volume)| any && volume.stack == *stack && !volume.removing);
        own.map(|(name, _)| name.clone())
            .filter(|name| only.is_none_or(|only| only.contains(name)))
            .collect()
    }

    pub(super) fn remove_stack(
        &mut self,
        name: &StackName,
        volumes: &[VolumeName],
        options: &StopOptions,
    ) -> Option<()> {
        self.stack_or_new(name)?.removing = true;
        for key in self.keys_in(name) {
            self.change_service(&key, |service| {
                (service.removing, service.stop_options) = (true, options.clone())
            })?;
        }
        for network in self.objects.networks.values_mut() {
            network.removing |= network.stack == *name;
        }
        for volume in volumes {
            self.objects.volumes.get_mut(volume)?.removing = true;
        }
        Some(())
    }

    pub(super) fn create_one_off(
        &mut self,
        key: &ServiceKey,
        spec: ServiceSpec,
        held: bool,
    ) -> Option<()> {
        self.add_service(key, &spec, held, &StopOptions::default())?;
        self.change_service(key, |service| service.replicas = 1)
    }

    pub(super) fn set_run(&mut self, keys: &[ServiceKey], action: &RunAction) -> Option<()> {
        for key in BTreeSet::from_iter(keys) {
            let will_run =
                |task: &Task| task.desired == DesiredState::Run && task.final_exit().is_none();
            let is_alive = self
                .tasks_of(key)
                .any(|task| task.is_alive() || will_run(task));
            self.change_service(key, |service| {
                forget_rollback(service);
                let has_containers = service.run != RunState::Absent;
                match action.clone() {
                    RunAction::Stop(options) if service.removing => service.stop_options = options,
                    RunAction::Stop(options) if has_containers => {
                        service.run = RunState::Stopped(options)
                    }
                    RunAction::Remove(options) if service.spec.one_off.is_some() => {
                        (service.removing, service.stop_options) = (true, options)
                    }
                    RunAction::Remove(options) if has_containers && !is_alive => {
                        (service.run, service.stop_options) = (RunState::Absent, options)
                    }
                    RunAction::Stop(_) | RunAction::Remove(_) => {}
                    _ => service.run = RunState::Started,
                }
            })?;
            match action {
                RunAction::Start => self.start(key)?,
                RunAction::Restart(options) | RunAction::RestartNoDeps(options) => {
                    self.restart(key, options, None)
                }
                _ => {}
            }
        }
        if let RunAction::Restart(options) = action {
            self.restart_dependents(keys, options);
        }
        Some(())
    }

    pub(super) fn scale(&mut self, replicas: &BTreeMap<ServiceKey, u32>) -> Option<()> {
        replicas.iter().try_for_each(|(key, replicas)| {
            self.change_service(key, |service| {
                forget_rollback(service);
                (service.replicas, service.run) = (*replicas, RunState::Started);
            })?;
            self.start(key)
        })
    }

    fn start(&mut self, key: &ServiceKey) -> Option<()> {
        let service = self.service(key)?.clone();
        for task in self
            .wanted_tasks(key)
            .filter(|task| service.is_current(task))
        {
            if matches!(task.desired, DesiredState::Stop(_))
                || task.problem().is_some()
                || task.final_exit().is_some()
            {
                (task.generation, task.gate) = (task.generation + 1, Gate::Held);
            }
        }
        Some(())
    }

    fn restart(&mut self, key: &ServiceKey, options: &StopOptions, gate: Option<&Gate>) {
        for task in self.wanted_tasks(key) {
            (task.generation, task.restart_options) = (task.generation + 1, options.clone());
            task.gate = gate.unwrap_or(&task.gate).clone();
        }
    }

    /// Restarts the services that depend on these with `restart: true`, also indirectly.
    fn restart_dependents(&mut self, changed: &[ServiceKey], options: &StopOptions) {
        let (mut seen, mut next) = (BTreeSet::from_iter(changed.to_vec()), changed.to_vec());
        while let Some(dependency) = next.pop() {
            for key in self.keys_in(&dependency.stack) {
                let service = self
                    .service(&key)
                    .filter(|service| !service.removing && service.run == RunState::Started);
                let link = service
                    .and_then(|service| service.spec.compose.depends_on.get(&dependency.service));
                if link.is_some_and(|link| link.restart) && seen.insert(key.clone()) {
                    self.restart(&key, options, Some(&Gate::Held));
                    next.push(key);
                }
            }
        }
    }

    fn wanted_tasks(&mut self, key: &ServiceKey) -> impl Iterator<Item = &mut Task> {
        self.objects
            .tasks
            .values_mut()
            .filter(move |task| task.service == *key && task.is_wanted())
    }

    fn stack_or_new(&mut self, name: &StackName) -> Option<&mut Stack> {
        let new = json!({"services": {}, "networks": {}, "volumes": {}, "removing": false, "version": 0, "created_at": self.at});
        Some(
            self.objects
                .stacks
                .entry(name.clone())
                .or_insert(from_value(new).ok()?),
        )
    }

    fn add_service(
        &mut self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        is_stopped: bool,
        options: &StopOptions,
    ) -> Option<()> {
        let run = if is_stopped {
            RunState::Stopped(options.clone())
        } else {
            RunState::Started
        };
        let service = json!({
            "spec": spec, "replicas": spec.replicas(), "run": run, "force_update": 0, "slots": {}, "vips": {}, "host_ports": {},
            "removing": false, "stop_options": options, "orphan": false, "changed_at": self.at, "version": 0,
        });
        self.objects
            .stacks
            .get_mut(&key.stack)?
            .services
            .insert(key.service.clone(), from_value(service).ok()?);
        Some(())
    }
}

/// Returns the services that a request applies.
pub(super) fn selected(
    request: &ApplyStack,
) -> impl Iterator<Item = (ServiceKey, &Arc<ServiceSpec>)> {
    let services = request.spec.services.iter();
    let services =
        services.filter(|(name, _)| request.services.is_empty() || request.services.contains(name));
    services.map(|(name, spec)| (ServiceKey::new(&request.spec.name, name), spec))
}

/// Returns the specs of the services that are not being removed, with those that an update can return to.
pub(super) fn staying_specs(stack: &Stack) -> Vec<Arc<ServiceSpec>> {
    stack
        .services
        .values()
        .filter(|service| !service.removing)
        .flat_map(Service::specs)
        .cloned()
        .collect()
}

/// Replaces the spec of a service. Ports and virtual addresses stay if their declaration does.
pub(super) fn set_spec(service: &mut Service, spec: Arc<ServiceSpec>) {
    let (old, new) = (&service.spec.compose.ports, &spec.compose.ports);
    service.host_ports.retain(|key, _| {
        let entry = key
            .split('/')
            .next()
            .and_then(|entry| entry.parse::<usize>().ok());
        entry.is_some_and(|entry| entry < new.len() && old.get(entry) == new.get(entry))
    });
    service.vips.retain(|network, _| {
        spec.declares_virtual_address() && spec.networks.contains_key(network)
    });
    service.spec = spec;
}

fn apply_spec(
    service: &mut Service,
    name: &str,
    spec: &Arc<ServiceSpec>,
    request: &ApplyStack,
    is_new: bool,
) {
    let old = service.clone();
    if !is_new && (!request.no_recreate || old.removing) {
        set_spec(service, spec.clone());
        service.replicas = spec.replicas();
        if request.force_recreate.contains(name) {
            service.force_update += 1;
            service.newer_image = request.newer_images.contains(name);
        }
        if needs_new_tasks(&old, service) {
            service.stop_options = request.stop_options.clone();
        }
    }
    service.replicas = request.scale.get(name).copied().unwrap_or(service.replicas);
    (service.removing, service.orphan) = (false, false);
    if !request.no_start {
        service.run = RunState::Started;
    } else if old.run == RunState::Absent || old.removing {
        service.run = RunState::Stopped(request.stop_options.clone());
    }
}

fn needs_new_tasks(old: &Service, new: &Service) -> bool {
    old.spec.hash != new.spec.hash || old.force_update != new.force_update
}

fn next_update(old: &Service, new: &Service, is_replaced: bool, at: Timestamp) -> Option<Update> {
    let begin = |previous: &Arc<ServiceSpec>| Update {
        started_at: at,
        state: UpdateState::Running,
        previous_spec: previous.clone(),
        failed: BTreeMap::new(),
    };
    let update = match old.update.as_ref().map(|update| (update, &update.state)) {
        _ if old.removing || new.run != RunState::Started => return None,
        Some((update, UpdateState::RollingBack(_))) if !is_replaced => return Some(update.clone()),
        Some((update, UpdateState::Running)) if !is_replaced => update.clone(),
        Some((update, UpdateState::Running | UpdateState::Paused(_))) => {
            begin(&update.previous_spec)
        }
        _ if is_replaced => begin(&old.spec),
        _ => return None,
    };
    new.spec.update_config().map(|_| update)
}

fn forget_rollback(service: &mut Service) {
    service
        .update
        .take_if(|update| matches!(update.state, UpdateState::RolledBack(_)));
}
