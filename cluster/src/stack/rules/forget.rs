//! Deletes removed objects from the state. Only then do their addresses and ports become free.

use std::collections::BTreeSet;

use crate::apply::{Step, conflict};
use crate::{
    DesiredState, Forgotten, NetworkName, NodeId, Phase, Refusal, ServiceKey, StackName, State,
    TaskId, Volume, VolumeName,
};

impl Step<'_> {
    pub(crate) fn forget(&mut self, what: Forgotten) -> Result<(), Refusal> {
        match what {
            Forgotten::Task(id) => self.forget_task(id),
            Forgotten::Slot(key, slot) => self.forget_slot(&key, slot),
            Forgotten::Service(key) => self.forget_service(&key),
            Forgotten::Network(name) => self.forget_network(&name),
            Forgotten::Volume(name) => self.forget_volume(&name),
            Forgotten::Stack(name) => self.forget_stack(&name),
        }
    }

    fn forget_task(&mut self, id: TaskId) -> Result<(), Refusal> {
        let Some(task) = self.state.tasks.get(&id) else {
            return Err(not_found(format!("task {id}")));
        };
        let is_lost =
            matches!(task.desired, DesiredState::Remove(_)) && !self.state.is_up(task.node);
        if task.status.phase != Phase::Removed && !is_lost {
            return Err(conflict(format!("task {id} has not been removed yet")));
        }
        self.end_former(id, false);
        let Some(task) = self.state.tasks.remove(&id) else {
            return Ok(());
        };
        self.state.facts.remove(&id);
        self.record_move_of(&task);
        let service = self.state.service(&task.service);
        let is_slot_wanted = service.is_some_and(|service| service.wants_slot(task.slot));
        if is_lost
            && is_slot_wanted
            && !task.spec.is_global()
            && let Some(node) = self.state.nodes.get_mut(&task.node)
        {
            node.member.moved_tasks += 1;
        }
        self.state.lookup.remove_task(&task, is_slot_wanted);
        self.state.lookup.recount_slot(&task, &self.state.tasks);
        if self.state.lookup.specs.id_of(&task).is_none() {
            self.events.insert(crate::Event::SpecGone);
        }
        self.drop_former_addresses(&task.service, task.slot);
        self.release_anonymous(&task);
        self.end_container(&task.service);
        self.end_connections(&task.service, id);
        self.state
            .touched
            .networks
            .extend(task.endpoints.iter().map(|e| e.network.clone()));
        self.state.touched.capacity_freed = true;
        self.touch_task(id, &task.service, task.node);
        Ok(())
    }

    /// Drops a slot's addresses in networks that neither the service nor a task of the slot uses any longer.
    pub(crate) fn drop_former_addresses(&mut self, key: &ServiceKey, slot: u32) {
        let endpoints = self
            .state
            .tasks_in_slot(key, slot)
            .flat_map(|task| &task.endpoints);
        let used: BTreeSet<_> = endpoints.map(|endpoint| endpoint.network.clone()).collect();
        let stack = self.state.stacks.get_mut(&key.stack);
        let Some(service) = stack.and_then(|stack| stack.services.get_mut(&key.service)) else {
            return;
        };
        if let Some(slot) = service.slots.get_mut(&slot) {
            slot.addresses.retain(|network, addresses| {
                let stays = service.spec.networks.contains_key(network) || used.contains(network);
                if !stays {
                    self.state
                        .lookup
                        .remove_addresses(network, addresses.each());
                }
                stays
            });
        }
    }

    fn forget_slot(&mut self, key: &ServiceKey, slot: u32) -> Result<(), Refusal> {
        if self.state.tasks_in_slot(key, slot).next().is_some() {
            return Err(conflict(format!("{key}.{slot} still has a task")));
        }
        let stack = self.state.stacks.get_mut(&key.stack);
        let Some(service) = stack.and_then(|stack| stack.services.get_mut(&key.service)) else {
            return Err(not_found(format!("service {key}")));
        };
        if service.wants_slot(slot) {
            return Err(conflict(format!("{key}.{slot} is still needed")));
        }
        if let Some(old) = service.slots.remove(&slot) {
            for (network, addresses) in &old.addresses {
                self.state
                    .lookup
                    .remove_addresses(network, addresses.each());
            }
            let suffix = format!("/{slot}");
            service.host_ports.retain(|key, _| !key.ends_with(&suffix));
            self.state.touched.capacity_freed = true;
            self.touch_allocations(key);
        }
        Ok(())
    }

    fn forget_service(&mut self, key: &ServiceKey) -> Result<(), Refusal> {
        if self.state.tasks_of(key).next().is_some() {
            return Err(conflict(format!("service {key} still has a task")));
        }
        let Some(stack) = self.state.stacks.get_mut(&key.stack) else {
            return Err(not_found(format!("stack {}", key.stack)));
        };
        match stack.services.get(&key.service) {
            None => return Err(not_found(format!("service {key}"))),
            Some(service) if !service.removing => {
                return Err(conflict(format!("service {key} is not being removed")));
            }
            Some(_) => {}
        }
        self.touch_related(key);
        if let Some(service) = self
            .state
            .stacks
            .get_mut(&key.stack)
            .and_then(|s| s.services.remove(&key.service))
        {
            self.state.lookup.remove_service(key, &service);
            self.state
                .touched
                .networks
                .extend(service.networks().cloned());
            self.touch_nodes_in(service.networks());
            self.remove_volumes_of(&service.spec);
        }
        self.state.touched.capacity_freed = true;
        self.touch_service(key);
        Ok(())
    }

    fn forget_network(&mut self, name: &NetworkName) -> Result<(), Refusal> {
        let Some(network) = self.state.networks.get(name) else {
            return Err(not_found(format!("network `{name}`")));
        };
        if !network.removing || !self.state.is_unused(name) {
            return Err(conflict(format!("network `{name}` is in use")));
        }
        let (stack, nodes) = (network.stack.clone(), network.nodes.clone());
        self.state.networks.remove(name);
        self.state.touched.stacks.insert(stack);
        self.state.touched.nodes.extend(nodes);
        self.state.touched.capacity_freed = true;
        self.touch_network(name);
        Ok(())
    }

    fn forget_volume(&mut self, name: &VolumeName) -> Result<(), Refusal> {
        let Some(volume) = self.state.volumes.get(name) else {
            return Err(not_found(format!("volume `{name}`")));
        };
        if !volume.removing || self.state.has_data(volume) {
            return Err(conflict(format!("volume `{name}` still has data")));
        }
        let stack = volume.stack.clone();
        self.touch_volume(name);
        self.state.volumes.remove(name);
        self.state
            .mark_volume(name, |marks| *marks = Default::default());
        let whole = crate::Place::Volume(name.clone());
        self.forget_homes(|_, home| whole.contains(&home.place));
        // A slot may have waited for the name, which comes from a template.
        self.state.touched.capacity_freed = true;
        self.state.touched.stacks.insert(stack);
        self.touch_volume(name);
        Ok(())
    }

    fn forget_stack(&mut self, name: &StackName) -> Result<(), Refusal> {
        let Some(stack) = self.state.stacks.get(name) else {
            return Err(not_found(format!("stack `{name}`")));
        };
        if !stack.removing || !stack.services.is_empty() {
            return Err(conflict(format!("stack `{name}` is in use")));
        }
        self.state.stacks.remove(name);
        self.touch_stack(name);
        Ok(())
    }
}

impl State {
    /// Returns whether a node is ready or suspect, so that its last reports still count.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|node| !node.state.is_down())
    }

    /// Returns whether a node of the cluster has the data of a volume. A node that left keeps its data.
    #[must_use]
    pub fn has_data(&self, volume: &Volume) -> bool {
        volume.nodes().any(|node| self.nodes.contains_key(&node))
    }

    /// Returns whether no service uses a network and no reachable node still has a bridge for it.
    #[must_use]
    pub fn is_unused(&self, name: &NetworkName) -> bool {
        let Some(network) = self.networks.get(name) else {
            return true;
        };
        self.tasks_in(name).next().is_none()
            && !self
                .services_in(name)
                .any(|key| self.service(key).is_some_and(|service| !service.removing))
            && !network.nodes.iter().any(|node| self.is_up(*node))
    }
}

fn not_found(object: String) -> Refusal {
    Refusal::NotFound { object }
}
