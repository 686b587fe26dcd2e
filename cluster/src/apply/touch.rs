//! Records what a change has touched: for the lookup tables, the scheduler, agents and watchers.

use crate::apply::Step;
use crate::{Event, NetworkName, NodeId, ServiceKey, ServiceSpec, StackName, TaskId, VolumeName};

impl Step<'_> {
    /// Records that a service changed. The scheduler checks it, its dependents and its dependencies.
    pub(crate) fn touch_service(&mut self, key: &ServiceKey) {
        let stack = self.state.stacks.get(&key.stack);
        let service = stack.and_then(|stack| stack.services.get(&key.service));
        self.state.lookup.update_service(key, service);
        self.touch_routes_of(key);
        if !key.stack.is_standalone() {
            self.sync_jobs(key);
            self.release_from_rollback(key);
        }
        self.touch_allocations(key);
    }

    /// Records that only the addresses or ports of a service changed.
    pub(crate) fn touch_allocations(&mut self, key: &ServiceKey) {
        self.touch_related(key);
        self.state.touched.stacks.insert(key.stack.clone());
        let spec = self.state.service(key).map(|service| service.spec.clone());
        self.touch_users_of_changed_networks(spec.as_deref());
        let service = self.state.service(key);
        self.events.insert(match service {
            Some(_) => Event::Service(key.clone()),
            None => Event::ServiceGone(key.clone()),
        });
    }

    /// Records that a task was created, changed or removed.
    pub(crate) fn touch_task(&mut self, id: TaskId, service: &ServiceKey, node: NodeId) {
        self.refuse_second_server(id);
        self.touch_related(service);
        self.touch_waiters(&service.stack, id);
        self.state.touched.nodes.insert(node);
        let spec = self.state.tasks.get(&id).map(|task| {
            self.state.lookup.update_task(task, &self.state.tasks);
            task.spec.clone()
        });
        self.touch_users_of_changed_networks(spec.as_deref());
        // Its endpoint depends on this task.
        let task = self.state.tasks.get(&id);
        let rival = task.and_then(|task| self.state.rival_of(task));
        self.events
            .extend(rival.map(|rival| Event::Task(rival.id, service.clone())));
        self.events.insert(match spec {
            Some(_) => Event::Task(id, service.clone()),
            None => Event::TaskGone(id, service.clone()),
        });
    }

    /// Marks all services in those networks of a service that differ from their declaration. They are recreated once
    /// all containers can leave, so the scheduler checks all of their services.
    fn touch_users_of_changed_networks(&mut self, spec: Option<&ServiceSpec>) {
        let state = &mut *self.state;
        for name in spec.into_iter().flat_map(|spec| spec.networks.keys()) {
            let network = state.networks.get(name);
            if network.is_some_and(|network| !state.matches_declaration(network)) {
                let services = state.lookup.services_of_network(name).cloned();
                state.touched.services.extend(services);
            }
        }
    }

    /// Marks the nodes of those networks that are removed as soon as no service uses them.
    pub(crate) fn touch_nodes_in<'n>(&mut self, networks: impl Iterator<Item = &'n NetworkName>) {
        let networks = networks.filter_map(|name| self.state.networks.get(name));
        for network in networks.filter(|network| network.removing) {
            self.state.touched.nodes.extend(&network.nodes);
        }
    }

    pub(crate) fn touch_related(&mut self, key: &ServiceKey) {
        let state = &mut *self.state;
        let touched = &mut state.touched;
        if !touched.services.contains(key) {
            touched.services.insert(key.clone());
        }
        touched
            .services
            .extend(state.lookup.dependents_of(key).cloned());
        let service = state
            .stacks
            .get(&key.stack)
            .and_then(|stack| stack.services.get(&key.service));
        if let Some(service) = service {
            let dependencies = service.spec.compose.depends_on.keys();
            touched
                .services
                .extend(dependencies.map(|name| ServiceKey::new(&key.stack, name)));
            // A stack's tasks may be waiting for a container that Docker Compose created.
            if let Some(labels) = service.spec.compose_labels() {
                self.touch_services_of(&labels.service.stack);
            } else if service.removing
                && (service.spec.writes_data() || state.is_exclusive(service))
            {
                // Or for a database or an exclusive task that they run under a new name.
                self.touch_services_of(&key.stack);
            }
        }
    }

    pub(crate) fn touch_network(&mut self, name: &NetworkName) {
        if let Some(network) = self.state.networks.get(name) {
            self.state.touched.nodes.extend(&network.nodes);
        }
        self.touch_bridges(name);
    }

    /// Records that a node has got or removed its bridge for a network. That does not concern the other nodes.
    pub(crate) fn touch_bridges(&mut self, name: &NetworkName) {
        self.state.touched.networks.insert(name.clone());
        if let Some(network) = self.state.networks.get(name) {
            self.state.touched.stacks.insert(network.stack.clone());
        }
        self.events.insert(Event::Network(name.clone()));
    }

    pub(crate) fn touch_volume(&mut self, name: &VolumeName) {
        self.prune_volume_ids(name);
        self.state.touched.volumes.insert(name.clone());
        if let Some(volume) = self.state.volumes.get(name) {
            self.state.touched.nodes.extend(volume.node);
            self.state.touched.nodes.extend(&volume.further_nodes);
            self.state.touched.nodes.extend(&volume.tracking.discarded);
            if volume.spec.is_remote() {
                self.state.touched.nodes.extend(self.state.nodes.keys());
            }
            self.state.touched.stacks.insert(volume.stack.clone());
        }
        self.events.insert(Event::Volume(name.clone()));
    }

    /// Makes the scheduler check all services of a stack.
    pub(crate) fn touch_services_of(&mut self, name: &StackName) {
        let services = self
            .state
            .stacks
            .get(name)
            .into_iter()
            .flat_map(|stack| stack.services.keys());
        self.state
            .touched
            .services
            .extend(services.map(|service| ServiceKey::new(name, service)));
    }

    pub(crate) fn touch_stack(&mut self, name: &StackName) {
        self.state.touched.stacks.insert(name.clone());
        self.events.insert(match self.state.stacks.get(name) {
            Some(_) => Event::Stack(name.clone()),
            None => Event::StackGone(name.clone()),
        });
    }

    pub(crate) fn touch_node(&mut self, node: NodeId) {
        self.state.touched.nodes.insert(node);
        self.state.touched.capacity_freed = true;
        self.state.touched.nodes_changed = true;
        let found = self.state.nodes.get(&node);
        self.state.lookup.nodes.update(node, found);
        self.events.insert(Event::Node(node));
    }
}
