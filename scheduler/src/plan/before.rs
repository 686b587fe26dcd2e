//! Keeps what a plan compares its result with. A copy of the whole state would make a plan of many stacks slow.

use std::collections::BTreeSet;

use cluster::{Revision, Service, ServiceKey, StackName, State, TaskId, VolumeName};

use super::{jobs, routes};

/// Parts of the state before a change.
pub(super) struct Before {
    /// The number of the planned stack's newest revision.
    pub(super) revision: Option<u64>,
    pub(super) volumes: BTreeSet<VolumeName>,
    /// The volumes that an earlier change is still removing.
    pub(super) doomed_volumes: BTreeSet<VolumeName>,
    /// Ordered by task.
    pub(super) runs: Vec<Run>,
    pub(super) jobs: jobs::Declared,
    pub(super) routes: routes::Declared,
}

/// The latest requested start of a task.
pub(super) struct Run {
    pub(super) task: TaskId,
    pub(super) generation: u64,
    pub(super) has_ended: bool,
}

impl Before {
    /// `stack` is the stack that the change is about, if there is one.
    pub(super) fn of(state: &State, stack: Option<&StackName>) -> Self {
        let mut runs = Vec::new();
        for (key, _) in services(state, stack) {
            runs.extend(state.tasks_of(&key).map(|task| Run {
                task: task.id,
                generation: task.generation,
                has_ended: task.final_exit().is_some(),
            }));
        }
        runs.sort_by_key(|run| run.task);
        let doomed = state.volumes.iter().filter(|(_, volume)| volume.removing);
        Self {
            doomed_volumes: doomed.map(|(name, _)| name.clone()).collect(),
            revision: newest_revision(state, stack).map(|revision| revision.number),
            volumes: state.volumes.keys().cloned().collect(),
            runs,
            jobs: jobs::declared(state, stack),
            routes: routes::Declared::of(state, stack),
        }
    }
}

pub(super) fn newest_revision<'a>(
    state: &'a State,
    stack: Option<&StackName>,
) -> Option<&'a Revision> {
    state.histories.get(stack?)?.newest()
}

/// Returns the services of a stack, or of all stacks.
pub(super) fn services<'a>(
    state: &'a State,
    stack: Option<&StackName>,
) -> impl Iterator<Item = (ServiceKey, &'a Service)> + use<'a> {
    let stacks = match stack {
        Some(name) => state.stacks.range(name..=name),
        None => state.stacks.range::<StackName, _>(..),
    };
    stacks.flat_map(|(stack, value)| {
        let services = value.services.iter();
        services.map(move |(name, service)| (ServiceKey::new(stack, name), service))
    })
}
