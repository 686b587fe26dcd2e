//! The recent past of a task, which the state derives from the sequence of its statuses.

use serde::{Deserialize, Serialize};

use super::{Cause, Condition, Replica};
use crate::limits::DOWNTIMES;
use crate::{ContainerState, ContainerStatus, DesiredState, Health, Timestamp};

/// The recent past of a task. Its times are those of the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// The last exits and unhealthy periods, the oldest first.
    pub(crate) downtimes: Vec<Downtime>,
    /// When the container last became ready again.
    pub(crate) recovered_at: Option<Timestamp>,
    pub(crate) listening: Option<Listening>,
}

/// A time in which a container did not run, or failed its health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Downtime {
    pub(crate) cause: Cause,
    pub(crate) since: Timestamp,
    pub(crate) until: Option<Timestamp>,
    /// Set if the outage of another service may have caused it.
    pub(crate) excuse: Option<Excuse>,
}

/// Whether the outage that explains a fault ends without help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Excuse {
    Brief,
    Lasting,
}

/// Whether a container without a health check has opened one of its published or routed ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Listening {
    /// Not yet, but the container that it replaces had.
    Expected,
    Confirmed,
}

impl Facts {
    pub(super) const NONE: &'static Self = &Self {
        downtimes: Vec::new(),
        recovered_at: None,
        listening: None,
    };

    fn begin(&mut self, cause: Cause, since: Timestamp) {
        let previous = self
            .downtimes
            .last()
            .map(|last| last.until.unwrap_or(last.since));
        let since = since.max(previous.unwrap_or_default());
        self.end(since);
        if self.downtimes.len() >= DOWNTIMES {
            self.downtimes.remove(0);
        }
        self.downtimes.push(Downtime {
            cause,
            since,
            until: None,
            excuse: None,
        });
    }

    fn end(&mut self, at: Timestamp) {
        // A failed check means nothing if a retry has succeeded.
        self.downtimes
            .pop_if(|last| last.cause == Cause::FailedCheck && last.until.is_none());
        if let Some(last) = self.downtimes.last_mut() {
            last.until.get_or_insert(at);
        }
    }

    fn record_failed_check(&mut self, cause: Cause, at: Timestamp) {
        let is_failing = |last: &&mut Downtime| {
            last.until.is_none() && matches!(last.cause, Cause::FailedCheck | Cause::Unhealthy)
        };
        let Some(last) = self.downtimes.last_mut().filter(is_failing) else {
            return self.begin(cause, at);
        };
        if last.excuse.is_none() {
            last.cause = cause;
            return;
        }
        // Each failed check needs its own excuse, because the outage may be over. The excused ones form one period.
        last.cause = Cause::FailedCheck;
        last.until = Some(at);
        if let [.., earlier, last] = &mut self.downtimes[..]
            && earlier.cause == Cause::FailedCheck
            && earlier.until == Some(last.since)
        {
            earlier.until = Some(at);
            self.downtimes.pop();
        }
        self.begin(cause, at);
    }

    /// Excuses the faults that began after a time.
    pub(crate) fn excuse(&mut self, from: Timestamp, excuse: Excuse) {
        for downtime in &mut self.downtimes {
            if downtime.needs_excuse(from) {
                downtime.excuse = Some(excuse);
            }
        }
    }

    /// Returns the start of the earliest downtime that an earlier version of these facts lacks.
    pub(crate) fn new_downtime(&self, earlier: Option<&Self>) -> Option<Timestamp> {
        let known = earlier.and_then(|earlier| earlier.downtimes.last());
        let mut downtimes = self
            .downtimes
            .iter()
            .filter(|downtime| downtime.cause != Cause::Completed);
        let is_new = |new: &&Downtime| {
            known.is_none_or(|old| {
                new.since > old.since || new.since == old.since && new.cause != old.cause
            })
        };
        downtimes.find(is_new).map(|downtime| downtime.since)
    }
}

impl Downtime {
    /// Returns whether only the container itself can be responsible.
    pub(crate) fn is_own_fault(&self) -> bool {
        self.cause.is_fault() && self.excuse.is_none()
    }

    /// Returns whether something else than the container has caused it.
    pub(crate) fn is_disturbance(&self) -> bool {
        !self.is_own_fault() && self.cause != Cause::Completed
    }

    pub(crate) fn needs_excuse(&self, from: Timestamp) -> bool {
        self.is_own_fault() && self.cause != Cause::StartFailed && self.since >= from
    }
}

impl Replica<'_> {
    /// Returns the new facts after a report that arrived at `at`, if they differ. `old` is the status before it.
    pub(crate) fn observe(&self, old: Option<&ContainerStatus>, at: Timestamp) -> Option<Facts> {
        let task = self.task;
        let new = task
            .container()
            .filter(|_| task.spec.one_off.is_none() && task.is_wanted())?;
        let mut facts = self.facts().clone();
        if old.is_some_and(|old| (1..new.generation).contains(&old.generation)) {
            facts.begin(Cause::Requested, at);
        }
        let known_exit = old.and_then(|old| Some(old.exit.as_ref()?.at));
        if let Some(exit) = new.exit.as_ref().filter(|exit| Some(exit.at) != known_exit) {
            // The node's clock may be wrong, but it can tell how old the exit is.
            let since = Timestamp(at.0.saturating_sub(task.status.at.ms_since(exit.at)));
            let ended_run = if new.is_alive() { old } else { Some(new) };
            let cause = match self.cause_of(exit, ended_run.and_then(|run| run.started_at)) {
                Cause::Host => Cause::Host,
                _ if task.desired != DesiredState::Run => Cause::Requested,
                // The restart policy would have counted this start.
                _ if new.is_alive() && new.restarts == 0 => Cause::Requested,
                cause => cause,
            };
            if exit.unhealthy
                && facts
                    .downtimes
                    .last()
                    .is_none_or(|last| last.cause != Cause::Unhealthy)
            {
                facts.record_failed_check(Cause::Unhealthy, since);
            }
            let excuse = facts.downtimes.last().and_then(|last| last.excuse);
            facts.begin(cause, since);
            if let Some(excuse) = excuse.filter(|_| exit.unhealthy) {
                facts.excuse(since, excuse);
            }
        }
        let has_new_check =
            old.is_none_or(|old| old.health != new.health || old.checks != new.checks);
        match self.present() {
            Condition::Faltering if has_new_check => {
                facts.record_failed_check(Cause::FailedCheck, at)
            }
            Condition::Unhealthy if has_new_check => {
                facts.record_failed_check(Cause::Unhealthy, at)
            }
            Condition::Ready | Condition::Starting | Condition::Running => facts.end(at),
            _ => {}
        }
        let was_ready = old.is_some_and(|old| {
            old.state == ContainerState::Running
                && old.started_at == new.started_at
                && matches!(old.health, Health::None | Health::Healthy)
        });
        let was_down = facts
            .downtimes
            .last()
            .is_some_and(|last| last.cause != Cause::Completed);
        if task.is_ready() && !was_ready && was_down {
            facts.recovered_at = Some(at);
        }
        (facts != *self.facts()).then_some(facts)
    }
}
