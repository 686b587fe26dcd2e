//! Watches a revision after its services became ready, because many releases crash only after a few seconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::silence::Silences;
use crate::health::{Cause, Condition, Judge, Replica, Verdict};
use crate::limits::{CRASH_LOOP_RECOVERY_MS, FOLLOW_UP_MS, REPORT_MS, WATCH_DOWN_MS, WATCH_MS};
use crate::{
    History, Revision, RolloutPolicy, RunState, StackName, State, Task, TaskId, Timestamp,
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
    /// Whether the newest revision, or the one that it rolls back, was called into question after a command had
    /// reported its success.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_late: bool,
    /// Since when a route that worked before the newest revision has been failing, and how.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) route_fault: Option<(Timestamp, String)>,
    /// The routes that a watch has found leading to open ports. The proxies know only of requests, and forget them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) open_routes: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub(crate) silences: Silences,
}

/// The time after a rollout in which its revision can still fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watch {
    pub(crate) since: Timestamp,
    pub(crate) period_ms: u64,
    /// The rules of the rollout, if the engine supervised it.
    pub(crate) policy: Option<RolloutPolicy>,
    /// The restarts of containers before a watch of release 0.4. A client of 0.5 cannot read a history without this field.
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
    /// A service crash-loops or stays down, or a route fails, in this way.
    Failed(String),
}

impl History {
    /// Returns whether a revision has succeeded, but can still fail because the engine is watching it.
    #[must_use]
    pub fn is_watched(&self, revision: &Revision) -> bool {
        self.assessment.watch.is_some() && self.has_newest(revision.number)
    }

    /// Returns the services that do not count for the newest revision, because they were failing before it.
    #[must_use]
    pub fn excused(&self) -> &BTreeSet<String> {
        &self.assessment.excused
    }
}

impl Assessment {
    /// Returns until when the watch follows up on a replica, or `None` if its trouble did not begin within `ms` after `start`.
    /// It must work for a whole watch period after each downtime, and after a move to another node.
    fn followed_until(
        &self,
        replica: &Replica<'_>,
        (start, ms): (Timestamp, u64),
        now: Timestamp,
    ) -> Option<Timestamp> {
        let task = replica.task;
        let has_moved = task.created_at > self.watch.as_ref()?.since;
        let end = self.silences.end_after(start, ms, now);
        let limit = end.plus_ms(FOLLOW_UP_MS);
        // The report of a first exit proves that the container ran until then, even if nobody was listening.
        let latest_start = match !has_moved && replica.is_down_after_first_run() {
            true => start.end_after(ms, now),
            false => end,
        };
        let downtimes = replica
            .downtimes()
            .iter()
            .filter(|downtime| downtime.cause != Cause::Completed);
        let periods = downtimes.map(|downtime| (downtime.since, downtime.until));
        let mut followed_until = None;
        for (since, until) in has_moved
            .then_some((task.created_at, task.ready_at))
            .into_iter()
            .chain(periods)
        {
            if since > followed_until.unwrap_or(latest_start) {
                return None;
            }
            let recovered_at = until.map_or(limit, |at| {
                self.silences.end_after(at, WATCH_MS + REPORT_MS, now)
            });
            followed_until = Some(recovered_at.clamp(end, limit));
        }
        followed_until
    }
}

impl Watch {
    /// Returns the start and the length of the time in which the report of a new fault counts, without silences.
    fn period(&self) -> (Timestamp, u64) {
        (self.since, self.period_ms.saturating_add(REPORT_MS))
    }
}

impl Replica<'_> {
    fn named_fault(&self) -> String {
        format!("`{}` {}", self.task.service.service, self.describe_fault())
    }
}

impl State {
    pub(crate) fn watch_of(&self, stack: &StackName) -> Option<&Watch> {
        self.histories.get(stack)?.assessment.watch.as_ref()
    }

    /// Returns the time until which the report of a new fault counts, if a stack's newest revision is being watched.
    #[must_use]
    pub fn watch_end(&self, stack: &StackName, now: Timestamp) -> Option<Timestamp> {
        let assessment = &self.histories.get(stack)?.assessment;
        let (start, ms) = assessment.watch.as_ref()?.period();
        Some(assessment.silences.end_after(start, ms, now))
    }

    /// Returns whether the time limit of a rollout, an update or a watch is running.
    #[must_use]
    pub fn has_timed_rollout(&self) -> bool {
        let is_judged = |stack| self.guard_of(stack).is_some() || self.watch_of(stack).is_some();
        let mut updates = self
            .services()
            .filter_map(|(_, service)| service.update.as_ref());
        self.stacks.keys().any(is_judged) || updates.any(crate::Update::is_active)
    }

    /// Returns the state of the watch over a stack's newest revision, if there is one.
    #[must_use]
    pub fn watch_progress(&self, stack: &StackName, now: Timestamp) -> Option<WatchProgress> {
        let assessment = &self.histories.get(stack)?.assessment;
        let watch = assessment.watch.as_ref()?;
        // By then, a node that was not heard until the end of a period is suspect.
        let lag_ms = self.node_timeout().scale(REPORT_MS);
        let heard_end =
            |start, ms: u64| (assessment.silences).end_after(start, ms.saturating_add(lag_ms), now);
        let mut end = heard_end(watch.since, watch.period_ms);
        let mut times = Vec::new();
        for task in self.judged_tasks(stack) {
            let monitor = self.monitor_period(task);
            // A silence before the watch may have postponed the end of `monitor`.
            if let Some((start, ms)) = monitor
                && !self.has_completed(task)
            {
                end = end.max(heard_end(start, ms));
            }
            let replica = self.replica(task).as_evidence(watch.since);
            let period = monitor.unwrap_or(watch.period());
            let Some(until) = assessment.followed_until(&replica, period, now) else {
                continue;
            };
            let verdict = replica.verdict(Judge::Watch, now);
            if verdict == Verdict::Fail && replica.faults().next().is_some() {
                return Some(WatchProgress::Failed(replica.named_fault()));
            }
            times.extend(verdict.look_again());
            end = end.max(until);
        }
        if let Some((since, fault)) = self.route_fault(stack) {
            // A server that was restarted or moved may need long to open its port.
            let replicas = self.judged_tasks(stack).map(|task| self.replica(task));
            let mut starts = replicas.map(|replica| replica.undisturbed_since());
            let is_disturbed = starts.any(|at| at.is_none_or(|at| at > watch.since));
            let limit = since.end_after(
                if is_disturbed {
                    FOLLOW_UP_MS
                } else {
                    WATCH_DOWN_MS
                },
                now,
            );
            if limit <= now {
                return Some(WatchProgress::Failed(fault.clone()));
            }
            times.push(limit);
        }
        let is_silent = assessment.silences.is_ongoing();
        times.extend((!is_silent).then_some(end));
        let look_again = times.into_iter().filter(|time| now < *time).min();
        Some(match look_again.is_some() || is_silent {
            true => WatchProgress::Pending { look_again },
            false => WatchProgress::Passed,
        })
    }

    /// Returns why a revision should count as failed although its watch is cut short.
    pub(crate) fn suspicion(&self, stack: &StackName, now: Timestamp) -> Option<String> {
        let assessment = &self.histories.get(stack)?.assessment;
        let watch = assessment.watch.as_ref()?;
        if let Some((_, fault)) = self.route_fault(stack) {
            return Some(fault.clone());
        }
        self.watched_tasks(stack, now).find_map(|task| {
            if let Some(judge) = self.earlier_judge {
                return (judge.suspicion)(watch, task);
            }
            let replica = self.replica(task).as_evidence(watch.since);
            assessment.followed_until(&replica, watch.period(), now)?;
            let is_down = replica.present().is_failing() && !replica.is_victim();
            (replica.faults().count() > usize::from(!is_down)).then(|| replica.named_fault())
        })
    }

    /// Describes a replica that is ready only between its faults, with the time at which it can be trusted.
    #[must_use]
    pub fn instability(&self, stack: &StackName, now: Timestamp) -> Option<(String, Timestamp)> {
        let mut replicas = self.judged_tasks(stack).map(|task| self.replica(task));
        let replica = replicas.find(|replica| {
            matches!(
                replica.condition(now),
                Condition::Unstable | Condition::Flapping
            )
        })?;
        Some((replica.named_fault(), replica.changes_at(now)?))
    }

    /// Returns when the next container of a stack will have run long enough after its last fault to be trusted.
    #[must_use]
    pub fn recovers_at(&self, stack: &StackName, now: Timestamp) -> Option<Timestamp> {
        let replicas = self.judged_tasks(stack).map(|task| self.replica(task));
        replicas
            .filter_map(|replica| replica.fault_free_at(CRASH_LOOP_RECOVERY_MS, now))
            .min()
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
        let (start, ms) = self.monitor_period(task)?;
        let silences = &self.histories.get(&task.service.stack)?.assessment.silences;
        Some(silences.end_after(start, ms, now))
    }

    /// Returns the start and the length of that time, without silences.
    fn monitor_period(&self, task: &Task) -> Option<(Timestamp, u64)> {
        let monitor_ms = task.spec.monitor_ms()?;
        let newest = self.histories.get(&task.service.stack)?.newest()?;
        let ready_at = task.ready_at.filter(|at| *at >= newest.at)?;
        Some((ready_at, monitor_ms))
    }
}
