//! Rules that must hold after every event.

mod physical;
mod state;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use cluster::compose_spec::Condition;
use cluster::{Gate, Phase, ServiceKey, ServiceSpec, State, TaskId};

use crate::machine::{Machine, Seen};
use std::sync::Arc;

pub(crate) use physical::check_stacks;

/// A description of a broken rule.
pub(crate) type Violation = String;

/// The properties of a task that never change.
struct Known {
    service: ServiceKey,
    slot: u32,
    spec: Arc<ServiceSpec>,
}

/// All observations so far.
#[derive(Default)]
pub(crate) struct Checks {
    known: BTreeMap<TaskId, Known>,
    /// The last phase, gate and generation of each task.
    progress: BTreeMap<TaskId, (Phase, bool, u64)>,
    /// Tasks that the manager gave up with their lost node. Their containers may still run there.
    given_up: BTreeSet<TaskId>,
    /// Tasks that are fully stopped, according to their agents.
    stopped: BTreeSet<TaskId>,
    /// The conditions that services have reached, as seen on the machines.
    reached: BTreeSet<(ServiceKey, Condition)>,
    started: BTreeSet<TaskId>,
    /// Tasks that had to leave their node. Their successors start beside them.
    moved: BTreeSet<TaskId>,
    version: cluster::Version,
    availability: update::Availability,
}

impl Checks {
    /// Returns the number of tasks that were given up with their node.
    pub(crate) fn given_up(&self) -> usize {
        self.given_up.len()
    }

    /// Checks the state of the manager, if it has changed.
    pub(crate) fn state(&mut self, state: &State) -> Result<(), Violation> {
        if state.index == self.version {
            return Ok(());
        }
        if state.index < self.version {
            return Err(format!(
                "the state went back from {} to {}",
                self.version, state.index
            ));
        }
        self.version = state.index;
        state::check_allocations(state, &self.moved)?;
        self.availability.check(state)?;
        self.stopped = state
            .tasks
            .values()
            .filter(|task| task.is_fully_stopped())
            .map(|task| task.id)
            .collect();
        self.check_progress(state)
    }

    fn check_progress(&mut self, state: &State) -> Result<(), Violation> {
        for (id, (phase, ..)) in &self.progress {
            if !state.tasks.contains_key(id) && *phase != Phase::Removed {
                self.given_up.insert(*id);
            }
        }
        self.progress.retain(|id, _| state.tasks.contains_key(id));
        let moved = state.tasks.values().filter(|task| task.outdated);
        self.moved.extend(moved.map(|task| task.id));
        for (id, task) in &state.tasks {
            let known = || Known {
                service: task.service.clone(),
                slot: task.slot,
                spec: task.spec.clone(),
            };
            self.known.entry(*id).or_insert_with(known);
            let new = (task.status.phase, task.gate == Gate::Open, task.generation);
            let old = self
                .progress
                .insert(*id, new)
                .unwrap_or((Phase::Assigned, false, 0));
            // The gate may close only for a new generation, because a restarted task waits again.
            let shut = old.1 && !new.1 && new.2 == old.2;
            if new.0 < old.0 || shut || new.2 < old.2 {
                return Err(format!("task {id} went back from {old:?} to {new:?}"));
            }
        }
        Ok(())
    }

    /// Checks the machines, and everything observed on them since the last call.
    pub(crate) fn machines<'a>(
        &mut self,
        machines: impl Iterator<Item = &'a mut Machine>,
    ) -> Result<(), Violation> {
        let mut running = physical::Running::default();
        for machine in machines {
            for seen in std::mem::take(&mut machine.seen) {
                self.check_observation(&seen)?;
            }
            physical::check_stopped(machine, &self.stopped)?;
            let exempt: BTreeSet<TaskId> = self.given_up.union(&self.moved).copied().collect();
            running.check(machine, &exempt, |task| {
                let known = self.known.get(&task)?;
                let most = if update::starts_first(&known.spec) {
                    2
                } else {
                    1
                };
                Some((known.service.clone(), known.slot, most))
            })?;
        }
        Ok(())
    }

    /// Checks that a container first starts after all its dependencies were ready.
    fn check_observation(&mut self, seen: &Seen) -> Result<(), Violation> {
        let (Seen::Started(task) | Seen::Healthy(task) | Seen::Ended(task, _)) = seen;
        let Some(known) = self.known.get(task) else {
            return Err(format!("a container runs for the unknown task {task}"));
        };
        let reached = match seen {
            Seen::Started(_) => Condition::Started,
            Seen::Healthy(_) => Condition::Healthy,
            Seen::Ended(_, 0) => Condition::CompletedSuccessfully,
            Seen::Ended(..) => return Ok(()),
        };
        if reached == Condition::Started && self.started.insert(*task) {
            for (name, dependency) in &known.spec.compose.depends_on {
                let on = ServiceKey::new(&known.service.stack, name);
                if !self.reached.contains(&(on, dependency.condition)) {
                    return Err(format!(
                        "{}.{} started before `{name}` was {:?}",
                        known.service, known.slot, dependency.condition
                    ));
                }
            }
        }
        self.reached.insert((known.service.clone(), reached));
        Ok(())
    }
}
