//! Determines the progress of one task towards a goal.

use crate::view::Wait;
use crate::{ContainerState, ContainerStatus, DesiredState, Exit, Health, Phase, Task, Timestamp};

use super::{Class, Goal};
use crate::limits;

/// The progress of one task.
pub(crate) struct TaskProgress {
    pub(crate) class: Class,
    /// The goal is reached, but the container exited with an error or is unhealthy.
    pub(crate) bad: bool,
    pub(crate) word: String,
    pub(crate) note: String,
    /// When to check again, because the result may change with time.
    pub(crate) look_again: Option<Timestamp>,
}

impl TaskProgress {
    fn new(class: Class, word: impl Into<String>) -> Self {
        Self {
            class,
            bad: false,
            word: word.into(),
            note: String::new(),
            look_again: None,
        }
    }

    fn note(mut self, note: &str) -> Self {
        note.clone_into(&mut self.note);
        self
    }

    fn bad(mut self) -> Self {
        self.bad = true;
        self
    }
}

/// Returns the progress of a task towards a goal.
pub(crate) fn task_progress(
    task: &Task,
    wait: Option<&Wait>,
    goal: Goal,
    now: Timestamp,
) -> TaskProgress {
    if goal == Goal::Stopped {
        return stopping(task, wait);
    }
    if let Some(exit) = task.final_exit() {
        return ended(exit, goal);
    }
    // After a failed hook the container keeps running.
    let lasting = task
        .status
        .problem
        .as_ref()
        .filter(|problem| problem.retry_at.is_none());
    if let Some(problem) = lasting.filter(|_| task.is_running()) {
        return TaskProgress::new(Class::Failed, "running").note(&problem.message);
    }
    if task.is_running() {
        return running(task, goal, now);
    }
    if let Some(problem) = task.problem() {
        return TaskProgress::new(Class::Failed, "failed").note(&problem.message);
    }
    if let Some(container) = task.container()
        && let ContainerState::Restarting { .. } = container.state
    {
        return restarting(container, goal);
    }
    if let Some(container) = task.container()
        && container.is_alive()
    {
        // A restart: the task keeps its container.
        return TaskProgress::new(Class::Working, "stopping");
    }
    if goal == Goal::Created && task.status.phase >= Phase::Prepared {
        return TaskProgress::new(Class::Done, "created");
    }
    if let Some(wait) = wait {
        return pending(wait);
    }
    TaskProgress::new(
        Class::Working,
        match task.status.phase {
            Phase::Assigned => "pending",
            Phase::Preparing | Phase::Prepared | Phase::Started => "starting",
            Phase::Removed => "removed",
        },
    )
}

/// Does the same as [`task_progress`], but the status of a task on a node that is down is unknown. Global services start
/// without such nodes.
pub(super) fn view_progress(
    view: &crate::view::TaskView,
    goal: Goal,
    now: Timestamp,
) -> TaskProgress {
    if is_unknown(view, goal) {
        let down = format!("its node `{}` is down", view.node);
        let unknown = |class| TaskProgress::new(class, "unknown");
        return match &view.waits {
            _ if goal == Goal::Stopped => {
                unknown(Class::Waiting).note(&format!("{down}; it stops when the node returns"))
            }
            _ if view.task.spec.is_global() => unknown(Class::Done).note(&down).bad(),
            Some(wait) => pending(wait),
            None => unknown(Class::Waiting).note(&down),
        };
    }
    // A power cut or a killed shim says nothing about the next start.
    let is_recovering = view.task.container().is_some_and(|container| {
        matches!(container.state, ContainerState::Restarting { .. })
            && container
                .exit
                .as_ref()
                .is_some_and(Exit::was_caused_by_host)
    });
    match &view.waits {
        _ if is_recovering && goal.is_start() && view.task.problem().is_none() => {
            TaskProgress::new(Class::Working, "restarting")
        }
        None if is_retrying(&view.task) && goal.is_start() => {
            TaskProgress::new(Class::Working, "starting")
        }
        wait => task_progress(&view.task, wait.as_ref(), goal, now),
    }
}

/// Returns whether only a node that is down knows if a task has reached the goal.
pub(super) fn is_unknown(view: &crate::view::TaskView, goal: Goal) -> bool {
    let task = &view.task;
    let is_known = match goal {
        Goal::Stopped => task.is_at_rest(),
        Goal::Created => task.status.phase >= Phase::Prepared,
        _ => task.final_exit().is_some(),
    };
    view.is_node_down && !is_known
}

fn pending(wait: &Wait) -> TaskProgress {
    let class = if wait.permanent {
        Class::Failed
    } else {
        Class::Waiting
    };
    TaskProgress::new(class, "pending").note(&wait.reason)
}

fn stopping(task: &Task, wait: Option<&Wait>) -> TaskProgress {
    use ContainerState::{Paused, Restarting, Running, Stopping};
    let container = task.container();
    let runs = container
        .is_some_and(|c| matches!(c.state, Running | Paused | Restarting { .. } | Stopping));
    let goes = matches!(task.desired, DesiredState::Remove(_));
    match task.problem() {
        _ if task.is_fully_stopped() || (goes && !runs) => {
            TaskProgress::new(Class::Done, "stopped")
        }
        // SIGKILL did not help, so waiting will not either.
        Some(problem) if runs => {
            TaskProgress::new(Class::Failed, "stopping").note(&problem.message)
        }
        // A task without a container may be about to start one. Its agent reports when it has stopped.
        _ => TaskProgress::new(Class::Working, "stopping")
            .note(wait.map_or("", |wait| wait.reason.as_str())),
    }
}

fn ended(exit: &Exit, goal: Goal) -> TaskProgress {
    let word = format!("exited ({})", exit.code);
    match &exit.error {
        Some(error) => TaskProgress::new(Class::Failed, word).note(error).bad(),
        None if exit.code == 0 => TaskProgress::new(Class::Done, "completed"),
        None => {
            let class = if goal.is_strict() {
                Class::Failed
            } else {
                Class::Done
            };
            TaskProgress::new(class, word)
                .note(if exit.oom { "out of memory" } else { "" })
                .bad()
        }
    }
}

/// Returns the progress of a container that waits for its next start. A single exit is normal with a restart policy,
/// but a container that keeps exiting has failed.
fn restarting(container: &ContainerStatus, goal: Goal) -> TaskProgress {
    let exit = container.exit.as_ref();
    let error = exit.and_then(|exit| exit.error.as_deref());
    let code = exit.map_or(0, |exit| exit.code);
    let note = match error {
        Some(error) => error.to_owned(),
        None if exit.is_some_and(|exit| exit.unhealthy) => "was unhealthy".to_owned(),
        None => format!("exited ({code})"),
    };
    let class = match goal {
        _ if error.is_some() => Class::Failed,
        _ if goal.is_strict() && is_looping(container) => Class::Failed,
        _ if goal.is_strict() => Class::Working,
        _ => Class::Done,
    };
    let note = match container.restarts {
        0 => note,
        1 => format!("{note}, restarted once"),
        count => format!("{note}, restarted {count} times"),
    };
    TaskProgress::new(class, "restarting").note(&note).bad()
}

/// Returns whether a new start was requested for a container that was waiting for its restart. Its old exits no longer count.
pub(crate) fn is_retrying(task: &Task) -> bool {
    task.problem().is_none()
        && task.container().is_some_and(|container| {
            container.generation < task.generation
                && matches!(container.state, ContainerState::Restarting { .. })
        })
}

/// Returns whether a container keeps exiting.
pub(crate) fn is_looping(container: &ContainerStatus) -> bool {
    matches!(container.state, ContainerState::Restarting { .. })
        && container.restarts >= limits::LOOP_RESTARTS
}

fn running(task: &Task, goal: Goal, now: Timestamp) -> TaskProgress {
    if goal == Goal::Completed {
        return TaskProgress::new(Class::Working, "running");
    }
    let Some(container) = task.container() else {
        return TaskProgress::new(Class::Done, "running");
    };
    match &container.health {
        Health::Healthy => TaskProgress::new(Class::Done, "healthy"),
        Health::Starting if goal == Goal::Healthy => TaskProgress::new(Class::Working, "starting"),
        Health::Starting => TaskProgress::new(Class::Done, "started"),
        Health::Unhealthy { output, .. } => {
            let class = if goal == Goal::Healthy {
                Class::Failed
            } else {
                Class::Done
            };
            TaskProgress::new(class, "unhealthy")
                .note(output.trim())
                .bad()
        }
        Health::None => {
            let steady = container
                .started_at
                .map(|at| at.end_after(steady_ms(container.restarts), now));
            match steady.filter(|at| goal == Goal::Healthy && now < *at) {
                Some(at) => TaskProgress {
                    look_again: Some(at),
                    ..TaskProgress::new(Class::Working, "running")
                },
                None => TaskProgress::new(Class::Done, "running"),
            }
        }
    }
}

/// Returns for how many milliseconds a container without a health check must run before `--wait` counts it as running.
/// The time doubles with each restart.
fn steady_ms(restarts: u32) -> u64 {
    limits::STEADY_MS << restarts.min(limits::LOOP_RESTARTS)
}
