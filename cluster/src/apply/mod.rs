//! The only function that changes the state.
//!
//! It never panics, and a refused change leaves the state as it was: each handler first checks everything, then
//! changes the state.

mod touch;

use std::collections::BTreeSet;

use crate::jobs::rules::containers::has_other_code;
use crate::task::rules::create::NewTask;
pub(crate) use crate::task::rules::decision::service_mut;
use crate::{
    Change, ChangeKind, Event, NetworkName, Refusal, Service, ServiceKey, State, Task, TaskId,
    Timestamp, Version,
};

impl State {
    /// Applies a change completely or not at all. Returns no events if the change has no effect.
    ///
    /// # Errors
    /// The change is stale, names an object that does not exist, or conflicts with existing objects.
    pub fn apply(&mut self, change: Change) -> Result<Vec<Event>, Refusal> {
        self.apply_with(change, |step, kind| step.apply_protected(kind))
    }

    /// Runs a rule as one step with a version of its own.
    pub(crate) fn apply_with(
        &mut self,
        change: Change,
        rule: impl FnOnce(&mut Step<'_>, ChangeKind) -> Result<(), Refusal>,
    ) -> Result<Vec<Event>, Refusal> {
        // Only this place opens the wrapper. No rule sees it, so none can depend on the manager that received a request.
        let (request, kind) = match change.kind {
            ChangeKind::Once(id, _) if self.has_applied(id) => return Ok(Vec::new()),
            ChangeKind::Once(id, kind) => (Some(id), *kind),
            kind => (None, kind),
        };
        let service = decided_service(self, &kind);
        let mut step = Step::new(self, change.at);
        if let Err(refusal) = rule(&mut step, kind) {
            // The scheduler's decision was based on old data, so it must check the service again.
            self.touched.services.extend(service);
            return Err(refusal);
        }
        step.update_system_stacks();
        request.inspect(|id| step.remember_request(*id));
        step.update_deadlines();
        Ok(step.finish())
    }
}

/// Returns the service that a decision of the scheduler is about.
fn decided_service(state: &State, kind: &ChangeKind) -> Option<ServiceKey> {
    match kind {
        ChangeKind::Allocate { service, .. }
        | ChangeKind::CreateTask { service, .. }
        | ChangeKind::AssignSlots { service, .. }
        | ChangeKind::Update { service, .. } => Some(service.clone()),
        ChangeKind::OpenGate { task, .. }
        | ChangeKind::SetOutdated { task, .. }
        | ChangeKind::RestartElsewhere { task, .. }
        | ChangeKind::SetDesired { task, .. } => {
            state.tasks.get(task).map(|task| task.service.clone())
        }
        _ => None,
    }
}

/// A change while it is being applied.
pub(crate) struct Step<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) at: Timestamp,
    /// The new version of all objects that the change touches.
    pub(crate) version: Version,
    pub(crate) events: BTreeSet<Event>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(state: &'a mut State, at: Timestamp) -> Self {
        Self {
            version: Version(state.index.0.saturating_add(1)),
            state,
            at,
            events: BTreeSet::new(),
        }
    }

    /// Gives the state the version of this step, unless nothing has changed.
    pub(crate) fn finish(self) -> Vec<Event> {
        if !self.events.is_empty() {
            (self.state.index, self.state.changed_at) = (self.version, self.at);
        }
        self.events.into_iter().collect()
    }
}

impl Step<'_> {
    pub(crate) fn apply_kind(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        match self.state.earlier_data_rules {
            Some(earlier) => (earlier.check)(self.state, &kind)?,
            None => self.state.check_data(&kind)?,
        }
        self.state.check_rollbacks(&kind)?;
        match kind {
            ChangeKind::ApplyStack(request) => self.apply_request(*request),
            ChangeKind::RemoveStack {
                stack,
                volumes,
                only,
                stop_options,
            } => self.remove_stack(&stack, volumes, only.as_ref(), &stop_options),
            ChangeKind::CreateOneOff {
                service,
                spec,
                held,
            } => {
                self.create_one_off(service.clone(), *spec, held)?;
                self.set_consent(&service, Some(crate::Consent::Up));
                Ok(())
            }
            ChangeKind::ReleaseOneOff { service } => {
                self.release_one_off(&service);
                Ok(())
            }
            ChangeKind::SetRun { services, action } => {
                self.set_run(&services, &action)?;
                for key in &services {
                    self.consent_to_run(key, &action);
                }
                Ok(())
            }
            ChangeKind::SetReplicaRun { replicas, action } => {
                self.set_replica_run(&replicas, &action)?;
                for (key, _) in &replicas {
                    self.consent_to_run(key, &action);
                }
                Ok(())
            }
            ChangeKind::Scale { replicas } => self.scale(&replicas),
            ChangeKind::Autoscale { service, from, to } => self.autoscale(&service, from, to),
            ChangeKind::SetResource(action) => self.set_resource(action),
            ChangeKind::RollBack { stack, step } => self.step_rollback(&stack, step),
            ChangeKind::Access(action) => self.change_access(*action),
            ChangeKind::Membership(action) => self.change_membership(action),
            ChangeKind::Managers(action) => self.change_managers(action),
            ChangeKind::PutNode { node, description } => self.put_node(node, description),
            ChangeKind::PutStore(node, store) => self.put_store(node, store),
            ChangeKind::NodeDown { node, version } => self.node_down(node, version),
            ChangeKind::Report {
                node,
                statuses,
                ended,
            } => self.report(node, statuses, &ended),
            ChangeKind::RecordNotifications(changes) => {
                self.record_notifications(changes);
                Ok(())
            }
            decision => self.apply_decision(decision),
        }
    }

    /// Applies a decision of the scheduler or of the engine.
    fn apply_decision(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        match kind {
            ChangeKind::PutNetwork(network) => self.put_network(*network),
            ChangeKind::GrowNetwork(name, subnet) => self.grow_network(&name, subnet),
            ChangeKind::Allocate {
                service,
                version,
                addresses,
                vips,
                host_ports,
            } => self.allocate(&service, version, addresses, vips, host_ports),
            ChangeKind::CreateTask {
                service,
                version,
                slot,
                node,
                gate,
                beside,
                replaces,
            } => {
                let task = NewTask {
                    slot,
                    node,
                    gate,
                    beside,
                    replaces,
                };
                self.create_task(&service, version, task)
            }
            ChangeKind::AssignSlots {
                service,
                version,
                nodes,
                skipped,
            } => self.assign_slots(&service, version, &nodes, skipped),
            ChangeKind::Update {
                service,
                version,
                step,
            } => self.step_update(&service, version, step),
            ChangeKind::SetSource { name, action } => self.change_source(name, *action),
            ChangeKind::FailRollout {
                stack,
                revision,
                step,
            } => self.step_rollout(&stack, revision, step),
            ChangeKind::FinishRollout { stack, revision } => self.finish_rollout(&stack, revision),
            ChangeKind::Supervise {
                stack,
                revision,
                step,
            } => self.supervise(&stack, revision, step),
            ChangeKind::OpenGate { task, version } => self.open_gate(task, version),
            ChangeKind::SetOutdated {
                task,
                version,
                outdated,
            } => self.set_outdated(task, version, outdated),
            ChangeKind::SetDesired {
                task,
                version,
                desired,
            } => self.set_desired(task, version, desired),
            ChangeKind::RestartElsewhere { task, version } => self.restart_elsewhere(task, version),
            ChangeKind::Forget(what) => self.forget(what),
            ChangeKind::RaiseVersion(version) => self.raise_version(version),
            // The caller handles requests and reports.
            _ => Err(conflict("the change is not a decision".to_owned())),
        }
    }

    /// Adds or replaces a service.
    pub(crate) fn store_service(&mut self, key: &ServiceKey, mut service: Service) {
        service.version = self.version;
        service.changed_at = self.at;
        // Releases the host ports of slots that no longer exist. Other services may use them now.
        let slots = if service.removing {
            0
        } else {
            service.replicas
        };
        let former = service.former.as_mut();
        let former = former.map(|former| &mut former.host_ports);
        for host_ports in former.into_iter().chain([&mut service.host_ports]) {
            host_ports.retain(|key, _| slots > 0 && crate::view::host_port_slot(key) <= slots);
        }
        let Some(stack) = self.state.stacks.get_mut(&key.stack) else {
            return;
        };
        let mut networks: Vec<NetworkName> = service.networks().cloned().collect();
        let old = stack.services.get(&key.service);
        let has_new_code = old.is_some_and(|old| has_other_code(old, &service));
        if let Some(old) = old {
            self.state.lookup.remove_service(key, old);
            networks.extend(old.networks().cloned());
        }
        self.state.lookup.add_service(key, &service);
        let slots: Vec<u32> = service.slots.keys().copied().collect();
        stack.services.insert(key.service.clone(), service);
        self.touch_nodes_in(networks.iter());
        for slot in slots {
            self.drop_former_addresses(key, slot);
        }
        self.state.touched.capacity_freed = true;
        self.touch_service(key);
        if has_new_code {
            self.skip_waiting_runs(key);
        }
    }

    /// Begins the removal of a service, unless it has begun already.
    pub(crate) fn begin_removal(&mut self, key: &ServiceKey) {
        let service = self.state.service(key).filter(|service| !service.removing);
        if let Some(mut service) = service.cloned() {
            service.removing = true;
            self.store_service(key, service);
        }
    }

    /// Applies `change` to each task of a service. `change` returns whether it changed the task.
    pub(crate) fn change_tasks(
        &mut self,
        key: &ServiceKey,
        change: impl Fn(&mut Task) -> bool,
    ) -> bool {
        let ids: Vec<TaskId> = self.state.lookup.tasks_of_service(key).copied().collect();
        let mut changed = false;
        for id in ids {
            let must_skip_steps = self.state.has_outdated_steps(id);
            if let Some(task) = self
                .state
                .tasks
                .get_mut(&id)
                .filter(|task| task.is_wanted())
                && change(task)
            {
                task.version = self.version;
                if must_skip_steps {
                    task.drop_completed_steps();
                }
                let node = task.node;
                self.touch_task(id, key, node);
                changed = true;
            }
        }
        changed
    }
}

/// Refuses a decision that is based on an old version of an object.
pub(crate) fn check_version(
    object: impl Fn() -> String,
    expected: Version,
    found: Version,
) -> Result<(), Refusal> {
    if expected == found {
        Ok(())
    } else {
        Err(Refusal::Stale {
            object: object(),
            expected,
            found,
        })
    }
}

pub(crate) fn conflict(message: String) -> Refusal {
    Refusal::Conflict {
        message,
        hint: None,
    }
}

pub(crate) fn conflict_with_hint(message: String, hint: &str) -> Refusal {
    Refusal::Conflict {
        message,
        hint: Some(hint.to_owned()),
    }
}

#[cfg(test)]
pub(crate) mod fixtures;
