//! The causes of exits and of other downtime.

use serde::{Deserialize, Serialize};

use super::{Condition, Replica, Workload};
use crate::limits::{DEFAULT_STOP_MS, QUICK_RUN_MS};
use crate::view::TaskView;
use crate::{Exit, Health, SentSignal, Timestamp};

/// Why a replica stopped working.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The program finished its work.
    Completed,
    /// The program failed, or was stopped because it was unhealthy.
    Crashed,
    /// The program could not be executed.
    StartFailed,
    /// A power failure, a killed shim or an expired lease ended the container.
    Host,
    /// orc or a user stopped or restarted the container.
    Requested,
    /// A health check has failed, but retries are left.
    FailedCheck,
    /// All retries of the health check have failed.
    Unhealthy,
}

impl Cause {
    /// Returns whether the program has failed, or may be failing.
    pub(crate) fn is_fault(self) -> bool {
        !matches!(self, Self::Completed | Self::Host | Self::Requested)
    }

    pub(super) fn is_crash(self) -> bool {
        matches!(self, Self::Crashed | Self::StartFailed)
    }
}

impl Replica<'_> {
    /// Returns the cause of the container's last exit. `started_at` is the start of the run that has ended.
    pub(super) fn cause_of(&self, exit: &Exit, started_at: Option<Timestamp>) -> Cause {
        let signal = self.task.container().and_then(|container| container.signal);
        let signal = signal.filter(|signal| Some(signal.at) > started_at);
        if exit.error.is_some() {
            if exit.is_start_failure() {
                Cause::StartFailed
            } else {
                Cause::Host
            }
        } else if exit.unhealthy {
            Cause::Crashed
        } else if signal.is_some_and(|signal| self.was_stopped_by(signal, exit)) {
            Cause::Requested
        } else if exit.code == 0 && self.may_exit(exit, started_at) {
            Cause::Completed
        } else {
            Cause::Crashed
        }
    }

    /// Returns whether the last exit was a crash, and the container has not become ready since.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.task.container().is_some_and(|container| {
            let cause = container
                .exit
                .as_ref()
                .map(|exit| self.cause_of(exit, container.started_at));
            !self.task.is_ready() && cause.is_some_and(Cause::is_crash)
        })
    }

    /// Returns whether the container was restarted after a failure within the watch period. This needs no facts.
    #[must_use]
    pub fn has_recently_crashed(&self, now: Timestamp) -> bool {
        let restarted = self
            .task
            .container()
            .filter(|container| container.restarts > 0);
        let exit = restarted.and_then(|container| container.exit.as_ref());
        exit.is_some_and(|exit| {
            exit.code != 0
                && exit.error.is_none()
                && now.ms_since(exit.at) < crate::limits::WATCH_MS
        })
    }

    /// Returns whether the container is on its way back after a reboot or a killed shim.
    pub(crate) fn is_returning_from_host_failure(&self) -> bool {
        matches!(self.present(), Condition::Recovering | Condition::Starting)
            && self
                .downtimes()
                .last()
                .is_some_and(|last| last.cause == Cause::Host)
    }

    /// Many programs answer their stop signal with code 0, although their work is not done.
    fn was_stopped_by(&self, signal: SentSignal, exit: &Exit) -> bool {
        // SIGHUP, SIGUSR1 and SIGUSR2.
        const RELOAD_SIGNALS: [i32; 3] = [1, 10, 12];
        let compose = &self.task.spec.compose;
        let grace = compose.stop_grace_period.map(|period| period.to_std());
        let limit_ms = grace
            .unwrap_or_default()
            .as_millis()
            .max(DEFAULT_STOP_MS.into());
        (compose.stop_signal.is_some() || !RELOAD_SIGNALS.contains(&signal.number))
            && u128::from(exit.at.ms_since(signal.at)) <= limit_ms
    }

    /// A worker may exit in order to be restarted. A server that forks into the background exits at once.
    fn may_exit(&self, exit: &Exit, started_at: Option<Timestamp>) -> bool {
        self.workload() != Some(Workload::Server)
            || self.task.final_exit().is_none()
                && self.task.ready_at.is_some()
                && started_at.is_some_and(|at| exit.at.ms_since(at) >= QUICK_RUN_MS)
                && self.spec.declared_workload().is_none()
                && !self.has_clients()
    }
}

impl Exit {
    /// Returns whether a power cut, a killed shim or an expired lease ended the container, rather than its program.
    #[must_use]
    pub fn was_caused_by_host(&self) -> bool {
        const KILLED: i32 = 137;
        self.code == KILLED && self.error.is_some()
    }

    pub(super) fn signal(&self) -> Option<i32> {
        (129..=192).contains(&self.code).then(|| self.code - 128)
    }

    /// Returns whether the container's program never ran. Other errors describe how the host ended it.
    fn is_start_failure(&self) -> bool {
        // The codes of a command that cannot be executed, and of a missing one.
        self.error.is_some() && matches!(self.code, 126 | 127)
    }
}

impl TaskView {
    /// Returns why the container will not meet a condition of `depends_on`, such as `is unhealthy`.
    #[must_use]
    pub fn failed_condition(&self, condition: compose_spec::Condition) -> Option<String> {
        use compose_spec::Condition::{CompletedSuccessfully, Healthy, Started};

        let task = self.current.then_some(&self.task)?;
        let is_unhealthy =
            task.is_running() && matches!(task.container()?.health, Health::Unhealthy { .. });
        match (condition, task.final_exit()) {
            (Started, _) => None,
            (Healthy, None) => is_unhealthy.then(|| "is unhealthy".to_owned()),
            (CompletedSuccessfully, Some(exit)) if exit.code == 0 => None,
            (_, exit) => Some(format!("has exited with code {}", exit?.code)),
        }
    }
}

impl std::fmt::Display for Exit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = match (self.oom, self.unhealthy) {
            (true, _) => " (out of memory)",
            (false, true) => " (stopped because it was unhealthy)",
            (false, false) => "",
        };
        match self.signal() {
            Some(signal) => write!(f, "killed by signal {signal}{cause}"),
            None => write!(f, "exited with code {}{cause}", self.code),
        }
    }
}
