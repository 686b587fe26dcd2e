//! Decides whether a stack has reached the goal that a command waits for, and describes each service's progress.
//! Pure: the time is an argument.

mod stalled;
mod task;
pub(crate) mod text;

use std::collections::BTreeSet;

use crate::health::{Judge, StackHealth, Verdict};
use crate::view::{ServiceView, StackView, TaskView};
use crate::{DesiredState, RunState, Timestamp, UpdateState};
use compose_spec::Condition;

use crate::step::{Status, Step};
pub use stalled::is_stalled;
use task::{TaskProgress, is_behind_old, is_relevant};

/// Number of nodes that the line of a service names.
const SHOWN_NODES: usize = 5;

/// The state that a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Containers exist (`up --no-start`, `create`).
    Created,
    /// Containers were started (`up -d`), even if they have exited since.
    Started,
    /// Existing containers were started again (`start`, `restart`), including those that an update has not replaced.
    Running,
    /// Containers run and are healthy, or exited with code 0 (`--wait`).
    Healthy,
    /// Containers exited with code 0, as `service_completed_successfully` requires.
    Completed,
    /// No container runs (`stop`).
    Stopped,
}

impl Goal {
    /// Containers must not only start, but also work.
    fn is_strict(self) -> bool {
        matches!(self, Self::Healthy | Self::Completed)
    }

    fn is_start(self) -> bool {
        matches!(self, Self::Started | Self::Running) || self.is_strict()
    }
}

/// The progress of a service or task towards a goal, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    Done,
    Waiting,
    Working,
    Failed,
}

/// The progress of a service towards a goal.
#[derive(Clone, Debug)]
pub struct Progress {
    class: Class,
    /// The goal is reached, but a container exited with an error or is unhealthy.
    bad: bool,
    text: String,
    note: String,
    nodes: String,
    /// When to check again, because the result may change with time.
    look_again: Option<Timestamp>,
}

impl Progress {
    /// Returns the line of progress of this service.
    pub fn step(&self, service: &str) -> Step {
        let status = match self.class {
            Class::Done if !self.bad => Status::Done,
            Class::Done | Class::Failed => Status::Failed,
            Class::Waiting | Class::Working => Status::Working,
        };
        Step {
            label: service.to_owned(),
            text: self.text.clone(),
            note: self.note.clone(),
            transfer: None,
            // Until then, the note is more useful.
            nodes: match status {
                Status::Working => String::new(),
                Status::Done | Status::Skipped | Status::Failed => self.nodes.clone(),
            },
            status,
        }
    }

    fn failed(text: &str, note: &str) -> Self {
        Self {
            class: Class::Failed,
            bad: true,
            text: text.into(),
            note: note.into(),
            nodes: String::new(),
            look_again: None,
        }
    }
}

/// Whether a stack has reached the goal of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Convergence {
    /// Not yet. Check again at this time, even if nothing has changed.
    Pending { look_again: Option<Timestamp> },
    /// The goal is reached.
    Reached,
    /// Some services will not reach it.
    Failed,
}

/// Returns the progress of a service at a time.
pub fn progress(
    health: &StackHealth<'_>,
    service: &ServiceView,
    goal: Goal,
    now: Timestamp,
) -> Progress {
    if goal.is_start() && service.run == RunState::Started && !service.stopped_slots.is_empty() {
        return progress(health, &without_stopped_slots(service), goal, now);
    }
    if goal.is_start() && (service.removing || service.run != RunState::Started) {
        let text = match service.removing {
            true => "removing",
            false => "stopped",
        };
        return Progress::failed(text, "by another command");
    }
    // To stop a service means to stop all of its tasks, including those that are being removed.
    let wanted = match goal {
        Goal::Stopped => 0,
        _ => service.replicas as usize,
    };
    let all = service
        .tasks
        .values()
        .filter(|view| goal != Goal::Running || !is_behind_old(service, view))
        .count();
    let tasks = service.tasks.values();
    let counted = Vec::from_iter(tasks.filter(|view| is_relevant(service, view, goal)));
    let look =
        |view: &&TaskView| task::view_progress(view, health.replica(service, view), goal, now);
    let looks: Vec<TaskProgress> = counted.iter().map(look).collect();
    let done = looks
        .iter()
        .filter(|look| look.class == Class::Done && !look.bad)
        .count();
    let (mut class, word, mut note) = worst(&looks).unwrap_or_else(|| without_tasks(goal, wanted));
    let pending = service.pending.values().filter(|_| goal != Goal::Stopped);
    if let Some(wait) = pending.max_by_key(|wait| wait.permanent) {
        let pending = match wait.permanent {
            true => Class::Failed,
            false => Class::Waiting,
        };
        // Reasons are published before the tasks that were decided with them are committed.
        let awaits_tasks = service.tasks.len() + service.pending.len() < wanted;
        if awaits_tasks {
            class = class.max(Class::Working);
        }
        // Wait for the tasks that can still start, although others cannot.
        let can_start = class == Class::Working && (awaits_tasks || !looks.is_empty());
        if pending >= class || looks.is_empty() {
            note.clone_from(&wait.reason);
        }
        if pending >= class && !can_start {
            class = pending;
        }
    } else if class < Class::Working && looks.len() < wanted
        || class == Class::Done && looks.len() < all
    {
        class = Class::Working;
    }
    let text = match wanted {
        0 => word,
        _ => format!("{done}/{wanted} {word}"),
    };
    let progress = Progress {
        class,
        bad: looks.iter().any(|look| look.bad),
        text,
        note,
        nodes: nodes(&counted),
        look_again: looks.iter().filter_map(|look| look.look_again).min(),
    };
    if goal.is_start() && goal != Goal::Running {
        apply_update(service, progress)
    } else {
        progress
    }
}

/// Returns a service without the replicas that a user stopped. They are not part of its goal.
fn without_stopped_slots(service: &ServiceView) -> ServiceView {
    let mut service = service.clone();
    let stopped = std::mem::take(&mut service.stopped_slots);
    let count = u32::try_from(stopped.len()).unwrap_or(u32::MAX);
    service.replicas = service.replicas.saturating_sub(count);
    let runs = |slot: u32| !stopped.contains_key(&slot);
    // Scaling down is not done before the container in a new gap is gone.
    let is_gap = |slot: u32| stopped.get(&slot) == Some(&RunState::Absent);
    service
        .tasks
        .retain(|_, view| runs(view.task.slot) || is_gap(view.task.slot) || !view.task.is_wanted());
    service.pending.retain(|slot, _| runs(*slot));
    service
}

/// Returns the names of the tasks' nodes: `n1 n2 n3`.
fn nodes(tasks: &[&TaskView]) -> String {
    let names: BTreeSet<&str> = tasks.iter().map(|view| view.node.as_str()).collect();
    let shown: Vec<&str> = names.iter().copied().take(SHOWN_NODES).collect();
    match names.len() - shown.len() {
        0 => shown.join(" "),
        more => format!("{} and {more} more", shown.join(" ")),
    }
}

/// Returns the class, word and note of the task that is furthest from the goal.
fn worst(looks: &[TaskProgress]) -> Option<(Class, String, String)> {
    let worst = looks.iter().max_by_key(|look| (look.class, look.bad))?;
    Some((worst.class, worst.word.clone(), worst.note.clone()))
}

/// Returns the class, word and note of a service without tasks that must reach the goal.
fn without_tasks(goal: Goal, wanted: usize) -> (Class, String, String) {
    let (class, word) = match wanted {
        _ if goal == Goal::Stopped => (Class::Done, "stopped"),
        0 => (Class::Done, "no replicas"),
        _ => (Class::Working, "pending"),
    };
    (class, word.to_owned(), String::new())
}

/// Corrects the progress of a service whose tasks are being replaced, or were not all replaced.
fn apply_update(service: &ServiceView, mut progress: Progress) -> Progress {
    match &service.update {
        Some(UpdateState::Paused(why)) => return Progress::failed("update paused", why),
        Some(UpdateState::RolledBack(why)) => return Progress::failed("rolled back", why),
        Some(UpdateState::RollingBack(why)) => {
            progress.class = Class::Working;
            progress.text = format!("rolling back {}", progress.text);
            progress.note.clone_from(why);
        }
        // The update decides what follows from a failure, unless the update itself is blocked.
        Some(UpdateState::Running)
            if progress.class == Class::Failed
                && !service.pending.values().any(|wait| wait.permanent) =>
        {
            progress.class = Class::Working;
        }
        Some(UpdateState::Running) | None => {}
    }
    // An outdated task may wait for something that will not happen.
    let outdated = service.tasks.values().filter(|view| !is_current(view));
    if let Some(wait) = outdated
        .filter_map(|view| view.waits.as_ref())
        .max_by_key(|wait| wait.permanent)
    {
        if wait.permanent {
            progress.class = Class::Failed;
        }
        if progress.note.is_empty() || wait.permanent {
            progress.note.clone_from(&wait.reason);
        }
    }
    let runs = |view: &TaskView| !is_current(view) && view.task.is_serving();
    if progress.class == Class::Failed && service.tasks.values().any(runs) {
        progress.note.push_str("; the old container keeps running");
    }
    progress
}

fn is_current(view: &TaskView) -> bool {
    view.current && !matches!(view.task.desired, DesiredState::Remove(_))
}

/// Returns whether these services have reached the goal. The result is `Pending` as long as one of them can make
/// progress, even if others have failed.
pub fn convergence(
    view: &StackView,
    names: &BTreeSet<String>,
    goal: Goal,
    now: Timestamp,
) -> Convergence {
    let health = &StackHealth::of(view);
    let mut failed = BTreeSet::new();
    let mut waiting = BTreeSet::new();
    let mut working = false;
    let mut look_again = None;
    for name in names {
        let Some(service) = view.services.get(name) else {
            // Another command has removed it.
            if goal != Goal::Stopped {
                failed.insert(name.as_str());
            }
            continue;
        };
        let progress = progress(health, service, goal, now);
        look_again = [look_again, progress.look_again]
            .into_iter()
            .flatten()
            .min();
        match progress.class {
            Class::Done => {}
            Class::Working => working = true,
            Class::Waiting => _ = waiting.insert(name.as_str()),
            Class::Failed => _ = failed.insert(name.as_str()),
        }
    }
    // Services that depend on a failed service have failed too, and so on.
    loop {
        let lost: Vec<&str> = waiting
            .iter()
            .copied()
            .filter(|name| depends_on_failure(health, view, name, &failed, now))
            .collect();
        if lost.is_empty() {
            break;
        }
        for name in lost {
            waiting.remove(name);
            failed.insert(name);
        }
    }
    match (working || !waiting.is_empty(), failed.is_empty()) {
        (true, _) => Convergence::Pending { look_again },
        (false, true) => Convergence::Reached,
        (false, false) => Convergence::Failed,
    }
}

/// Returns whether a dependency has failed, or has started but will not satisfy its condition.
fn depends_on_failure(
    health: &StackHealth<'_>,
    view: &StackView,
    name: &str,
    failed: &BTreeSet<&str>,
    now: Timestamp,
) -> bool {
    let cannot_satisfy = |service: &ServiceView, condition| {
        let judge = match condition {
            Condition::Started => return false,
            Condition::Healthy => Judge::Healthy,
            Condition::CompletedSuccessfully => Judge::Completed,
        };
        service
            .tasks
            .values()
            .filter(|task| is_current(task))
            .any(|task| {
                let replica = health
                    .replica(service, task)
                    .as_evidence(Timestamp::default());
                replica.verdict(judge, now) == Verdict::Fail
            })
    };
    let services = view.services.get(name).into_iter();
    let mut dependencies = services.flat_map(|service| &service.spec.compose.depends_on);
    dependencies.any(|(needed, dependency)| {
        let service = view.services.get(needed);
        let never = service.is_some_and(|service| cannot_satisfy(service, dependency.condition));
        dependency.required && (failed.contains(needed.as_str()) || never)
    })
}
