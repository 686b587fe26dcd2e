//! Invariants that hold for every state.

use std::collections::BTreeMap;

use cluster::compose_spec::Condition;
use cluster::view::PublishedPort;
use cluster::{ContainerState, Health, ServiceKey, State};

/// Checks that nothing is allocated twice.
pub(crate) fn check_allocations(state: &State) {
    check_slots(state);
    check_addresses(state);
    check_ports(state);
    check_volumes(state);
    check_subnets(state);
    check_routes(state);
}

/// At most one stack takes a route over, and that stack gets its requests.
fn check_routes(state: &State) {
    let orders = state.proxy_orders();
    // During an update, the routes of the former version apply.
    let is_settled = |service: &cluster::Service| !service.removing && service.former.is_none();
    for (key, service) in state.services().filter(|(_, service)| is_settled(service)) {
        for route in service
            .spec
            .routes()
            .iter()
            .filter(|route| route.takes_over)
        {
            assert_eq!(orders.routes[&route.id()].owner, key);
        }
    }
}

/// A slot has at most two tasks, one of them outdated, and they do not share addresses.
fn check_slots(state: &State) {
    let mut slots: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for task in state.tasks.values().filter(|task| task.holds_slot()) {
        slots
            .entry((&task.service, task.slot))
            .or_default()
            .push(task);
    }
    for ((service, slot), tasks) in slots {
        assert!(
            tasks.len() <= 2,
            "{} tasks in {service}.{slot}",
            tasks.len()
        );
        if let [one, other] = tasks.as_slice() {
            let current = |task: &cluster::Task| {
                state
                    .service(service)
                    .is_some_and(|service| service.is_current(task))
            };
            assert!(
                !(current(one) && current(other)),
                "two tasks in {service}.{slot}"
            );
            let shared = one
                .endpoints
                .iter()
                .find(|endpoint| other.endpoints.contains(endpoint));
            // A successor that has not started does not use its address yet.
            let shared = shared.filter(|_| !one.is_successor() && !other.is_successor());
            // A task on a lost node keeps its address until its replacement works.
            let is_lost = |task: &cluster::Task| task.outdated && one.node != other.node;
            let shared = shared.filter(|_| !is_lost(one) && !is_lost(other));
            assert_eq!(
                shared, None,
                "two tasks with one address in {service}.{slot}"
            );
        }
    }
}

/// No address belongs to two slots or services.
fn check_addresses(state: &State) {
    let mut addresses = BTreeMap::new();
    for (key, service) in state.services() {
        for (slot, value) in &service.slots {
            let each = value
                .addresses
                .iter()
                .flat_map(|(network, all)| all.each().map(move |ip| (network, ip)));
            for (network, address) in each {
                let owner = addresses.insert((network.clone(), address), (key.clone(), *slot));
                assert_eq!(owner, None, "{address} allocated twice");
                // A service that is being removed may outlive its network.
                let known = state.networks.get(network);
                assert!(
                    known.is_some() || service.removing,
                    "an address in {network}, which does not exist"
                );
                assert!(
                    known.is_none_or(|network| network.is_usable_address(address)),
                    "{address} in {network}"
                );
            }
        }
        for (network, vip) in &service.vips {
            assert_eq!(
                addresses.insert((network.clone(), *vip), (key.clone(), 0)),
                None,
                "{vip} allocated twice"
            );
        }
    }
}

/// No host port belongs to two services.
fn check_ports(state: &State) {
    let mut ports: Vec<(ServiceKey, PublishedPort)> = Vec::new();
    for (key, service) in state.services() {
        // The former version of a service may keep a port until the service that gets it has started.
        let present = cluster::Service {
            former: None,
            ..service.clone()
        };
        for port in present.published_ports() {
            let other = ports
                .iter()
                .find(|(other, taken)| *other != key && taken.collides_with(&port));
            assert_eq!(other, None, "port {} allocated twice", port.host_port);
            ports.push((key.clone(), port));
        }
    }
}

/// All tasks that use a volume are on the node that has its data.
fn check_volumes(state: &State) {
    for task in state.tasks.values().filter(|task| task.is_wanted()) {
        for volume in task.spec.volumes.values() {
            assert!(
                state.volumes[volume].is_on(task.node),
                "volume {volume} is elsewhere"
            );
        }
    }
}

/// Subnets do not overlap.
fn check_subnets(state: &State) {
    let networks: Vec<_> = state.networks.values().collect();
    for (index, network) in networks.iter().enumerate() {
        for other in &networks[..index] {
            assert!(
                network
                    .subnets()
                    .all(|subnet| other.overlap(subnet).is_none()),
                "subnets overlap"
            );
        }
    }
}

/// Checks that the dependencies of a task whose gate was just opened meet their conditions. This does not use the
/// scheduler's own code. The decision was based on `before`.
pub(crate) fn check_gate(before: &State, state: &State, id: cluster::TaskId) {
    let task = &state.tasks[&id];
    let Some(service) = state.service(&task.service) else {
        return;
    };
    for (name, dependency) in service
        .spec
        .compose
        .depends_on
        .iter()
        .filter(|(_, d)| d.required)
    {
        let key = ServiceKey::new(&task.service.stack, name);
        let Some(found) = state.service(&key).filter(|found| !found.removing) else {
            continue;
        };
        let mut ready = 0;
        for task in state.tasks_of(&key).filter(|task| found.is_current(task)) {
            if found.spec.is_global() && !state.is_up(task.node) {
                // Dependents do not wait for nodes that are down.
                ready += 1;
                continue;
            }
            let Some(container) = task.container().filter(|c| c.generation == task.generation)
            else {
                continue;
            };
            ready += u32::from(match dependency.condition {
                Condition::Started => container.state != ContainerState::Created,
                Condition::Healthy => container.health == Health::Healthy && task.is_running(),
                Condition::CompletedSuccessfully => {
                    container.state == ContainerState::Exited
                        && container.exit.as_ref().is_some_and(|e| e.code == 0)
                }
            });
        }
        // The same decision may give a global service a slot on a node that has returned.
        let size_before = before
            .service(&key)
            .map_or(u32::MAX, cluster::Service::size);
        assert!(
            ready >= found.size().min(size_before),
            "{} started before `{name}` was {:?}",
            task.service,
            dependency.condition
        );
    }
}
