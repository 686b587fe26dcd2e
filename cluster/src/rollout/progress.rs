//! Decides whether a stack has reached its newest revision.

use crate::convergence::text::describe;
use crate::health::{Condition, Judge, Verdict};
use crate::limits::CRASH_LOOP_RECOVERY_MS;
use crate::{
    Gate, Guard, History, Phase, Revision, Rollout, RunState, Service, ServiceKey, StackName,
    State, Task, Timestamp, UpdateState,
};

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

/// How an earlier release has judged containers. A state has one only while it replays the log of that release.
#[derive(Debug)]
pub(crate) struct EarlierJudge {
    pub(crate) progress: fn(&State, &Service, &Task, Timestamp) -> RolloutProgress,
    /// See [`State::suspicion`].
    pub(crate) suspicion: fn(&super::watch::Watch, &Task) -> Option<String>,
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
            Some(Rollout::Failed(_)) => true,
            _ => false,
        };
        let services = services.map(|(key, service)| match service.run {
            RunState::Started if needs_start && self.runs_only_kept_tasks(&key, service) => {
                starting(&key.service, "running only an earlier version", None)
            }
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

    /// Returns whether a user has stopped the replicas of the newest version, as a script does that finds them unhealthy.
    fn runs_only_kept_tasks(&self, key: &ServiceKey, service: &Service) -> bool {
        let started = self.tasks_of(key);
        let mut started = started.filter(|task| *service.run_of(task.slot) == RunState::Started);
        !service.kept_tasks.is_empty() && !started.any(|task| service.has_version_of(task))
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
            true => !tasks.any(|task| self.has_completed(task)),
            false => {
                service.spec.has_shared_pre_start()
                    && !service.has_migrated
                    && !tasks.any(|task| task.status.phase >= Phase::Started)
            }
        };
        is_recent && is_due && service.size() > 0 && self.is_changed_by_newest(key, service)
    }

    /// Stopping the revision's own migration gives up on that revision. The user may also have stopped an earlier one that
    /// was in its way, and a restore stops all of them.
    fn stopped_migration_progress(&self, key: &ServiceKey, service: &Service) -> RolloutProgress {
        let name = &key.service;
        let has_begun = |task: &Task| service.is_current(task) && task.gate == Gate::Open;
        let mut jobs = self.jobs_of(&key.stack);
        let is_restoring = jobs.any(|(job, _)| self.is_being_restored(&job.service));
        match self.tasks_of(key).any(has_begun) && !self.is_migrating(key) && !is_restoring {
            true => RolloutProgress::Failed(format!("the migration of `{name}` was stopped")),
            false => starting(name, "stopped", None),
        }
    }

    /// Returns whether the newest revision has given a service another spec or other containers.
    pub(crate) fn is_changed_by_newest(&self, key: &ServiceKey, service: &Service) -> bool {
        let history = self.histories.get(&key.stack);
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

    /// Returns whether an old container is using its stop grace period.
    pub(crate) fn is_stopping_old(&self, stack: &StackName) -> bool {
        let stopping = self.lookup.stopping.get(stack).into_iter().flatten();
        let mut tasks = stopping.filter_map(|id| self.tasks.get(id));
        tasks.any(|task| self.is_up(task.node))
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
        let progress = |task: &Task| match self.earlier_judge {
            Some(judge) => (judge.progress)(self, service, task, now),
            None => self.task_progress(task, now),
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
        let is_trusted = |task: &Task| {
            self.replica(task)
                .fault_free_at(CRASH_LOOP_RECOVERY_MS, now)
                .is_none()
        };
        let has_recovered = || is_complete() && tasks().all(is_trusted);
        match (service.update.as_ref().map(|update| &update.state), worst) {
            (Some(UpdateState::RollingBack(_)), _) => starting(name, "rolling back", None),
            (_, failed @ RolloutProgress::Failed(_)) => failed,
            (Some(UpdateState::Paused(_)), RolloutProgress::Ready) if has_recovered() => {
                RolloutProgress::Ready
            }
            (Some(UpdateState::Paused(reason)), _) => RolloutProgress::Failed(reason.clone()),
            (Some(UpdateState::Running), silent @ RolloutProgress::Starting { .. })
                if tasks()
                    .any(|task| self.replica(task).condition(now) == Condition::NotListening) =>
            {
                silent
            }
            // The end of an update has its own time.
            (
                Some(UpdateState::Running),
                RolloutProgress::Ready | RolloutProgress::Starting { .. },
            ) => starting(name, "being updated", None),
            (_, RolloutProgress::Ready) if !is_complete() => starting(name, "starting", None),
            (_, worst) => worst,
        }
    }

    fn judge_of(&self, stack: &StackName) -> Judge {
        self.guard_of(stack).map_or(Judge::Wait, |_| Judge::Rollout)
    }

    /// Returns when the progress of any service may change only because time has passed.
    #[must_use]
    pub fn progress_changes_at(&self, stack: &StackName, now: Timestamp) -> Option<Timestamp> {
        // A healthy container only passes at its time, which matters once all others have.
        let tasks = self
            .judged_tasks(stack)
            .filter(|task| self.facts.contains_key(&task.id));
        let times = tasks.filter_map(|task| {
            self.evidence(task)
                .verdict(self.judge_of(stack), now)
                .look_again()
        });
        times.chain(self.recovers_at(stack, now)).min()
    }

    fn task_progress(&self, task: &Task, now: Timestamp) -> RolloutProgress {
        let name = &task.service.service;
        let replica = self.evidence(task);
        let reason = || {
            let (word, note) = describe(&replica);
            let verb = if task.final_exit().is_some() {
                ""
            } else {
                "is "
            };
            let colon = if note.is_empty() { "" } else { ": " };
            format!("`{name}` {verb}{word}{colon}{note}")
        };
        let fault = || format!("`{name}` {}", replica.describe_fault());
        let verdict = replica.verdict(self.judge_of(&task.service.stack), now);
        match (verdict, replica.condition(now)) {
            (Verdict::Pass, _) => RolloutProgress::Ready,
            // The loss of a node does not take back what a replica has achieved there.
            (_, Condition::Unknown) if task.is_ready() && self.migration_of(task).is_none() => {
                RolloutProgress::Ready
            }
            (Verdict::Fail, Condition::Blocked) => RolloutProgress::Blocked(fault()),
            (Verdict::Fail, Condition::Unstable) => RolloutProgress::Failed(fault()),
            (Verdict::Fail, Condition::CannotStart) if task.problem().is_some() => {
                RolloutProgress::Failed(fault())
            }
            (Verdict::Fail, _) => RolloutProgress::Failed(reason()),
            (Verdict::Wait(_), _) if replica.present().is_failing() => {
                RolloutProgress::Restarting(reason())
            }
            (Verdict::Wait(at), Condition::NotListening) => {
                starting(name, "not listening on its port", at)
            }
            (Verdict::Wait(at), _) => starting(name, "starting", at),
        }
    }
}

pub(crate) fn starting(
    service: &str,
    state: &str,
    look_again: Option<Timestamp>,
) -> RolloutProgress {
    RolloutProgress::Starting {
        look_again,
        reason: format!("`{service}` is {state}"),
    }
}
