//! Decides whether a task may start: its dependencies must meet the conditions of `depends_on`, and a backup with
//! `before_update` must be done.

use cluster::compose_spec::Condition;
use cluster::{
    ContainerState, DesiredState, Health, RunState, Service, ServiceKey, State, Task, Update,
    UpdateState,
};

use crate::wait::WaitReason;

/// A dependency that keeps the tasks of a service from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocker {
    service: String,
    /// `None` for the backup of the service.
    condition: Option<Condition>,
    is_stopped: bool,
    /// Why the condition is not met; empty if there is nothing to add.
    detail: String,
    permanent: bool,
}

impl Blocker {
    pub(crate) fn is_backup(&self) -> bool {
        self.condition.is_none()
    }

    /// Says why a new task waits: ``waiting for `db` to become healthy``.
    pub(crate) fn start_reason(&self) -> WaitReason {
        let name = &self.service;
        let condition = match self.condition {
            Some(Condition::Started) => "to start",
            Some(Condition::Healthy) => "to become healthy",
            Some(Condition::CompletedSuccessfully) => "to complete",
            None => "to be backed up",
        };
        if self.is_stopped {
            let text = format!("waiting for `{name}`, which is stopped; run `orc start {name}`");
            return self.reason(text);
        }
        self.reason(self.with_detail(format!("waiting for `{name}` {condition}")))
    }

    /// Says why an outdated task keeps running: ``will be replaced once `db` is healthy``.
    pub(crate) fn replacement_reason(&self) -> WaitReason {
        let name = &self.service;
        let condition = match self.condition {
            Some(Condition::Started) => "has started",
            Some(Condition::Healthy) => "is healthy",
            Some(Condition::CompletedSuccessfully) => "has completed",
            None => "is backed up",
        };
        let text = format!("will be replaced once `{name}` {condition}");
        if self.is_stopped {
            return self.reason(format!("{text}; run `orc start {name}`"));
        }
        self.reason(self.with_detail(text))
    }

    fn with_detail(&self, text: String) -> String {
        if self.detail.is_empty() {
            text
        } else {
            format!("{text} ({})", self.detail)
        }
    }

    fn reason(&self, text: String) -> WaitReason {
        WaitReason {
            needs_node: false,
            text,
            permanent: self.permanent,
        }
    }
}

/// How far a dependency is from meeting its condition.
enum Progress {
    Met,
    /// With details for the user, or an empty text.
    Pending(String),
    /// The condition cannot be met without a user's help.
    Failed(String),
}

/// Returns the dependency that the tasks of a service have to wait for, or `None` if they may start.
/// As in Docker Compose, a dependency that does not exist (`--no-deps`, a disabled profile) or has no
/// replicas does not block.
pub(crate) fn check(state: &State, key: &ServiceKey, service: &Service) -> Option<Blocker> {
    if let Some((job, has_failed)) = state.awaited_backup(key) {
        let (name, run) = (
            &job.service.service,
            state.jobs.get(job).and_then(|own| own.failure()),
        );
        let failed = |run: &cluster::jobs::Run| {
            format!("{}; `orc backup run {name}` tries again", run.detail)
        };
        return Some(Blocker {
            service: name.clone(),
            condition: None,
            is_stopped: false,
            detail: run.filter(|_| has_failed).map(failed).unwrap_or_default(),
            permanent: has_failed,
        });
    }
    let mut pending = None;
    for (name, dependency) in &service.spec.compose.depends_on {
        let target = ServiceKey::new(&key.stack, name);
        let Some(found) = state
            .service(&target)
            .filter(|found| !found.removing && found.size() > 0)
        else {
            continue;
        };
        let is_stopped = found.run != RunState::Started;
        let progress = if is_stopped {
            Progress::Failed(String::new())
        } else {
            progress(state, &target, found, dependency.condition)
        };
        let blocker = |detail, permanent| Blocker {
            service: name.clone(),
            condition: Some(dependency.condition),
            is_stopped,
            detail,
            permanent,
        };
        match progress {
            Progress::Met => {}
            Progress::Failed(_) if !dependency.required => {}
            Progress::Failed(detail) => return Some(blocker(detail, true)),
            Progress::Pending(detail) => {
                pending.get_or_insert_with(|| blocker(detail, false));
            }
        }
    }
    pending
}

fn progress(state: &State, key: &ServiceKey, service: &Service, condition: Condition) -> Progress {
    let check: fn(&Task) -> Progress = match condition {
        Condition::Started => started,
        Condition::Healthy => healthy,
        Condition::CompletedSuccessfully => completed,
    };
    let mut ready = 0;
    // Replicas that a user stopped do not count.
    let mut expected = service.started_slots().count();
    let mut pending = None;
    let tasks = state
        .tasks_of(key)
        .filter(|task| service.is_current(task) && *service.run_of(task.slot) == RunState::Started);
    for task in tasks {
        // A completed task does not run again, so the state of its node does not matter.
        let is_unknown = !state.is_up(task.node) && !task.has_completed();
        if is_unknown && service.spec.is_global() && expected > 1 {
            // The tasks on the other nodes are enough.
            expected -= 1;
            continue;
        }
        if is_unknown {
            // The last report may be outdated, and the task may be recreated on another node.
            pending.get_or_insert("its node is down".to_owned());
            continue;
        }
        match check(task) {
            Progress::Met => ready += 1,
            Progress::Pending(detail) => {
                pending.get_or_insert(detail);
            }
            failed @ Progress::Failed(_) => return failed,
        }
    }
    if pending.is_none() && ready >= expected {
        return Progress::Met;
    }
    if let Some(Update {
        state: UpdateState::Paused(why),
        ..
    }) = &service.update
    {
        return Progress::Failed(format!("its update is paused: {why}"));
    }
    Progress::Pending(pending.unwrap_or_default())
}

/// Checks that the current generation was started once; it may have exited since.
fn started(task: &Task) -> Progress {
    let Some(container) = task.container().filter(|c| c.generation >= task.generation) else {
        return preparing(task);
    };
    match &container.exit {
        Some(exit) if container.state == ContainerState::Exited && exit.error.is_some() => {
            Progress::Failed(format!(
                "it failed to start: {}",
                exit.error.as_deref().unwrap_or_default()
            ))
        }
        _ if container.state == ContainerState::Created => Progress::Pending(String::new()),
        _ => Progress::Met,
    }
}

fn healthy(task: &Task) -> Progress {
    if let Some(exit) = task.final_exit() {
        return Progress::Failed(format!("it exited with code {}", exit.code));
    }
    if !task.is_running() {
        return preparing(task);
    }
    match task.container().map(|container| &container.health) {
        Some(Health::Healthy) => Progress::Met,
        Some(Health::Unhealthy {
            failing_streak: 1, ..
        }) => Progress::Failed("1 health check failed".to_owned()),
        Some(Health::Unhealthy { failing_streak, .. }) => {
            Progress::Failed(format!("{failing_streak} health checks failed"))
        }
        Some(Health::None) => Progress::Failed("it has no health check".to_owned()),
        Some(Health::Starting) | None => Progress::Pending(String::new()),
    }
}

fn completed(task: &Task) -> Progress {
    match task.final_exit() {
        Some(exit) if exit.code == 0 => Progress::Met,
        Some(exit) => Progress::Failed(format!("it exited with code {}", exit.code)),
        None => preparing(task),
    }
}

/// Returns what the agent reports about a task that has not started yet.
fn preparing(task: &Task) -> Progress {
    match task.problem() {
        Some(problem) if problem.retry_at.is_none() && task.desired == DesiredState::Run => {
            Progress::Failed(problem.message.clone())
        }
        Some(problem) => Progress::Pending(problem.message.clone()),
        None => Progress::Pending(String::new()),
    }
}
