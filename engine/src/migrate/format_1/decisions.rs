//! The effects that decisions of the scheduler had in format 1.
//!
//! Decisions came first in their entry, so they met the state that they were based on. Only an earlier decision of the same
//! round could make one stale.

use cluster::{
    ChangeKind, DesiredState, Endpoint, Forgotten, Gate, Network, NodeId, RunState, Service,
    ServiceKey, Task, TaskId, TaskStatus, UpdateState, UpdateStep, Version,
};
use serde_json::json;

use super::from_value;
use super::replay::Replay;
use super::requests::{set_spec, staying_specs};

impl Replay {
    pub(super) fn decide(&mut self, decision: ChangeKind) -> Option<()> {
        match decision {
            ChangeKind::Allocate {
                service, version, ..
            }
            | ChangeKind::CreateTask {
                service, version, ..
            }
            | ChangeKind::Update {
                service, version, ..
            } if self.replaced.contains(&(service.to_string(), version)) => {}
            ChangeKind::PutNetwork(network) => self.put_network(*network),
            ChangeKind::Allocate {
                service,
                addresses,
                vips,
                host_ports,
                ..
            } => {
                let service = self.service_mut(&service)?;
                for (slot, addresses) in addresses {
                    service
                        .slots
                        .entry(slot)
                        .or_default()
                        .addresses
                        .extend(addresses);
                }
                service.vips.extend(vips);
                service.host_ports.extend(host_ports);
            }
            ChangeKind::CreateTask {
                service,
                slot,
                node,
                gate,
                ..
            } => self.create_task(&service, slot, node, &gate)?,
            ChangeKind::Update {
                service,
                version,
                step,
            } => {
                self.replaced.insert((service.to_string(), version));
                self.step_update(&service, step)?;
            }
            ChangeKind::OpenGate { task, version } => {
                self.change_task(task, version, |task| task.gate = Gate::Open)?
            }
            ChangeKind::SetDesired {
                task,
                version,
                desired,
            } => self.change_task(task, version, |task| {
                task.generation += u64::from(matches!(
                    (&task.desired, &desired),
                    (DesiredState::Stop(_), DesiredState::Run)
                ));
                task.desired = desired;
            })?,
            ChangeKind::Forget(object) => self.forget(object)?,
            _ => return None,
        }
        Some(())
    }

    fn put_network(&mut self, mut network: Network) {
        let name = network.spec.name.clone();
        network.nodes = self
            .objects
            .networks
            .remove(&name)
            .map(|old| old.nodes)
            .unwrap_or_default();
        network.created_at = self.at;
        for service in self
            .objects
            .stacks
            .values_mut()
            .flat_map(|stack| stack.services.values_mut())
        {
            for slot in service.slots.values_mut() {
                slot.addresses.retain(|other, own| {
                    *other != name || own.each().all(|ip| network.is_usable_address(ip))
                });
            }
            service
                .vips
                .retain(|other, ip| *other != name || network.is_usable_address(*ip));
        }
        self.objects.networks.insert(name, network);
    }

    fn create_task(
        &mut self,
        key: &ServiceKey,
        slot: u32,
        node: NodeId,
        gate: &Gate,
    ) -> Option<()> {
        let addresses = self
            .service_mut(key)?
            .slots
            .entry(slot)
            .or_default()
            .addresses
            .clone();
        let Service {
            spec,
            run,
            force_update,
            volume_renewals,
            ..
        } = self.service(key)?.clone();
        let mut endpoints = Vec::new();
        for (name, _) in spec.networks_in_order() {
            let own = addresses.get(name)?;
            endpoints.push(Endpoint {
                network: name.clone(),
                v4: own.v4,
                v6: own.v6,
            });
            self.objects.networks.get_mut(name)?.nodes.insert(node);
        }
        for name in spec.volumes.values() {
            self.objects.volumes.get_mut(name)?.node = Some(node);
        }
        let desired = match run {
            RunState::Stopped(options) => DesiredState::Stop(options),
            _ => DesiredState::Run,
        };
        let (id, status) = (
            TaskId::numbered(0, self.task_count),
            TaskStatus {
                at: self.at,
                ..TaskStatus::default()
            },
        );
        let task = json!({
            "id": id, "service": key, "slot": slot, "spec": spec, "node": node, "endpoints": endpoints, "desired": desired,
            "gate": gate, "generation": 1, "restart_options": {}, "status": status, "force_update": force_update,
            "volume_renewals": volume_renewals, "created_at": self.at, "version": 0,
        });
        self.objects.tasks.insert(id, from_value(task).ok()?);
        self.task_count += 1;
        Some(())
    }

    fn change_task(
        &mut self,
        id: TaskId,
        version: Version,
        change: impl FnOnce(&mut Task),
    ) -> Option<()> {
        if self.replaced.insert((id.to_string(), version)) {
            change(self.objects.tasks.get_mut(&id)?);
        }
        Some(())
    }

    fn step_update(&mut self, key: &ServiceKey, step: UpdateStep) -> Option<()> {
        let mut service = self.service(key)?.clone();
        let update = service.update.as_mut()?;
        match (step, update.state.clone()) {
            (UpdateStep::Fail { slot, reason }, _) => _ = update.failed.insert(slot, reason),
            (UpdateStep::Pause(reason), _) => update.state = UpdateState::Paused(reason),
            (UpdateStep::RollBack(reason), _) => {
                (update.state, update.started_at) = (UpdateState::RollingBack(reason), self.at);
                update.failed.clear();
                let previous = std::mem::replace(&mut update.previous_spec, service.spec.clone());
                set_spec(&mut service, previous);
            }
            (UpdateStep::Finish, UpdateState::RollingBack(reason)) => {
                update.state = UpdateState::RolledBack(reason)
            }
            (UpdateStep::Finish, _) => service.update = None,
            // No release with this format had such a step.
            (UpdateStep::Withdraw, _) => {}
        }
        let is_done = service.update.is_none();
        self.change_service(key, |old| *old = service)?;
        if is_done {
            let stack = self.objects.stacks.get_mut(&key.stack)?;
            let specs = staying_specs(stack);
            stack.networks.retain(|_, network| {
                specs
                    .iter()
                    .any(|spec| spec.networks.contains_key(&network.name))
            });
            self.mark_networks(&key.stack)?;
        }
        Some(())
    }

    fn forget(&mut self, object: Forgotten) -> Option<()> {
        match object {
            Forgotten::Task(id) => {
                let task = self.objects.tasks.remove(&id)?;
                self.change_service(&task.service, |_| {})?;
            }
            Forgotten::Slot(key, slot) => {
                let service = self.service_mut(&key)?;
                service.slots.remove(&slot);
                service
                    .host_ports
                    .retain(|key, _| cluster::view::host_port_slot(key) != slot);
            }
            Forgotten::Service(key) => {
                _ = self
                    .objects
                    .stacks
                    .get_mut(&key.stack)?
                    .services
                    .remove(&key.service)
            }
            Forgotten::Network(name) => _ = self.objects.networks.remove(&name),
            Forgotten::Volume(name) => _ = self.objects.volumes.remove(&name),
            Forgotten::Stack(name) => _ = self.objects.stacks.remove(&name),
        }
        Some(())
    }
}
