//! Applies a log of format 1 with the rules of its release. Today's `State::apply` would accept other requests and create
//! other tasks, and a container without its task would be removed.
//!
//! Versions of objects are not kept: the migrated state starts to count again.

use std::collections::BTreeSet;

use client::failure::{Context, Failure, Outcome};
use cluster::{
    Change, ChangeKind, Import, NodeDescription, NodeId, Phase, RemovedResources, Service,
    ServiceKey, StackName, Task, TaskId, TaskStatus, Timestamp, Version,
};
use serde_json::{Value, json};

use super::from_value;
use super::log::Log;
use super::names;

/// The state during and after the log.
#[derive(Default)]
pub(super) struct Replay {
    pub(super) objects: Import,
    pub(super) machine: NodeDescription,
    pub(super) task_count: u64,
    /// The time of the current change.
    pub(super) at: Timestamp,
    /// The versions of services and tasks that a decision has replaced. Other decisions on them were stale.
    pub(super) replaced: BTreeSet<(String, Version)>,
}

pub(super) fn replay(log: &Log) -> Outcome<Replay> {
    let start = log.snapshot.clone().map(Replay::of).transpose();
    let mut replay = start
        .doing(|| "cannot read the snapshot".to_owned())?
        .unwrap_or_default();
    for (number, mut change) in log.changes.iter().cloned().enumerate() {
        names::change(&mut change);
        let change =
            from_value(change).doing(|| format!("cannot read change {number} of the log"))?;
        let misfit = || {
            Failure::new(format!(
                "change {number} of the log does not fit the state before it"
            ))
        };
        replay.apply(change).ok_or_else(misfit)?;
    }
    Ok(replay)
}

impl Replay {
    pub(super) fn of(mut state: Value) -> serde_json::Result<Self> {
        names::state(&mut state);
        state["histories"] = json!({});
        let node = state["nodes"]
            .as_object()
            .and_then(|nodes| nodes.values().next());
        Ok(Self {
            machine: node
                .map(|node| from_value(node["description"].clone()))
                .transpose()?
                .unwrap_or_default(),
            task_count: from_value(state["tasks_made"].clone())?,
            objects: from_value(state)?,
            ..Self::default()
        })
    }

    /// Returns `None` if the change needs an object that does not exist, although the release had it.
    fn apply(&mut self, Change { at, kind }: Change) -> Option<()> {
        self.at = at;
        match kind {
            _ if !self.accepts(&kind) => {}
            ChangeKind::ApplyStack(request) => self.apply_stack(&request)?,
            ChangeKind::RemoveStack {
                stack,
                volumes,
                only,
                stop_options,
            } => {
                let volumes = self.volumes_to_remove(&stack, volumes, only.as_ref());
                self.remove_stack(&stack, &volumes, &stop_options)?;
            }
            ChangeKind::CreateOneOff {
                service,
                spec,
                held,
            } => self.create_one_off(&service, *spec, held)?,
            ChangeKind::ReleaseOneOff { service } => {
                let has_started = self
                    .tasks_of(&service)
                    .any(|task| task.status.phase >= Phase::Started);
                self.end_one_off(&service, !has_started);
            }
            ChangeKind::SetRun { services, action } => self.set_run(&services, &action)?,
            ChangeKind::Scale { replicas } => self.scale(&replicas)?,
            ChangeKind::PutNode { description, .. } => self.machine = description,
            ChangeKind::NodeDown { .. } => {}
            ChangeKind::Report {
                node,
                statuses,
                ended,
            } => {
                statuses
                    .into_iter()
                    .for_each(|(id, status)| self.report_status(id, status));
                self.report_removed(node, &ended);
            }
            decision => self.decide(decision)?,
        }
        Some(())
    }

    fn report_status(&mut self, id: TaskId, status: TaskStatus) {
        let progress = |status: &TaskStatus| {
            (
                status.phase,
                status.container.as_ref().map_or(0, |c| c.generation),
            )
        };
        let task = self.objects.tasks.get_mut(&id);
        let Some(task) = task
            .filter(|task| progress(&status) >= progress(&task.status) && status != task.status)
        else {
            return;
        };
        task.status = status;
        task.ready_at = task
            .ready_at
            .or(task.is_ready_or_completed().then_some(self.at));
        if task.final_exit().is_some() {
            let key = task.service.clone();
            self.end_one_off(&key, false);
        }
    }

    fn report_removed(&mut self, node: NodeId, removed: &RemovedResources) {
        let Import {
            stacks,
            tasks,
            networks,
            volumes,
            ..
        } = &mut self.objects;
        for (name, network) in networks
            .iter_mut()
            .filter(|(name, _)| removed.networks.contains(name))
        {
            let mut endpoints = tasks
                .values()
                .filter(|task| task.holds_slot())
                .flat_map(|task| &task.endpoints);
            if endpoints.all(|endpoint| endpoint.network != *name) {
                network.nodes.remove(&node);
            }
        }
        for (name, volume) in volumes
            .iter_mut()
            .filter(|(name, _)| removed.volumes.contains(name))
        {
            if volume.removing && volume.node.take().is_some() {
                let owner = stacks.get(&volume.stack).filter(|stack| !stack.removing);
                volume.removing =
                    owner.is_none_or(|stack| stack.volumes.values().all(|spec| spec.name != *name));
            }
        }
    }

    /// Removes a one-off if it has `--rm`, or `always`.
    fn end_one_off(&mut self, key: &ServiceKey, always: bool) {
        self.change_service(key, |service| {
            service.removing |= service
                .spec
                .one_off
                .as_ref()
                .is_some_and(|one_off| always || one_off.auto_remove);
        });
    }

    pub(super) fn service(&self, key: &ServiceKey) -> Option<&Service> {
        self.objects
            .stacks
            .get(&key.stack)?
            .services
            .get(&key.service)
    }

    pub(super) fn service_mut(&mut self, key: &ServiceKey) -> Option<&mut Service> {
        self.objects
            .stacks
            .get_mut(&key.stack)?
            .services
            .get_mut(&key.service)
    }

    pub(super) fn services(&self) -> impl Iterator<Item = (ServiceKey, &Service)> {
        self.objects.stacks.iter().flat_map(|(stack, content)| {
            content
                .services
                .iter()
                .map(move |(name, service)| (ServiceKey::new(stack, name), service))
        })
    }

    pub(super) fn keys_in(&self, stack: &StackName) -> Vec<ServiceKey> {
        self.services()
            .map(|(key, _)| key)
            .filter(|key| key.stack == *stack)
            .collect()
    }

    pub(super) fn tasks_of(&self, key: &ServiceKey) -> impl Iterator<Item = &Task> {
        self.objects
            .tasks
            .values()
            .filter(move |task| task.service == *key)
    }

    /// Changes a service, and releases the ports and addresses that it no longer needs.
    pub(super) fn change_service(
        &mut self,
        key: &ServiceKey,
        change: impl FnOnce(&mut Service),
    ) -> Option<()> {
        let networks = |task: &Task| {
            task.endpoints
                .iter()
                .map(|one| (task.slot, one.network.clone()))
                .collect::<Vec<_>>()
        };
        let used: BTreeSet<_> = self.tasks_of(key).flat_map(networks).collect();
        let (at, service) = (self.at, self.service_mut(key)?);
        let before = service.clone();
        change(service);
        if *service != before {
            service.changed_at = at;
            let slots = if service.removing {
                0
            } else {
                service.replicas
            };
            service
                .host_ports
                .retain(|key, _| slots > 0 && cluster::view::host_port_slot(key) <= slots);
        }
        for (number, slot) in &mut service.slots {
            slot.addresses.retain(|name, _| {
                service.spec.networks.contains_key(name) || used.contains(&(*number, name.clone()))
            });
        }
        Some(())
    }

    /// Marks the networks of a stack for removal unless it declares them.
    pub(super) fn mark_networks(&mut self, name: &StackName) -> Option<()> {
        let stack = self.objects.stacks.get(name)?;
        for network in self
            .objects
            .networks
            .values_mut()
            .filter(|network| network.stack == *name)
        {
            network.removing = stack
                .networks
                .values()
                .all(|spec| spec.name != network.spec.name);
        }
        Some(())
    }
}
