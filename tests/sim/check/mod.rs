//! Rules that must hold after every event.

mod exits;
mod group;
mod outages;
mod physical;
mod problems;
mod reasons;
mod routes;
mod single;
mod state;
mod timers;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::compose_spec::Condition;
use cluster::{Gate, Phase, ServiceKey, ServiceSpec, State, TaskId};

use crate::machine::{Machine, Seen};
use crate::sabotage;
use crate::world::World;

pub(crate) use exits::check_final_exits;
pub(crate) use physical::check_stacks;
pub(crate) use routes::check_routes;
pub(crate) use single::SingleManager;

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
    pub(crate) group: group::GroupChecks,
    pub(crate) markers: crate::data::Markers,
    pub(crate) visits: crate::catalog::Visits,
    problems: problems::ProblemChecks,
    pub(crate) outages: outages::Outages,
    pub(crate) reasons: reasons::Reasons,
    /// Set in runs whose requests pass followers.
    pub(crate) single: Option<SingleManager>,
    /// Whether no container may start or exit, because only managers fail (I5).
    pub(crate) must_stay: bool,
    /// Whether the state has gone back in time, so that the observations so far say nothing about it.
    pub(crate) only_manager_was_reset: bool,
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
    /// The newest version that a manager has committed.
    pub(crate) version: cluster::Version,
    timers_due_at: cluster::Timestamp,
    /// The leader, its state and its timers at the last check of those.
    timer_inputs: Option<(usize, cluster::Version, Option<cluster::Timestamp>, bool)>,
    availability: update::Availability,
}

impl World {
    /// Checks a manager after its step, and its state if no other manager has come so far.
    pub(crate) fn check_manager(&mut self, host: usize) {
        let manager = &self.managers[host];
        let Some((core, disk)) = manager.core.as_ref().zip(manager.disk.as_ref()) else {
            return;
        };
        if self.checks.only_manager_was_reset {
            self.checks.version = self.checks.version.max(core.state().index);
            return;
        }
        let mut result = self.checks.group.manager(core, disk);
        if let Some(single) = &mut self.checks.single {
            result = result.and_then(|()| single.follow(manager, core, &self.proposals));
        }
        self.has_had_new_leader |= core.leader() == Some(disk.member) && !self.is_old(host);
        result = result.and_then(|()| self.checks.group.waits(core, disk.member, self.now));
        if result.is_ok() && core.state().index > self.checks.version && !core.awaits_migration() {
            result = self.check_durable(host);
            let machines = self.agents.iter().map(|agent| &agent.machine);
            self.checks.markers.observe(core.state(), self.now);
            let state = sabotage::corrupt_state(core.state(), self.setup.sabotage);
            result = result
                .and_then(|()| self.checks.state(&state))
                .and_then(|()| self.checks.machines(machines));
            self.occurred.extend(
                self.checks
                    .given_up
                    .first()
                    .map(|_| "a task is given up with its node"),
            );
        }
        self.require(result);
    }

    /// Checks everything that has happened on a machine since the last call.
    pub(crate) fn check_machine(&mut self, host: usize) {
        for seen in std::mem::take(&mut self.agents[host].machine.seen) {
            if self.checks.only_manager_was_reset {
                continue;
            }
            let mut result = self.checks.check_observation(&seen);
            if let Seen::Started(task) = seen {
                result = result.and(self.check_markers(host, task)).and(
                    self.checks
                        .machines(self.agents.iter().map(|agent| &agent.machine)),
                );
            }
            self.require(result);
        }
    }
}

impl Checks {
    /// Returns whether a task was removed from the state.
    pub(crate) fn is_forgotten(&self, task: TaskId) -> bool {
        self.known.contains_key(&task) && !self.progress.contains_key(&task)
    }

    fn state(&mut self, state: &State) -> Result<(), Violation> {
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
            if self.is_forgotten(*id) {
                return Err(format!("task {id} has returned after its removal"));
            }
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

    /// Checks the containers that run now.
    fn machines<'a>(&self, machines: impl Iterator<Item = &'a Machine>) -> Result<(), Violation> {
        let mut running = physical::Running::default();
        let is_exempt = |task| self.given_up.contains(&task) || self.moved.contains(&task);
        for machine in machines.filter(|machine| !machine.containers.is_empty()) {
            physical::check_stopped(machine, &self.stopped)?;
            running.check(machine, is_exempt, |task| {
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
        // Nodes that are cut off forever still restart the tasks that the cluster has given up.
        if self.must_stay && !self.given_up.contains(task) && !matches!(seen, Seen::Healthy(_)) {
            return Err(format!(
                "only managers have failed, but task {task} of {} has started or exited",
                known.service
            ));
        }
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
