//! The rules by which cluster versions up to 0.4 judge containers.
//!
//! Do not change their results or texts. [`crate::State::apply`] stores them, and must arrive at the same rows as the
//! managers of those releases.

use std::collections::BTreeMap;

use super::progress::starting;
use super::watch::Watch;
use crate::{ContainerState, Exit, Health, RolloutProgress, Task, TaskId, Timestamp};

const LOOP_RESTARTS: u32 = 3;
const STEADY_MS: u64 = 1_000;
const RECOVERY_MS: u64 = 60_000;
/// The restart delay that a container reaches only after several short runs in a row.
const BACKOFF_MS: u64 = 800;

/// Returns the progress of a task in a rollout.
pub(super) fn progress(task: &Task, is_migration: bool, now: Timestamp) -> RolloutProgress {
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
pub(super) fn is_retrying(task: &Task) -> bool {
    task.problem().is_none()
        && task.container().is_some_and(|container| {
            container.generation < task.generation
                && matches!(container.state, ContainerState::Restarting { .. })
        })
}

/// Returns whether a container keeps exiting.
pub(super) fn is_looping(task: &Task) -> bool {
    task.container().is_some_and(|container| {
        container.generation >= task.generation
            && matches!(container.state, ContainerState::Restarting { .. })
            && container.restarts >= LOOP_RESTARTS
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

/// Returns whether the container has crashed, and is waiting for its restart.
pub(crate) fn is_backing_off(task: &Task) -> bool {
    let state = task.container().map(|container| container.state);
    matches!(state, Some(ContainerState::Restarting { .. })) && last_crash(task).is_some()
}

pub(super) fn has_crashed_recently(task: &Task, now: Timestamp) -> bool {
    let started_at = last_crash(task).and_then(|_| task.container()?.started_at);
    started_at.is_some_and(|at| now < at.end_after(RECOVERY_MS, now))
}

/// Returns the value for [`Watch::restarts`].
pub(crate) fn restarts<'a>(tasks: impl Iterator<Item = &'a Task>) -> BTreeMap<TaskId, u32> {
    let counts = tasks.filter_map(|task| Some((task.id, task.container()?.restarts)));
    counts.filter(|(_, restarts)| *restarts > 0).collect()
}

/// Returns why a task fails a watch that is cut short.
pub(super) fn suspicion(watch: &Watch, task: &Task) -> Option<String> {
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

/// Returns whether a container is on its way back after a reboot.
pub(super) fn is_recovering(task: &Task) -> bool {
    task.container().is_some_and(|container| {
        let is_starting = match container.state {
            ContainerState::Restarting { .. } => task.problem().is_none(),
            ContainerState::Running => container.health == Health::Starting,
            _ => false,
        };
        is_starting
            && container
                .exit
                .as_ref()
                .is_some_and(|exit| exit.was_caused_by_host())
    })
}
