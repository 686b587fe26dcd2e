//! Watches a revision after its services became ready, because many releases crash only after a few seconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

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
    /// See [`crate::Supervision::AwaitReports`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reports_due_at: Option<Timestamp>,
}

impl Watch {
    /// Returns the time until which the report of a new fault counts.
    pub(super) fn end(&self) -> Timestamp {
        self.since.plus_ms(self.period_ms).plus_ms(REPORT_MS)
    }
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
        let is_newest = |newest: &Revision| newest.number == revision.number;
        self.assessment.watch.is_some() && self.newest().is_some_and(is_newest)
    }

    /// Returns the services that do not count for the newest revision, because they were failing before it.
    #[must_use]
    pub fn excused(&self) -> &BTreeSet<String> {
        &self.assessment.excused
    }
}

impl Replica<'_> {
    /// Returns until when a watch that ends at `end` follows up on the replica, or `None` if its trouble did not begin
    /// during the watch. It must work for a whole watch period after each downtime, and after a move to another node.
    fn followed_until(&self, watch: &Watch, end: Timestamp) -> Option<Timestamp> {
        let limit = end.plus_ms(FOLLOW_UP_MS);
        let task = self.task;
        let has_moved = task.created_at > watch.since;
        let downtimes = self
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
            if since > followed_until.unwrap_or(end) {
                return None;
            }
            let recovered_at = until.map_or(limit, |at| at.plus_ms(WATCH_MS + REPORT_MS));
            followed_until = Some(recovered_at.clamp(end, limit));
        }
        followed_until
    }

    fn named_fault(&self) -> String {
        format!("`{}` {}", self.task.service.service, self.describe_fault())
    }
}

impl State {
    pub(crate) fn watch_of(&self, stack: &StackName) -> Option<&Watch> {
        self.histories.get(stack)?.assessment.watch.as_ref()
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
        let watch = self.watch_of(stack)?;
        let end = watch
            .since
            .end_after(watch.end().ms_since(watch.since), now);
        let mut times = vec![end];
        times.extend(
            watch
                .reports_due_at
                .filter(|at| at.ms_since(now) <= WATCH_MS),
        );
        for task in self.judged_tasks(stack) {
            let replica = self.replica(task).as_evidence(watch.since);
            let Some(until) =
                replica.followed_until(watch, self.monitor_end(task, now).unwrap_or(end))
            else {
                continue;
            };
            let verdict = replica.verdict(Judge::Watch, now);
            if verdict == Verdict::Fail && replica.faults().next().is_some() {
                return Some(WatchProgress::Failed(replica.named_fault()));
            }
            times.extend(verdict.look_again().into_iter().chain([until]));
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
        let look_again = times.into_iter().filter(|time| now < *time).min();
        Some(
            match look_again.is_some() || self.is_release_interrupted(stack) {
                true => WatchProgress::Pending { look_again },
                false => WatchProgress::Passed,
            },
        )
    }

    /// Returns whether a watch has ended while the leader may not have been listening to the agents.
    #[must_use]
    pub fn may_have_missed_reports(&self, stack: &StackName, now: Timestamp) -> bool {
        self.watch_of(stack).is_some_and(|watch| {
            watch.reports_due_at.is_none() && now.ms_since(watch.end()) > REPORT_MS
        })
    }

    /// Returns why a revision should count as failed although its watch is cut short.
    pub(crate) fn suspicion(&self, stack: &StackName, now: Timestamp) -> Option<String> {
        let watch = self.watch_of(stack)?;
        if let Some((_, fault)) = self.route_fault(stack) {
            return Some(fault.clone());
        }
        self.watched_tasks(stack, now).find_map(|task| {
            if let Some(judge) = self.earlier_judge {
                return (judge.suspicion)(watch, task);
            }
            let replica = self.replica(task).as_evidence(watch.since);
            replica.followed_until(watch, watch.end())?;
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
        let monitor_ms = task.spec.monitor_ms()?;
        let newest = self.histories.get(&task.service.stack)?.newest()?;
        let ready_at = task.ready_at.filter(|at| *at >= newest.at)?;
        Some(ready_at.end_after(monitor_ms, now))
    }
}
