//! How releases up to 0.4 judged containers. That decided the results of revisions, and so the targets of rollbacks.

use crate::rollout::progress::{EarlierJudge, starting};
use crate::rollout::watch::Watch;
use crate::{
    ContainerState, Exit, Health, RolloutProgress, Service, ServiceKey, StackName, State, Task,
    Timestamp, UpdateState,
};

pub(super) const JUDGE: EarlierJudge = EarlierJudge {
    progress,
    suspicion,
};

const LOOP_RESTARTS: u32 = 3;
const STEADY_MS: u64 = 1_000;
/// The restart delay that a container reaches only after several short runs in a row.
const BACKOFF_MS: u64 = 800;

fn progress(state: &State, service: &Service, task: &Task, now: Timestamp) -> RolloutProgress {
    match service.update.as_ref().map(|update| &update.state) {
        Some(UpdateState::Paused(reason)) => RolloutProgress::Failed(reason.clone()),
        _ if is_retrying(task) => starting(&task.service.service, "starting", None),
        _ => container_progress(task, state.is_migration(&task.service, service), now),
    }
}

fn container_progress(task: &Task, is_migration: bool, now: Timestamp) -> RolloutProgress {
    let name = &task.service.service;
    let reason = |state: &str, note: &str| match note {
        "" => format!("`{name}` {state}"),
        _ => format!("`{name}` {state}: {note}"),
    };
    if let Some(exit) = task.final_exit() {
        let note = match &exit.error {
            Some(error) => error,
            None if exit.code == 0 => return RolloutProgress::Ready,
            None if exit.oom => "out of memory",
            None => "",
        };
        return RolloutProgress::Failed(reason(&format!("exited ({})", exit.code), note));
    }
    if let Some(problem) = &task.status.problem {
        let text = format!("`{name}` cannot start: {}", problem.message);
        match (task.problem(), problem.retry_at, task.is_running()) {
            (Some(_), None, _) => return RolloutProgress::Failed(text),
            (Some(_), Some(_), false) => return RolloutProgress::Blocked(text),
            (None, None, true) => {
                return RolloutProgress::Failed(reason("is running", &problem.message));
            }
            _ => {}
        }
    }
    let Some(container) = task.container() else {
        return starting(name, "starting", None);
    };
    if let ContainerState::Restarting { .. } = container.state {
        let exit = container.exit.as_ref();
        let error = exit.and_then(|exit| exit.error.as_deref());
        let note = match error {
            Some(error) => error.to_owned(),
            None if exit.is_some_and(|exit| exit.unhealthy) => "was unhealthy".to_owned(),
            None => format!("exited ({})", exit.map_or(0, |exit| exit.code)),
        };
        let note = match container.restarts {
            0 => note,
            1 => format!("{note}, restarted once"),
            count => format!("{note}, restarted {count} times"),
        };
        return match error.is_some() || container.restarts >= LOOP_RESTARTS {
            true => RolloutProgress::Failed(reason("is restarting", &note)),
            false => RolloutProgress::Restarting(reason("is restarting", &note)),
        };
    }
    let steady_ms = STEADY_MS << container.restarts.min(LOOP_RESTARTS);
    let steady_at = container.started_at.map(|at| at.end_after(steady_ms, now));
    match &container.health {
        _ if is_migration || !task.is_running() => starting(name, "starting", None),
        Health::Starting => starting(name, "starting", None),
        Health::Unhealthy { output, .. } => {
            RolloutProgress::Failed(reason("is unhealthy", output.trim()))
        }
        Health::None if Some(now) < steady_at => starting(name, "starting", steady_at),
        Health::None | Health::Healthy => RolloutProgress::Ready,
    }
}

/// Returns whether a new start was requested for a container that was waiting for its restart.
fn is_retrying(task: &Task) -> bool {
    task.problem().is_none()
        && task.container().is_some_and(|container| {
            container.generation < task.generation
                && matches!(container.state, ContainerState::Restarting { .. })
        })
}

/// Returns the last exit in the present generation if it was a crash, and the number of exits in that generation.
fn last_crash(task: &Task) -> Option<(&Exit, u32)> {
    let container = task
        .container()
        .filter(|container| container.generation >= task.generation)?;
    let exits = (container.restarts).saturating_add(u32::from(!container.is_alive()));
    let exit = container.exit.as_ref().filter(|_| exits > 0)?;
    let restart = match container.state {
        ContainerState::Restarting { at } => Some(at),
        _ => container.started_at.filter(|_| container.is_alive()),
    };
    let is_backing_off = restart.is_some_and(|at| at.ms_since(exit.at) >= BACKOFF_MS);
    let has_failed =
        exit.code != 0 || exit.unhealthy || is_backing_off && !task.spec.has_restart_delay();
    (has_failed && !exit.was_caused_by_host()).then_some((exit, exits))
}

/// Returns why a task fails a watch that is cut short.
fn suspicion(watch: &Watch, task: &Task) -> Option<String> {
    let name = &task.service.service;
    let crash = last_crash(task);
    let before = watch.restarts.get(&task.id).copied().unwrap_or_default();
    if let Some((exit, exits)) = crash
        && let count @ 2.. = exits.saturating_sub(before)
    {
        return Some(format!("`{name}` crashed {count} times, and last {exit}"));
    }
    if let Some(problem) = task.problem()
        && (!task.is_running() || problem.retry_at.is_none())
    {
        return Some(format!("`{name}` cannot start: {}", problem.message));
    }
    match (crash, &task.container()?.health) {
        (Some((exit, _)), _) if !task.is_alive() => Some(format!("`{name}` {exit}")),
        (_, Health::Unhealthy { output, .. }) if task.is_running() => {
            let reason = format!("`{name}` is unhealthy: {}", output.trim());
            Some(reason.trim_end_matches([':', ' ']).to_owned())
        }
        _ => None,
    }
}

impl State {
    /// Records the restarts that do not count against the watch that has just begun.
    pub(super) fn record_restarts(&mut self, stack: &StackName) {
        let tasks = self.judged_tasks(stack);
        let counts = tasks.filter_map(|task| Some((task.id, task.container()?.restarts)));
        let restarts = counts.filter(|(_, restarts)| *restarts > 0).collect();
        if let Some(watch) = self.watch_mut(stack) {
            watch.restarts = restarts;
        }
    }

    /// Keeps a watch from rolling back, because a user has restarted a service that others need.
    pub(super) fn disarm_watch(&mut self, restarted: &ServiceKey) {
        if self.dependents(restarted).next().is_some()
            && let Some(watch) = self.watch_mut(&restarted.stack)
        {
            watch.policy = None;
        }
    }

    fn watch_mut(&mut self, stack: &StackName) -> Option<&mut Watch> {
        self.histories.get_mut(stack)?.assessment.watch.as_mut()
    }
}
