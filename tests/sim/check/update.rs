//! Checks that updates keep enough replicas available.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    DesiredState, NodeState, Phase, RunState, Service, ServiceKey, ServiceSpec, State, Task,
    TaskId, UpdateState,
};

use super::Violation;

/// The tasks that were ready at the last check, each with the hash and the slots of its service.
#[derive(Default)]
pub(crate) struct Availability {
    ready: BTreeMap<TaskId, Option<(String, Vec<u32>)>>,
    /// The slots that had a task on a node that was down. They must not block an update.
    lost: BTreeSet<(ServiceKey, u32)>,
}

/// Returns whether updates of the service start the new container first.
pub(crate) fn starts_first(spec: &ServiceSpec) -> bool {
    spec.update_config()
        .is_some_and(|config| config.order.as_deref() == Some("start-first"))
}

impl Availability {
    /// Checks each task that was ready and is now being removed. With `start-first` its successor
    /// must have been ready. Otherwise no other slot may be missing (`parallelism: 1`).
    pub(crate) fn check(&mut self, state: &State) -> Result<(), Violation> {
        let goal = |task: &Task| {
            state
                .service(&task.service)
                .map(|service| (service.spec.hash.clone(), slots(service).collect()))
        };
        // A request may follow a decision in the same entry. The decision cannot be judged by its result then.
        for task in state
            .tasks
            .values()
            .filter(|task| self.ready.get(&task.id) == Some(&goal(task)))
        {
            if let Some(service) = state.service(&task.service)
                && is_removed_too_early(state, service, task)
            {
                return Err(format!(
                    "{}.{} is removed before its successor is prepared",
                    task.service, task.slot
                ));
            }
            let Some(service) = state
                .service(&task.service)
                .filter(|service| is_updated(service))
            else {
                continue;
            };
            let is_removed =
                matches!(task.desired, DesiredState::Remove(_)) && service.wants_slot(task.slot);
            if !is_removed || !is_outdated(state, service, task) {
                continue;
            }
            // A successor may have started under `start-first`, before the order was changed.
            let mut own = state.tasks_in_slot(&task.service, task.slot);
            if own.any(|next| next.is_wanted() && next.ready_at.is_some()) {
                continue;
            }
            if starts_first(&service.spec) {
                if !is_available(state, &task.service, service, task.slot) {
                    return Err(format!(
                        "{}.{} is removed before its successor is ready",
                        task.service, task.slot
                    ));
                }
            } else if let Some(other) = slots(service)
                .filter(|slot| {
                    *slot != task.slot && !self.lost.contains(&(task.service.clone(), *slot))
                })
                .find(|slot| !is_available(state, &task.service, service, *slot))
            {
                return Err(format!(
                    "{0}.{1} is removed while {0}.{other} is missing",
                    task.service, task.slot
                ));
            }
        }
        // A decision about a task of a lost node may take effect just after that node has returned.
        let ready = (state.tasks.values()).filter(|task| task.is_ready() && state.is_up(task.node));
        self.ready = ready.map(|task| (task.id, goal(task))).collect();
        let lost = state.tasks.values().filter(|task| !state.is_up(task.node));
        self.lost = lost.map(|task| (task.service.clone(), task.slot)).collect();
        Ok(())
    }
}

/// Returns the slots of a service, except those of unsuitable nodes and those that a user has stopped singly.
fn slots(service: &Service) -> impl Iterator<Item = u32> {
    let wanted = service.wanted_slots();
    wanted.filter(|slot| !service.stopped_slots.contains_key(slot))
}

/// Returns whether a working task is removed for a version that cannot start yet.
fn is_removed_too_early(state: &State, service: &Service, task: &Task) -> bool {
    let is_removed =
        matches!(task.desired, DesiredState::Remove(_)) && service.wants_slot(task.slot);
    let loses_volume = task
        .spec
        .volumes
        .values()
        .any(|name| state.volumes.get(name).is_none_or(|v| v.removing));
    let mut others = state
        .tasks_of(&task.service)
        .filter(|other| other.slot == task.slot);
    is_removed
        && *service.run_of(task.slot) == RunState::Started
        && !loses_volume
        && is_outdated(state, service, task)
        && !others.any(|other| other.id != task.id && other.status.phase >= Phase::Prepared)
}

fn is_updated(service: &Service) -> bool {
    let running =
        |update: &cluster::Update| update.state == UpdateState::Running && update.failed.is_empty();
    service.run == RunState::Started
        && !service.removing
        && service.update.as_ref().is_some_and(running)
}

/// Returns whether the task is removed for a new spec, and not because its node is lost.
fn is_outdated(state: &State, service: &Service, task: &Task) -> bool {
    let node = state
        .nodes
        .get(&task.node)
        .is_some_and(|node| node.state == NodeState::Ready);
    node && task.spec.hash != service.spec.hash
}

/// Returns whether the current task of a slot was ready once, or the slot was not replaced yet.
fn is_available(state: &State, key: &ServiceKey, service: &Service, slot: u32) -> bool {
    let mut tasks = state
        .tasks_of(key)
        .filter(|task| task.slot == slot && task.is_wanted());
    tasks.any(|task| task.ready_at.is_some() || !service.is_current(task))
}
