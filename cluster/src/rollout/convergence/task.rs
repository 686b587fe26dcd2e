//! Determines the progress of one task towards a goal.

use super::text::describe;
use super::{Class, Goal, is_current};
use crate::health::{Condition, Judge, Replica, Verdict};
use crate::view::{ServiceView, TaskView, Wait};
use crate::{ContainerState, DesiredState, Gate, Phase, Task, Timestamp};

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

/// Returns whether a task must reach the goal.
pub(super) fn is_relevant(service: &ServiceView, view: &TaskView, goal: Goal) -> bool {
    match goal {
        Goal::Stopped => true,
        Goal::Running => {
            !is_behind_old(service, view) && !matches!(view.task.desired, DesiredState::Remove(_))
        }
        _ => is_current(view),
    }
}

/// Returns whether a task waits to replace one that still exists.
pub(super) fn is_behind_old(service: &ServiceView, view: &TaskView) -> bool {
    let old = view.task.replaces.filter(|_| view.task.is_successor());
    old.is_some_and(|old| service.tasks.contains_key(&old))
}

fn task_progress(
    replica: Replica<'_>,
    wait: Option<&Wait>,
    goal: Goal,
    now: Timestamp,
) -> TaskProgress {
    let task = replica.task;
    let (replica, judge) = match goal {
        Goal::Stopped => return stopping(task, wait),
        Goal::Completed => (replica.as_awaited(), Judge::Completed),
        _ => (replica, Judge::Wait),
    };
    let present = replica.present();
    let verdict = replica
        .as_evidence(Timestamp::default())
        .verdict(judge, now);
    let has_error = task.final_exit().is_some_and(|exit| exit.error.is_some());
    let (mut word, note) = describe(&replica);
    let class = match present {
        Condition::Blocked | Condition::CannotStart => Class::Failed,
        _ if has_error => Class::Failed,
        Condition::Pending | Condition::Stopped | Condition::Unknown => {
            match (task.problem(), wait) {
                (Some(problem), _) => {
                    return TaskProgress::new(Class::Failed, "failed").note(&problem.message);
                }
                _ if goal == Goal::Created
                    && task.status.phase >= Phase::Prepared
                    && (task.is_running() || !task.is_alive()) =>
                {
                    return TaskProgress::new(Class::Done, "created");
                }
                (_, Some(wait)) if !task.is_alive() => return pending(wait),
                _ => Class::Working,
            }
        }
        Condition::Recovering if goal.is_start() => Class::Working,
        _ if !goal.is_strict() => Class::Done,
        _ => match verdict {
            Verdict::Pass => Class::Done,
            Verdict::Wait(_) => Class::Working,
            Verdict::Fail => Class::Failed,
        },
    };
    if present == Condition::Starting && class == Class::Done {
        "started".clone_into(&mut word);
    }
    TaskProgress {
        class,
        bad: present.is_failing(),
        word,
        note,
        look_again: verdict.look_again().filter(|_| goal.is_strict()),
    }
}

/// Returns the progress of a task towards a goal. Global services start without the nodes that are down.
pub(super) fn view_progress(
    view: &TaskView,
    replica: Replica<'_>,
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
    // An outdated task that may start waits only for its replacement, which is not part of a restart.
    let restarts = goal == Goal::Running && !view.current && view.task.gate == Gate::Open;
    task_progress(
        replica,
        view.waits.as_ref().filter(|_| !restarts),
        goal,
        now,
    )
}

/// Returns whether only a node that is down knows if a task has reached the goal.
pub(super) fn is_unknown(view: &TaskView, goal: Goal) -> bool {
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
        Some(problem) if task.is_stuck() => {
            TaskProgress::new(Class::Failed, "stopping").note(&problem.message)
        }
        // A task without a container may be about to start one. Its agent reports when it has stopped.
        _ => TaskProgress::new(Class::Working, "stopping")
            .note(wait.map_or("", |wait| wait.reason.as_str())),
    }
}
