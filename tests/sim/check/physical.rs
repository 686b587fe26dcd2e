//! Checks of the containers that really run.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use cluster::{Health, NodeId, ServiceKey, StackName, State, TaskId};

use super::Violation;
use crate::machine::Machine;
use crate::user::{EXCLUSIVE, STACKS, UserRequest};

/// All running containers on all machines.
#[derive(Default)]
pub(super) struct Running {
    /// The tasks of each slot, and how many the most generous of their specs allows.
    slots: BTreeMap<(ServiceKey, u32), (Vec<TaskId>, usize)>,
    addresses: BTreeMap<IpAddr, TaskId>,
    exclusive: BTreeSet<ServiceKey>,
}

impl Running {
    /// Adds the containers of a machine. Checks that each slot has one container at most (two with
    /// `start-first`), and each address one. Tasks that had to leave their node are exempt, unless they are
    /// exclusive (I4, I6).
    pub(super) fn check(
        &mut self,
        machine: &Machine,
        is_exempt: impl Fn(TaskId) -> bool,
        owner: impl Fn(TaskId) -> Option<(ServiceKey, u32, usize)>,
    ) -> Result<(), Violation> {
        for task in machine.running() {
            let Some((service, slot, most)) = owner(task) else {
                continue;
            };
            if service.service == EXCLUSIVE && !self.exclusive.insert(service.clone()) {
                return Err(format!("the exclusive service {service} runs twice"));
            }
            if is_exempt(task) {
                continue;
            }
            let (there, limit) = self.slots.entry((service.clone(), slot)).or_default();
            there.push(task);
            *limit = most.max(*limit);
            if there.len() > *limit {
                return Err(format!(
                    "{service}.{slot} has too many containers: {there:?}"
                ));
            }
            for address in machine.namespaces.get(&task).into_iter().flatten() {
                if let Some(other) = self.addresses.insert(*address, task) {
                    return Err(format!("{address} is used by {other} and by {task}"));
                }
            }
        }
        Ok(())
    }
}

/// Checks that no container of a stopped task runs, because commands report the stop as done.
pub(super) fn check_stopped(
    machine: &Machine,
    stopped: &BTreeSet<TaskId>,
) -> Result<(), Violation> {
    match machine.running().find(|task| stopped.contains(task)) {
        Some(task) => Err(format!("task {task} runs, though it counts as stopped")),
        None => Ok(()),
    }
}

/// Checks that the containers match the last confirmed requests.
pub(crate) fn check_stacks(
    state: &State,
    machines: &BTreeMap<NodeId, &Machine>,
    requests: &BTreeMap<usize, UserRequest>,
) -> Result<(), String> {
    for (index, request) in requests {
        let name = StackName(STACKS[*index].to_owned());
        match request {
            UserRequest::Up { web, image, .. } => {
                check_stack(state, machines, &name, (*web, *image))?
            }
            UserRequest::Down { .. } if state.stacks.contains_key(&name) => {
                return Err(format!("{name} still exists"));
            }
            _ => {}
        }
    }
    for (node, machine) in machines {
        for task in machine.containers.keys() {
            if state.tasks.get(task).is_none_or(|task| task.node != *node) {
                return Err(format!(
                    "node {node} has a container for the unknown task {task}"
                ));
            }
        }
        if !state.tasks.values().any(|task| task.node == *node) && !machine.is_empty() {
            let bridges = &machine.bridges;
            let left = machine.namespaces.len() + machine.records.len();
            // A bridge stays while its network exists.
            if left > 0
                || bridges
                    .iter()
                    .any(|bridge| !state.networks.keys().any(|name| name.0 == *bridge))
            {
                return Err(format!(
                    "node {node} has no task, but left {bridges:?} and {left} other objects"
                ));
            }
        }
    }
    Ok(())
}

fn check_stack(
    state: &State,
    machines: &BTreeMap<NodeId, &Machine>,
    name: &StackName,
    (web, image): (u32, u8),
) -> Result<(), String> {
    for (service, replicas) in [("store", 1), ("seed", 1), (EXCLUSIVE, 1), ("web", web)] {
        let key = ServiceKey::new(name, service);
        let Some(value) = state.service(&key) else {
            return Err(format!("{key} does not exist"));
        };
        let tasks: Vec<_> = state.tasks_of(&key).collect();
        if tasks.len() != replicas as usize {
            return Err(format!(
                "{key} has {} tasks instead of {replicas}",
                tasks.len()
            ));
        }
        for task in tasks {
            if !value.is_current(task) {
                return Err(format!("{key}.{} is outdated", task.slot));
            }
            let runs = machines
                .get(&task.node)
                .is_some_and(|machine| machine.is_running(task.id));
            let healthy = task
                .container()
                .is_some_and(|c| matches!(c.health, Health::Healthy | Health::None));
            let good = match service {
                "seed" => task.final_exit().is_some_and(|exit| exit.code == 0),
                _ => runs && task.is_ready() && healthy,
            };
            if !good {
                return Err(format!(
                    "{key}.{} does not match its spec: {:?} {:?}",
                    task.slot, task.gate, task.status
                ));
            }
        }
        if service == "web" && value.spec.compose.image.as_deref() != Some(&format!("web:{image}"))
        {
            return Err(format!("{key} has the wrong image"));
        }
    }
    Ok(())
}
