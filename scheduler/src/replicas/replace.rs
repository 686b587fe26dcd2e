//! Replaces outdated tasks: those that run another configuration than their service has now.

use cluster::jobs::{BACKUP, JobKey};
use cluster::{ContainerStatus, DesiredState, Gate, NetworkName, RunState, Service, Task};

use super::{ServicePass, Vacancy, set_desired};
use crate::decide::Round;
use crate::gate::Blocker;
use crate::update::{self, Replacement};
use crate::wait::WaitReason;

impl ServicePass<'_> {
    /// Replaces a task in a network that must be recreated. That is possible only when all tasks in the
    /// network can leave it, so each of them runs until the successors of all are prepared.
    pub(super) fn leave_network(&mut self, round: &mut Round<'_>, task: &Task) {
        if !must_keep_running(self.service, task) {
            return self.remove(round, task);
        }
        let Some(other) = self.other_in_slot(round, task) else {
            self.create_task(round, task.slot, Vacancy::Replacing(task));
            return;
        };
        if other.replaces != Some(task.id) || !self.service.is_current(other) {
            let reason = WaitReason::transient(update::SLOT_IN_USE);
            return self.add_task_wait(round, task, reason);
        }
        match obstacle_to_leaving(round, task) {
            Some(reason) => self.add_task_wait(round, task, reason),
            None => self.remove(round, task),
        }
    }

    /// Keeps a current task stopped while its networks are recreated. Returns whether it does.
    pub(super) fn await_networks(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let is_started = *self.service.run_of(task.slot) == RunState::Started;
        let Some(network) = outdated_networks(round, task)
            .next()
            .filter(|_| is_started)
            .cloned()
        else {
            return false;
        };
        match obstacle_to_leaving(round, task) {
            Some(reason) => self.add_task_wait(round, task, reason),
            None if task.is_at_rest() => {
                if let Err(reason) = crate::allocate::usable_network(round, &task.service, &network)
                {
                    self.add_task_wait(round, task, reason);
                }
            }
            None => set_desired(
                round,
                task,
                DesiredState::Stop(self.service.stop_options.clone()),
            ),
        }
        true
    }

    /// Removes a task. If its whole service is being removed, its dependents stop first.
    pub(super) fn remove(&self, round: &mut Round<'_>, task: &Task) {
        if let Some(backup) = self.backup_that_needs(round, task) {
            match self.service.run_of(task.slot) {
                RunState::Stopped(options) if task.desired == DesiredState::Run => {
                    self.stop(round, task, options)
                }
                _ => self.add_task_wait(round, task, backup.replacement_reason()),
            }
        } else if !self.service.removing || !self.waits_for_dependent(round, task) {
            self.set_removed(round, task);
        }
    }

    /// Returns the awaited backup that reads the mounts of a task, if the update would leave it no other container.
    fn backup_that_needs(&self, round: &Round<'_>, task: &Task) -> Option<Blocker> {
        let (state, service) = (round.state, self.service);
        let is_requested = service.removing
            || *service.run_of(task.slot) == RunState::Absent
            || uses_removed_volume(round, task);
        if is_requested || service.wants_slot(task.slot) && service.has_version_of(task) {
            return None;
        }
        let job = JobKey::new(self.key, BACKUP);
        let update = state.jobs.get(&job)?.update.as_ref()?;
        let source = state.source_before_update(self.key).ok()?;
        (source.id == task.id).then(|| Blocker::backup(state, &job, update.has_failed))
    }

    /// Takes the next step in replacing an outdated task, as the rollout allows.
    pub(super) fn replace_outdated(&mut self, round: &mut Round<'_>, task: &Task) {
        let Some(replacement) = self.rollout.replacements.get(&task.id).copied() else {
            return self.remove(round, task);
        };
        // A user started the service again while its former version still holds the slot.
        let is_started_again = self.is_former(task) && awaits_start(task);
        if let Replacement::Wait(reason) = replacement {
            if is_started_again {
                return self.run(round, task);
            }
            return self.add_task_wait(round, task, WaitReason::transient(reason));
        }
        // A task that serves requests, or will again after a restart, stays until its successor may start.
        let keeps_running = task.desired == DesiredState::Run
            && task.gate == Gate::Open
            && task.final_exit().is_none();
        let will_restart = update::has_started(task)
            && (keeps_running || is_started_again)
            && round.state.migration_of(task).is_none();
        let successor_starts_later = round
            .state
            .tasks_in_slot(self.key, task.slot)
            .any(|other| other.replaces == Some(task.id));
        if (task.is_serving() || will_restart)
            && replacement != Replacement::Prepare
            && (successor_starts_later || !self.has_successor(round, task))
            && let Some(blocker) = self.gate(round, task.slot)
        {
            if is_started_again && !task.is_serving() {
                return self.run(round, task);
            }
            return self.add_task_wait(round, task, blocker.replacement_reason());
        }
        match replacement {
            Replacement::StartBeside => {
                self.create_task(round, task.slot, Vacancy::Beside(task));
            }
            Replacement::Prepare => {
                self.create_task(round, task.slot, Vacancy::Replacing(task));
            }
            Replacement::Stop | Replacement::Wait(_) => self.remove(round, task),
        }
    }

    /// Returns whether a successor would stop a working task first, although the service has `order: start-first`.
    pub(super) fn blocks_start_first(&self, round: &Round<'_>, successor: &Task) -> bool {
        let old = successor.replaces.and_then(|id| round.state.tasks.get(&id));
        old.is_some_and(|old| {
            self.rollout.replacements.get(&old.id) == Some(&Replacement::Wait(update::SLOT_IN_USE))
                && !round.is_lost(old.node)
                && outdated_networks(round, old).next().is_none()
        })
    }

    /// Returns whether a task runs the version that stays until the current one is prepared.
    pub(super) fn is_former(&self, task: &Task) -> bool {
        let former = self
            .service
            .former
            .as_ref()
            .filter(|_| self.service.wants_slot(task.slot));
        former.is_some_and(|former| former.runs_as(task))
    }

    /// Returns the other task that holds the slot of this one.
    pub(super) fn other_in_slot<'s>(&self, round: &Round<'s>, task: &Task) -> Option<&'s Task> {
        let mut tasks = round.state.tasks_in_slot(self.key, task.slot);
        tasks.find(|other| other.id != task.id && other.holds_slot())
    }

    /// Returns whether the slot has another task that will stay.
    pub(super) fn has_successor(&self, round: &Round<'_>, task: &Task) -> bool {
        let mut tasks = round.state.tasks_in_slot(self.key, task.slot);
        tasks.any(|other| other.id != task.id && other.is_wanted())
    }
}

/// Returns whether the scheduler has yet to allow a start that was requested for a task.
fn awaits_start(task: &Task) -> bool {
    let is_newer = |container: &ContainerStatus| container.generation < task.generation;
    task.gate == Gate::Held
        || task.desired != DesiredState::Run && task.container().is_some_and(is_newer)
}

/// Returns whether a task uses a volume that is being deleted (`orc down -v` followed by `orc up`).
pub(super) fn uses_removed_volume(round: &Round<'_>, task: &Task) -> bool {
    round.state.volumes_of(task).any(|volume| volume.removing)
}

/// Returns the task's networks that must be recreated, which requires that all tasks leave them.
pub(super) fn outdated_networks<'a>(
    round: &Round<'a>,
    task: &'a Task,
) -> impl Iterator<Item = &'a NetworkName> + use<'a> {
    let state = round.state;
    let networks = task.endpoints.iter().map(|endpoint| &endpoint.network);
    networks.filter(|name| state.is_outdated(&task.service.stack, name))
}

/// Returns whether a task does useful work that must not stop before its successor is prepared.
pub(super) fn must_keep_running(service: &Service, task: &Task) -> bool {
    *service.run_of(task.slot) == RunState::Started
        && service.wants_slot(task.slot)
        && task.is_wanted()
        && update::has_started(task)
}

/// Returns why a task cannot leave its outdated networks yet.
fn obstacle_to_leaving(round: &Round<'_>, task: &Task) -> Option<WaitReason> {
    let state = round.state;
    let mut tasks = outdated_networks(round, task).flat_map(|name| state.tasks_in(name));
    let unprepared = tasks.find(|other| !can_leave(round, other))?;
    let text = format!(
        "running until the new container of `{}` is prepared",
        unprepared.service.service
    );
    let successor = state
        .tasks_in_slot(&unprepared.service, unprepared.slot)
        .find(|other| other.replaces == Some(unprepared.id));
    Some(match successor.and_then(Task::problem) {
        Some(problem) => WaitReason::permanent(format!("{text}: {}", problem.message)),
        None => WaitReason::transient(text),
    })
}

/// Returns whether a task can be stopped now: its successor is prepared, or it needs none.
fn can_leave(round: &Round<'_>, task: &Task) -> bool {
    let Some(service) = round.state.service(&task.service) else {
        return true;
    };
    let mut others = round.state.tasks_in_slot(&task.service, task.slot);
    !must_keep_running(service, task)
        || round.state.reconnects(task)
        || others.any(|other| {
            other.replaces == Some(task.id) && service.is_current(other) && other.is_prepared()
        })
}
