//! Decides whether a stack has reached its newest revision. The rules for each task are those of `orc up --wait`.

pub(crate) mod blame;
pub mod convergence;
pub(crate) mod history;
pub(crate) mod migration;
pub(crate) mod update;
pub(crate) mod watch;

use serde::{Deserialize, Serialize};

use crate::convergence::task::{is_retrying, task_progress};
use crate::convergence::{Class, Goal};
use crate::{
    ClusterVersion, Gate, History, Pause, Phase, Revision, Rollout, RunState, Service, ServiceKey,
    StackName, State, Task, Timestamp, UpdateState,
};

/// The rules for a rollout that the engine supervises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutPolicy {
    /// Milliseconds until all services must be healthy, without the time for pulling images.
    pub timeout_ms: u64,
    /// Whether a failure restores the last successful revision.
    pub rolls_back: bool,
}

impl RolloutPolicy {
    /// Creates the rules.
    #[must_use]
    pub fn new(timeout: std::time::Duration, rolls_back: bool) -> Self {
        Self {
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            rolls_back,
        }
    }
}

/// The supervision of a running rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The rules.
    pub policy: RolloutPolicy,
    /// When the rollout fails. After a failure: when it ends.
    pub deadline: Timestamp,
    /// Since when images are being pulled, or the data is being saved. The deadline moves by that time.
    pub paused_at: Option<Timestamp>,
    /// Why it has failed.
    pub failure: Option<String>,
    /// Set while the deadline does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
}

impl Guard {
    pub(crate) fn new(policy: RolloutPolicy, now: Timestamp) -> Self {
        Self {
            policy,
            deadline: now.plus_ms(policy.timeout_ms),
            paused_at: None,
            failure: None,
            pause: None,
        }
    }

    /// Returns when commands stop waiting for the rollout, if an outside cause has paused it.
    #[must_use]
    pub fn stalls_at(&self) -> Option<Timestamp> {
        let pause = self.pause.as_ref().filter(|pause| pause.is_outside())?;
        let is_pulling = self.paused_at.is_some();
        (!is_pulling).then(|| pause.since.plus_ms(crate::limits::PAUSE_PATIENCE_MS))
    }
}

/// The scheduler's decisions about a revision that leave its result open, or confirm it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Supervision {
    /// The revision has worked for the whole time of its watch.
    EndWatch,
    /// Suspends the deadline. A revision that is being watched must become ready again.
    Pause(Pause),
    /// Starts the deadline again.
    Resume,
}

/// A rollout fails in two steps. Between them the engine reads the output of the failed container, which a rollback
/// removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutStep {
    /// Records the reason.
    Fail(String),
    /// Rolls back, or keeps the failed revision.
    End {
        /// The last line that the failed container has printed.
        output: Option<String>,
    },
}

/// The progress of a stack towards its newest revision, from best to worst. Each text names a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RolloutProgress {
    /// All services are ready, have completed, or were stopped by a user.
    Ready,
    /// A service is not ready yet.
    Starting {
        /// When to check again, because the result may change with time.
        look_again: Option<Timestamp>,
        /// The service and what it does.
        reason: String,
    },
    /// A container has exited, and will be restarted.
    Restarting(String),
    /// A container cannot start. Its agent will try again.
    Blocked(String),
    /// More time cannot help.
    Failed(String),
}

impl RolloutProgress {
    /// Returns why the stack is not ready.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Ready => "",
            Self::Starting { reason, .. }
            | Self::Restarting(reason)
            | Self::Blocked(reason)
            | Self::Failed(reason) => reason,
        }
    }

    /// Returns when the progress may change only because time has passed.
    #[must_use]
    pub fn look_again(&self) -> Option<Timestamp> {
        match self {
            Self::Starting { look_again, .. } => *look_again,
            _ => None,
        }
    }
}

fn is_in_revision(service: &Service) -> bool {
    !service.removing && !service.orphan && service.spec.one_off.is_none()
}

fn must_start(service: &Service, task: &Task) -> bool {
    task.is_wanted() && service.is_current(task) && *service.run_of(task.slot) == RunState::Started
}

impl State {
    /// Returns the stacks whose newest revision is still being applied.
    pub fn stacks_rolling_out(&self) -> impl Iterator<Item = &StackName> {
        self.undecided_stacks().filter(|name| {
            self.histories
                .get(*name)
                .is_some_and(History::is_rolling_out)
        })
    }

    /// Returns the stacks whose newest revision is being applied, is being watched, or has failed and may recover.
    pub fn undecided_stacks(&self) -> impl Iterator<Item = &StackName> {
        self.lookup.undecided()
    }

    /// Returns the supervision of a stack's running rollout.
    #[must_use]
    pub fn guard_of(&self, stack: &StackName) -> Option<&Guard> {
        self.histories.get(stack)?.guard()
    }

    /// Returns the progress of a stack at a time. Failures come first, because they explain all other waits.
    #[must_use]
    pub fn rollout_progress(&self, stack: &StackName, now: Timestamp) -> RolloutProgress {
        self.worst_progress(stack, self.services_of_revision(stack), now)
    }

    /// Like [`State::rollout_progress`], but without the services that were failing before the revision. The reason for a
    /// pause explains all failures and waits.
    #[must_use]
    pub fn judged_progress(&self, stack: &StackName, now: Timestamp) -> RolloutProgress {
        let progress = self.worst_progress(stack, self.judged_services(stack), now);
        match self.guard_of(stack).and_then(|guard| guard.pause.as_ref()) {
            Some(pause) if progress != RolloutProgress::Ready => RolloutProgress::Starting {
                look_again: progress.look_again(),
                reason: pause.reason.clone(),
            },
            _ => progress,
        }
    }

    /// Returns the worst progress among some services of a stack.
    #[must_use]
    pub fn worst_progress<'a>(
        &self,
        stack: &StackName,
        services: impl Iterator<Item = (ServiceKey, &'a Service)>,
        now: Timestamp,
    ) -> RolloutProgress {
        let guard = self.guard_of(stack);
        if let Some(failure) = guard.and_then(|guard| guard.failure.clone()) {
            return RolloutProgress::Failed(failure);
        }
        // A revision of `orc create` must not succeed before its changes have run, nor a failed one because it was stopped.
        let newest = self
            .histories
            .get(stack)
            .filter(|history| history.removed_at.is_none());
        let needs_start = match newest
            .and_then(History::newest)
            .map(|newest| &newest.rollout)
        {
            Some(Rollout::Running(_)) => guard.is_none(),
            Some(Rollout::Failed(_)) => self.supervises(),
            _ => false,
        };
        let services = services.map(|(key, service)| match service.run {
            RunState::Started => self.service_progress(&key, service, now),
            _ if self.awaits_stopped_migration(&key, service) => {
                self.stopped_migration_progress(&key, service)
            }
            _ if needs_start && self.is_changed_by_newest(&key, service) => {
                starting(&key.service, "stopped", None)
            }
            _ => RolloutProgress::Ready,
        });
        services.max().unwrap_or(RolloutProgress::Ready)
    }

    /// Returns whether a user has stopped a service during a supervised rollout, before the new migration had completed.
    fn awaits_stopped_migration(&self, key: &ServiceKey, service: &Service) -> bool {
        let history = self
            .histories
            .get(&key.stack)
            .filter(|history| history.guard().is_some());
        let is_recent = history
            .and_then(History::newest)
            .is_some_and(|newest| service.changed_at > newest.at);
        let mut tasks = self.tasks_of(key).filter(|task| service.is_current(task));
        let is_due = match self.is_migration(key, service) {
            true => !tasks.any(Task::has_completed),
            false => {
                service.spec.has_shared_pre_start()
                    && !service.has_migrated
                    && !tasks.any(|task| task.status.phase >= Phase::Started)
            }
        };
        self.supervises()
            && is_recent
            && is_due
            && service.size() > 0
            && self.is_changed_by_newest(key, service)
    }

    /// Stopping the revision's own migration gives up on that revision. The user may also have stopped an earlier one that
    /// was in its way.
    fn stopped_migration_progress(&self, key: &ServiceKey, service: &Service) -> RolloutProgress {
        let name = &key.service;
        let has_begun = |task: &Task| service.is_current(task) && task.gate == Gate::Open;
        match self.tasks_of(key).any(has_begun) && !self.is_migrating(key) {
            true => RolloutProgress::Failed(format!("the migration of `{name}` was stopped")),
            false => starting(name, "stopped", None),
        }
    }

    /// Returns whether the newest revision has given a service another spec or other containers.
    pub(crate) fn is_changed_by_newest(&self, key: &ServiceKey, service: &Service) -> bool {
        let history = self.histories.get(&key.stack);
        let history = history.filter(|_| self.cluster_version >= ClusterVersion::ANY_ORDER);
        let Some([.., before, newest]) = history.map(|history| &history.revisions[..]) else {
            return true;
        };
        let spec = |revision: &Revision| Some(revision.services.get(&key.service)?.spec);
        let is_new = |task: &Task| !service.is_current(task) || task.created_at >= newest.at;
        spec(before) != spec(newest) || self.tasks_of(key).any(is_new)
    }

    /// Returns whether a task of the newest revision is waiting for a registry.
    pub(crate) fn is_pulling(&self, stack: &StackName) -> bool {
        let pulling = self.lookup.pulling.get(stack).into_iter().flatten();
        pulling.filter_map(|id| self.tasks.get(id)).any(|task| {
            let service = self.service(&task.service);
            service.is_some_and(|service| is_in_revision(service) && must_start(service, task))
        })
    }

    /// Returns the services of the newest revision.
    pub fn services_of_revision<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> impl Iterator<Item = (ServiceKey, &'a Service)> {
        let services = self
            .stacks
            .get(stack)
            .into_iter()
            .flat_map(|stack| &stack.services);
        services
            .filter(|(_, service)| is_in_revision(service))
            .map(|(name, service)| (ServiceKey::new(stack, name), service))
    }

    /// Returns the tasks of a service that have its current spec and should run.
    pub(crate) fn tasks_to_start<'a>(
        &'a self,
        key: &ServiceKey,
        service: &'a Service,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.tasks_of(key).filter(|task| must_start(service, task))
    }

    /// Returns the progress of one service that should run.
    #[must_use]
    pub fn service_progress(
        &self,
        key: &ServiceKey,
        service: &Service,
        now: Timestamp,
    ) -> RolloutProgress {
        let name = &key.service;
        let tasks = || self.tasks_to_start(key, service);
        let goal = match self.is_migration(key, service) {
            true => Goal::Completed,
            false => Goal::Healthy,
        };
        let progress = |task: &Task| match self.supervises() && is_retrying(task) {
            true => starting(name, "starting", None),
            false => progress_of(task, goal, now),
        };
        let worst = tasks()
            .map(progress)
            .max()
            .unwrap_or(RolloutProgress::Ready);
        // Surplus and outdated containers must be gone, too.
        let is_complete = || {
            let stays = |task: &&Task| {
                *service.run_of(task.slot) == RunState::Started && self.is_up(task.node)
            };
            let wanted = service.started_slots().count();
            tasks().count() >= wanted && self.tasks_of(key).filter(stays).count() <= wanted
        };
        match (service.update.as_ref().map(|update| &update.state), worst) {
            (Some(UpdateState::RollingBack(_)), _) => starting(name, "rolling back", None),
            (_, failed @ RolloutProgress::Failed(_)) => failed,
            (Some(UpdateState::Paused(reason)), _) => RolloutProgress::Failed(reason.clone()),
            // The end of an update has its own time.
            (
                Some(UpdateState::Running),
                RolloutProgress::Ready | RolloutProgress::Starting { .. },
            ) => starting(name, "being updated", None),
            (_, RolloutProgress::Ready) if !is_complete() => starting(name, "starting", None),
            (_, worst) => worst,
        }
    }
}

fn starting(service: &str, state: &str, look_again: Option<Timestamp>) -> RolloutProgress {
    RolloutProgress::Starting {
        look_again,
        reason: format!("`{service}` is {state}"),
    }
}

fn progress_of(task: &Task, goal: Goal, now: Timestamp) -> RolloutProgress {
    let name = &task.service.service;
    let progress = task_progress(task, None, goal, now);
    let reason = || {
        let verb = if task.final_exit().is_some() {
            ""
        } else {
            "is "
        };
        let colon = if progress.note.is_empty() { "" } else { ": " };
        format!("`{name}` {verb}{}{colon}{}", progress.word, progress.note)
    };
    match (progress.class, task.problem().filter(|_| !progress.bad)) {
        (Class::Done, _) => RolloutProgress::Ready,
        (Class::Failed, Some(problem)) => {
            let reason = format!("`{name}` cannot start: {}", problem.message);
            match problem.retry_at {
                Some(_) => RolloutProgress::Blocked(reason),
                None => RolloutProgress::Failed(reason),
            }
        }
        (Class::Failed, None) => RolloutProgress::Failed(reason()),
        _ if progress.bad => RolloutProgress::Restarting(reason()),
        _ => starting(name, "starting", progress.look_again),
    }
}
