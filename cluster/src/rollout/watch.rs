//! Watches a revision after its services became ready, because many releases crash only after a few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::{
    LOOP_RESTARTS, QUICK_CRASHES, QUICK_RUN_MS, WATCH_DOWN_MS, WATCH_EXIT_MS, WATCH_MS,
};
use crate::problems::is_crash;
use crate::{
    ContainerState, Exit, Health, History, Problem, Revision, Rollout, RolloutPolicy, RunState,
    ServiceKey, StackName, State, Task, TaskId, Timestamp,
};

/// What is needed to judge the revisions of a stack, beside their results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assessment {
    /// Set while the newest revision has succeeded, but can still fail.
    pub(crate) watch: Option<Watch>,
    /// The services that were failing before the newest revision, which did not change them. They do not count.
    pub(crate) excused: BTreeSet<String>,
    /// The successful revisions that were replaced before their watch had ended.
    pub(crate) unproven: BTreeSet<u64>,
}

/// The time after a rollout in which its revision can still fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watch {
    pub(crate) since: Timestamp,
    pub(crate) period_ms: u64,
    /// The rules of the rollout, if the engine supervised it.
    pub(crate) policy: Option<RolloutPolicy>,
    /// The restarts of containers before the watch.
    pub(crate) restarts: BTreeMap<TaskId, u32>,
}

/// The state of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchProgress {
    /// The revision can still fail.
    Pending {
        /// When to check again if nothing changes.
        look_again: Option<Timestamp>,
    },
    /// The revision works.
    Passed,
    /// A service crash-loops or stays down.
    Failed {
        /// The service.
        service: ServiceKey,
        /// What happened to it.
        reason: String,
    },
}

impl History {
    /// Returns whether a revision has succeeded, but can still fail because the engine is watching it.
    #[must_use]
    pub fn is_watched(&self, revision: &Revision) -> bool {
        let is_newest = |newest: &Revision| newest.number == revision.number;
        self.assessment.watch.is_some() && self.newest().is_some_and(is_newest)
    }

    /// Returns the services that do not count for the newest revision, because they were failing before it.
    #[must_use]
    pub fn excused(&self) -> &BTreeSet<String> {
        &self.assessment.excused
    }

    /// Returns whether the result of the newest revision can still change. A failed one may recover at any time.
    pub(crate) fn is_undecided(&self) -> bool {
        let newest = self.newest().filter(|_| self.removed_at.is_none());
        self.assessment.watch.is_some()
            || newest.is_some_and(|newest| {
                matches!(newest.rollout, Rollout::Running(_) | Rollout::Failed(_))
            })
    }

    /// Returns the unproven revisions that have the same content as the newest one.
    pub(crate) fn unproven_twins(&self) -> BTreeSet<u64> {
        let is_twin = |number: &u64| {
            let pair = self.revision(*number).zip(self.newest());
            pair.is_some_and(|(other, newest)| self.has_same_content(other, newest))
        };
        let unproven = self.assessment.unproven.iter().copied();
        unproven.filter(is_twin).collect()
    }
}

impl Task {
    /// Returns the last exit in the present generation if it was a crash, and the number of exits in that generation.
    fn last_crash(&self) -> Option<(&Exit, u32)> {
        let container = self
            .container()
            .filter(|container| container.generation >= self.generation)?;
        let exits = (container.restarts).saturating_add(u32::from(!container.is_alive()));
        let exit = container.exit.as_ref().filter(|_| exits > 0)?;
        // A container that runs again shows how long it had to wait for that.
        let state = match container.started_at.filter(|_| container.is_alive()) {
            Some(at) => ContainerState::Restarting { at },
            None => container.state,
        };
        is_crash(self, state, exit).then_some((exit, exits))
    }

    /// Returns whether the container has crashed, and is waiting for its restart.
    pub(crate) fn is_backing_off(&self) -> bool {
        let state = self.container().map(|container| container.state);
        matches!(state, Some(ContainerState::Restarting { .. })) && self.last_crash().is_some()
    }

    /// Returns when the container will have run long enough after a crash to be trusted, unless it already has.
    pub(crate) fn recovers_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.last_crash()?;
        let end = self.container()?.started_at?.end_after(WATCH_MS, now);
        (now < end).then_some(end)
    }

    /// Returns why a container is not working, and for how many milliseconds after its last report a watch tolerates that.
    fn outage(&self) -> Option<(String, u64)> {
        let name = &self.service.service;
        // The agent may still be retrying something that a running container can do without, such as one of its ports.
        let is_fatal = |problem: &&Problem| !self.is_running() || problem.retry_at.is_none();
        if let Some(problem) = self.problem().filter(is_fatal) {
            let reason = format!("`{name}` cannot start: {}", problem.message);
            return Some((reason, WATCH_DOWN_MS));
        }
        let container = self.container()?;
        match (self.last_crash(), &container.health) {
            (Some((exit, _)), _) if self.final_exit().is_some() => {
                Some((format!("`{name}` {exit}"), WATCH_EXIT_MS))
            }
            (Some((exit, _)), _) if !container.is_alive() => {
                Some((format!("`{name}` {exit}"), WATCH_DOWN_MS))
            }
            (
                _,
                Health::Unhealthy {
                    output,
                    failing_streak,
                },
            ) if self.is_running() => {
                let reason = format!("`{name}` is unhealthy: {}", output.trim());
                let patience_ms = WATCH_DOWN_MS.saturating_sub(self.unhealthy_ms(*failing_streak));
                Some((reason.trim_end_matches([':', ' ']).to_owned(), patience_ms))
            }
            _ => None,
        }
    }

    /// Returns whether the last health check has failed, but the container has retries left.
    fn is_becoming_unhealthy(&self) -> bool {
        let last_check = self
            .container()
            .and_then(|container| container.checks.last());
        self.is_ready() && last_check.is_some_and(|check| check.code != 0)
    }

    /// Estimates for how long a container has been unhealthy. Each failed check is a new report, so its time does not tell.
    fn unhealthy_ms(&self, failing_streak: u32) -> u64 {
        const DEFAULT_RETRIES: u64 = 3;
        const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
        let check = self.spec.compose.healthcheck.as_ref();
        let retries = check
            .and_then(|check| check.retries)
            .unwrap_or(DEFAULT_RETRIES);
        let interval = check
            .and_then(|check| check.interval)
            .map_or(DEFAULT_INTERVAL, |interval| interval.to_std());
        let later_checks = u64::from(failing_streak).saturating_sub(retries);
        later_checks.saturating_mul(interval.as_millis().try_into().unwrap_or(u64::MAX))
    }
}

impl Watch {
    /// Returns the last crash of a task during the watch, and the number of those crashes.
    fn crashes<'a>(&self, task: &'a Task) -> Option<(&'a Exit, u32)> {
        let (exit, exits) = task.last_crash()?;
        let before = self.restarts.get(&task.id).copied().unwrap_or_default();
        (exits > before).then(|| (exit, exits - before))
    }

    /// Returns why a task fails the watch.
    fn failure(&self, task: &Task, now: Timestamp) -> Option<String> {
        if let Some((exit, count)) = self.crashes(task) {
            // A short outage of a database causes several quick crashes. They must go on for long enough that a lost
            // node is recognized as their cause.
            let started_at = task.container()?.started_at.unwrap_or(exit.at);
            let is_quick = exit.at.ms_since(started_at) < QUICK_RUN_MS;
            if count
                >= if is_quick {
                    QUICK_CRASHES
                } else {
                    LOOP_RESTARTS
                }
            {
                return Some(crash_loop(task, exit, count));
            }
        }
        let (reason, patience_ms) = task.outage()?;
        (now >= task.status.at.end_after(patience_ms, now)).then_some(reason)
    }
}

fn crash_loop(task: &Task, exit: &Exit, count: u32) -> String {
    let name = &task.service.service;
    format!("`{name}` crashed {count} times, and last {exit}")
}

impl State {
    /// Returns the state of the watch over a stack's newest revision, if there is one.
    #[must_use]
    pub fn watch_progress(&self, stack: &StackName, now: Timestamp) -> Option<WatchProgress> {
        let watch = self.histories.get(stack)?.assessment.watch.as_ref()?;
        let mut times = vec![watch.since.end_after(watch.period_ms, now)];
        let mut is_in_doubt = false;
        for task in self.watched_tasks(stack, now) {
            if let Some(reason) = watch.failure(task, now) {
                let service = task.service.clone();
                return Some(WatchProgress::Failed { service, reason });
            }
            is_in_doubt |= task.is_becoming_unhealthy();
            let outage = task.outage();
            times.extend(outage.map(|(_, ms)| task.status.at.end_after(ms, now)));
            match self.monitor_end(task, now) {
                Some(end) => times.push(end),
                None if watch.crashes(task).is_some() => {
                    times.extend(task.recovers_at(now));
                    is_in_doubt |= !task.is_ready();
                }
                None => {}
            }
        }
        let look_again = times.into_iter().filter(|time| now < *time).min();
        Some(
            match look_again.is_some() || is_in_doubt || self.is_release_interrupted(stack) {
                true => WatchProgress::Pending { look_again },
                false => WatchProgress::Passed,
            },
        )
    }

    /// Returns why a revision should count as failed although its watch is cut short.
    pub(crate) fn suspicion(&self, stack: &StackName, now: Timestamp) -> Option<String> {
        let watch = self.histories.get(stack)?.assessment.watch.as_ref()?;
        self.watched_tasks(stack, now)
            .find_map(|task| match watch.crashes(task) {
                Some((exit, count @ 2..)) => Some(crash_loop(task, exit, count)),
                _ => task.outage().map(|(reason, _)| reason),
            })
    }

    /// Returns when all containers of a stack will have run long enough after their last crash, unless they already have.
    #[must_use]
    pub fn recovers_at(&self, stack: &StackName, now: Timestamp) -> Option<Timestamp> {
        let tasks = self.judged_tasks(stack);
        tasks.filter_map(|task| task.recovers_at(now)).max()
    }

    /// Returns the tasks that should run for the newest revision, on nodes that are up.
    pub(crate) fn judged_tasks<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> impl Iterator<Item = &'a Task> {
        let services = self.judged_services(stack);
        let started = services.filter(|(_, service)| service.run == RunState::Started);
        started
            .flat_map(|(key, service)| self.tasks_to_start(&key, service))
            .filter(|task| self.is_up(task.node))
    }

    fn watched_tasks<'a>(
        &'a self,
        stack: &'a StackName,
        now: Timestamp,
    ) -> impl Iterator<Item = &'a Task> {
        self.judged_tasks(stack)
            .filter(move |task| self.monitor_end(task, now).is_none_or(|end| now < end))
    }

    /// Returns the end of the time that `update_config.monitor` sets for a task that the newest revision has started.
    pub(crate) fn monitor_end(&self, task: &Task, now: Timestamp) -> Option<Timestamp> {
        let monitor_ms = task.spec.monitor_ms()?;
        let newest = self.histories.get(&task.service.stack)?.newest()?;
        let ready_at = task.ready_at.filter(|at| *at >= newest.at)?;
        Some(ready_at.end_after(monitor_ms, now))
    }
}
