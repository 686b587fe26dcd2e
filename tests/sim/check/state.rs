//! Checks that no slot, address, port or subnet is allocated twice.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{State, Task, TaskId};

use super::Violation;
use super::update::starts_first;

/// `moved` contains the tasks that had to leave their node at some time.
pub(super) fn check_allocations(state: &State, moved: &BTreeSet<TaskId>) -> Result<(), Violation> {
    check_slots(state, moved)?;
    check_addresses_and_ports(state)?;
    check_volumes(state)?;
    check_subnets(state)
}

/// Checks that each slot has one task, or two during a replacement.
fn check_slots(state: &State, moved: &BTreeSet<TaskId>) -> Result<(), Violation> {
    let mut slots: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks.values().filter(|task| task.holds_slot()) {
        slots
            .entry((&task.service, task.slot))
            .or_default()
            .push(task);
    }
    for ((service, slot), tasks) in slots {
        let current = |task: &Task| {
            state
                .service(service)
                .is_some_and(|service| service.is_current(task))
        };
        let succeeds = |one: &Task, other: &Task| {
            let is_cancelled_move = moved.contains(&other.id) && !one.is_wanted();
            is_cancelled_move
                || (starts_first(&one.spec) || other.outdated) && !current(other)
                // The service has returned to a spec with another order.
                || starts_first(&other.spec) && !current(other)
                || one.replaces == Some(other.id) && one.is_successor()
        };
        match tasks.as_slice() {
            [_] => {}
            [one, other] if succeeds(one, other) || succeeds(other, one) => {}
            more => return Err(format!("{} tasks in {service}.{slot}", more.len())),
        }
    }
    Ok(())
}

fn check_addresses_and_ports(state: &State) -> Result<(), Violation> {
    let mut addresses = BTreeMap::new();
    let mut ports: Vec<(String, cluster::view::PublishedPort)> = Vec::new();
    for (key, service) in state.services() {
        let of_slots = service.slots.iter().flat_map(|(slot, value)| {
            value.addresses.iter().flat_map(move |(network, all)| {
                all.each().map(move |ip| (network.clone(), ip, *slot))
            })
        });
        let virtual_ones = service
            .vips
            .iter()
            .map(|(network, vip)| (network.clone(), *vip, 0));
        for (network, address, slot) in of_slots.chain(virtual_ones) {
            if let Some(other) = addresses.insert((network, address), format!("{key}.{slot}")) {
                return Err(format!("{address} belongs to {other} and to {key}.{slot}"));
            }
        }
        // While a service takes over a port, the port leads to the version of the other one that
        // still runs.
        let present = cluster::Service {
            former: None,
            ..service.clone()
        };
        for port in present.published_ports() {
            let key = key.to_string();
            if let Some((other, _)) = ports
                .iter()
                .find(|(other, p)| *other != key && p.collides_with(&port))
            {
                return Err(format!(
                    "host port {} belongs to {other} and to {key}",
                    port.host_port
                ));
            }
            ports.push((key, port));
        }
    }
    Ok(())
}

/// Checks that tasks run on the node that has their volumes. A move leaves stopped tasks behind until the next decision.
fn check_volumes(state: &State) -> Result<(), Violation> {
    let may_run = |task: &&cluster::Task| {
        // The markers show if such a task starts after all.
        let is_called_off =
            matches!(task.desired, cluster::DesiredState::Stop(_)) && task.container().is_none();
        task.is_wanted() && !task.is_at_rest() && !is_called_off
    };
    for task in state.tasks.values().filter(may_run) {
        for name in task.spec.volumes.values() {
            let node = state.volumes.get(name).and_then(|volume| volume.node);
            if node != Some(task.node) {
                return Err(format!(
                    "task {} is on node {}, its volume {name} on {node:?}",
                    task.id, task.node
                ));
            }
        }
    }
    Ok(())
}

fn check_subnets(state: &State) -> Result<(), Violation> {
    let networks: Vec<_> = state.networks.values().collect();
    for (index, network) in networks.iter().enumerate() {
        if let Some(other) = networks[..index]
            .iter()
            .find(|other| network.subnets().any(|net| other.overlap(net).is_some()))
        {
            return Err(format!(
                "networks {} and {} overlap",
                network.spec.name, other.spec.name
            ));
        }
    }
    Ok(())
}
