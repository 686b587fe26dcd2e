//! Decides whether a task may start: its dependencies must meet the conditions of `depends_on`, a backup with
//! `before_update` must be done, and no earlier migration may be running.

mod backup;

use cluster::compose_spec::Condition;
use cluster::health::{self, Judge, Replica, Verdict};
use cluster::{
    DesiredState, FIRST_SLOT, Health, RunState, Service, ServiceKey, State, Task, Update,
    UpdateState,
};

use crate::wait::WaitReason;

/// The reason why a task starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Start {
    /// Its version is new, or a user has asked for the start.
    First,
    /// It continues the work of a task that had to leave its node.
    Failover,
}

/// The event that a task waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Dependency(Condition),
    Backup,
    Migration,
}

/// Another service that keeps the tasks of a service from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocker {
    service: String,
    awaited: Awaited,
    is_stopped: bool,
    /// Why the condition is not met; empty if there is nothing to add.
    detail: String,
    permanent: bool,
}

impl Blocker {
    fn migration(service: &str, failure: Option<&str>) -> Self {
        Self {
            service: service.to_owned(),
            awaited: Awaited::Migration,
            is_stopped: false,
            detail: failure.unwrap_or_default().to_owned(),
            permanent: failure.is_some(),
        }
    }

    pub(crate) fn is_migration(&self) -> bool {
        matches!(
            self.awaited,
            Awaited::Migration | Awaited::Dependency(Condition::CompletedSuccessfully)
        )
    }

    pub(crate) fn is_backup(&self) -> bool {
        self.awaited == Awaited::Backup
    }

    /// Returns the service in `depends_on` whose condition is not met, if that is the reason.
    pub(crate) fn dependency(&self) -> Option<&str> {
        matches!(self.awaited, Awaited::Dependency(_)).then_some(&self.service)
    }

    /// Says why a new task waits: ``waiting for `db` to become healthy``.
    pub(crate) fn start_reason(&self) -> WaitReason {
        let name = &self.service;
        let condition = match self.awaited {
            Awaited::Dependency(Condition::Started) => "to start",
            Awaited::Dependency(Condition::Healthy) => "to become healthy",
            Awaited::Dependency(Condition::CompletedSuccessfully) => "to complete",
            Awaited::Backup => "to be backed up",
            Awaited::Migration => "to finish its migration",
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
        let condition = match self.awaited {
            Awaited::Dependency(Condition::Started) => "has started",
            Awaited::Dependency(Condition::Healthy) => "is healthy",
            Awaited::Dependency(Condition::CompletedSuccessfully) => "has completed",
            Awaited::Backup => "is backed up",
            Awaited::Migration => "has finished its migration",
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
pub(crate) fn check(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    start: Start,
) -> Option<Blocker> {
    if let Some((job, has_failed)) = state.awaited_backup(key) {
        return Some(Blocker::backup(state, job, has_failed));
    }
    let mut pending = earlier_migration(state, key, service, start);
    for (name, dependency) in &service.effective_spec().compose.depends_on {
        let target = ServiceKey::new(&key.stack, name);
        let Some(found) = state
            .service(&target)
            .filter(|found| !found.removing && found.size() > 0)
        else {
            continue;
        };
        // Docker Compose has replaced the dependency's containers, and orders their start itself.
        if found.run == RunState::Absent && state.compose_replicas(&target).next().is_some() {
            continue;
        }
        if start == Start::Failover && allows_failover(state, &target, dependency.condition) {
            continue;
        }
        let is_stopped = found.run != RunState::Started;
        let progress = if is_stopped {
            Progress::Failed(String::new())
        } else {
            progress(state, &target, found, dependency.condition)
        };
        let blocker = |detail, permanent| Blocker {
            service: name.clone(),
            awaited: Awaited::Dependency(dependency.condition),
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

/// Keeps a service from creating or starting tasks until the containers that its stack has displaced are gone. These
/// may have its names and ports, and write to its volumes, also if the service has been renamed since.
pub(crate) fn check_displaced(state: &State, key: &ServiceKey) -> Result<(), WaitReason> {
    let mut containers = state.compose_containers(&key.stack);
    let text = if let Some(replica) =
        containers.find(|found| found.service.removing && !found.labels.is_one_off)
    {
        format!("`{}`, which Docker Compose created", replica.name())
    } else if let Some(name) = state.stopping_server(key) {
        format!("`{name}`, which has the same database files")
    } else if let Some(writer) = state.removed_exclusive_task(key) {
        let wait = wait_for_end_of(state, writer);
        let text = format!(
            "{} (`{}`, which is exclusive too)",
            wait.text,
            writer.container_name()
        );
        return Err(WaitReason { text, ..wait });
    } else {
        return Ok(());
    };
    Err(WaitReason::transient(format!("stopping container {text}")))
}

/// Describes the wait for an old container.
pub(crate) fn wait_for_end_of(state: &State, old: &Task) -> WaitReason {
    let (text, needs_node) = if !matches!(old.desired, cluster::DesiredState::Remove(_)) {
        ("waiting for the old container to stop".to_owned(), false)
    } else if let Some(node) = state
        .nodes
        .get(&old.node)
        .filter(|node| node.state.is_down())
    {
        let name = node.name();
        let text =
            format!("waiting for the lease of the old container on node `{name}`, which is down");
        (text, node.lease == cluster::Lease::Extended)
    } else if let Some(problem) = old.problem().filter(|_| old.is_stuck()) {
        (format!("the old container was {}", problem.message), true)
    } else {
        ("stopping the old container".to_owned(), false)
    };
    WaitReason {
        needs_node,
        ..WaitReason::transient(text)
    }
}

/// Returns whether a dependency is good enough for a service that was running already.
fn allows_failover(state: &State, key: &ServiceKey, condition: Condition) -> bool {
    condition == Condition::CompletedSuccessfully
        || (state.tasks_of(key)).any(|task| task.is_ready() && state.is_up(task.node))
}

/// Keeps a migration from starting while one of an earlier revision runs. That one may have another name or slot.
fn earlier_migration(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    start: Start,
) -> Option<Blocker> {
    let is_outdated = |task: &Task| {
        let service = state.service(&task.service);
        service.is_none_or(|service| {
            service.removing || !service.has_version_of(task) || !service.wants_slot(task.slot)
        })
    };
    let earlier = state.earlier_migrations(&key.stack).find(|migration| {
        let task = migration.task;
        migration.is_shared()
            && is_outdated(task)
            && (migration.is_working() || !state.is_up(task.node))
    })?;
    let runs_steps =
        service.spec.has_shared_pre_start() && !service.has_migrated && start == Start::First;
    (runs_steps || state.is_migration(key, service))
        .then(|| Blocker::migration(&earlier.task.service.service, None))
}

/// Keeps the other replicas from starting until the first one has run the `pre_start` steps that they share. Only the
/// scheduler can order replicas on different nodes.
pub(crate) fn shared_steps(state: &State, key: &ServiceKey, service: &Service) -> Option<Blocker> {
    if !service.spec.has_shared_pre_start()
        || service.has_migrated
        || *service.run_of(FIRST_SLOT) != RunState::Started
        || state.is_failover(key, service, FIRST_SLOT)
    {
        return None;
    }
    let first = state
        .tasks_in_slot(key, FIRST_SLOT)
        .find(|task| service.has_version_of(task) && task.is_wanted());
    match first.map(|task| progress_of(&state.replica(task), Condition::Started)) {
        Some(Progress::Met) => None,
        Some(Progress::Failed(why)) => Some(Blocker::migration(&key.service, Some(&why))),
        Some(Progress::Pending(_)) | None => Some(Blocker::migration(&key.service, None)),
    }
}

fn progress(state: &State, key: &ServiceKey, service: &Service, condition: Condition) -> Progress {
    let mut ready = 0;
    // Replicas that a user stopped do not count.
    let mut expected = service.started_slots().count();
    let mut pending = None;
    let tasks = state
        .tasks_of(key)
        .filter(|task| service.is_current(task) && *service.run_of(task.slot) == RunState::Started);
    for task in tasks {
        // A completed task does not run again, so the state of its node does not matter.
        let is_unknown = !state.is_up(task.node) && !state.has_completed(task);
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
        match progress_of(&state.replica(task), condition) {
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

fn progress_of(replica: &Replica<'_>, condition: Condition) -> Progress {
    let task = replica.task;
    let has_no_check = task.container().is_some_and(|it| it.health == Health::None);
    match condition {
        _ if replica.meets(condition) => Progress::Met,
        Condition::Started => match task.final_exit().and_then(|exit| exit.error.as_ref()) {
            Some(error) => Progress::Failed(format!("it failed to start: {error}")),
            None => preparing(task),
        },
        Condition::Healthy if task.is_running() && has_no_check => {
            Progress::Failed("it has no health check".to_owned())
        }
        Condition::Healthy => unmet(Judge::Healthy, replica),
        Condition::CompletedSuccessfully => unmet(Judge::Completed, &replica.as_awaited()),
    }
}

/// Explains a condition that is not met. A dependency that has crashed may still succeed.
fn unmet(judge: Judge, replica: &Replica<'_>) -> Progress {
    let present = replica.present();
    match (judge.of(present), present) {
        (Verdict::Fail, health::Condition::Unhealthy) => {
            Progress::Failed(match replica.failed_checks() {
                1 => "1 health check failed".to_owned(),
                count => format!("{count} health checks failed"),
            })
        }
        (Verdict::Fail, health::Condition::Resting) => {
            Progress::Failed("it always restarts".to_owned())
        }
        (Verdict::Fail, _) if replica.task.problem().is_none() => {
            Progress::Failed(format!("it {}", replica.describe_fault()))
        }
        _ => preparing(replica.task),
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
