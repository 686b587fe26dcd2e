//! Decides whether a stack has reached its newest revision. The rules for each task are those of `orc up --wait`.

use serde::{Deserialize, Serialize};

use crate::convergence::task::task_progress;
use crate::convergence::{Class, Goal};
use crate::{
    ClusterVersion, Revision, RunState, Service, ServiceKey, StackName, State, Task, Timestamp,
    UpdateState,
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
        self.lookup.rolling_out()
    }

    /// Returns the supervision of a stack's running rollout.
    #[must_use]
    pub fn guard_of(&self, stack: &StackName) -> Option<&Guard> {
        self.histories.get(stack)?.guard()
    }

    /// Returns the progress of a stack at a time. Failures come first, because they explain all other waits.
    #[must_use]
    pub fn rollout_progress(&self, stack: &StackName, now: Timestamp) -> RolloutProgress {
        let guard = self.guard_of(stack);
        if let Some(failure) = guard.and_then(|guard| guard.failure.clone()) {
            return RolloutProgress::Failed(failure);
        }
        // A revision of `orc create` must not succeed before its changes have run.
        let needs_start = guard.is_none()
            && self
                .histories
                .get(stack)
                .is_some_and(|history| history.is_rolling_out());
        let services = self
            .services_of_revision(stack)
            .map(|(key, service)| match service.run {
                RunState::Started => self.service_progress(&key, service, now),
                _ if needs_start && self.is_changed_by_newest(&key, service) => {
                    starting(&key.service, "stopped", None)
                }
                _ => RolloutProgress::Ready,
            });
        services.max().unwrap_or(RolloutProgress::Ready)
    }

    /// Returns whether the newest revision has given a service another spec or other containers.
    fn is_changed_by_newest(&self, key: &ServiceKey, service: &Service) -> bool {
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
        key: &'a ServiceKey,
        service: &'a Service,
    ) -> impl Iterator<Item = &'a Task> {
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
        let worst = tasks()
            .map(|task| progress_of(task, now))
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

fn progress_of(task: &Task, now: Timestamp) -> RolloutProgress {
    let name = &task.service.service;
    let progress = task_progress(task, None, Goal::Healthy, now);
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
