//! The one verdict on a replica.

use super::facts::{Excuse, Listening};
use super::{Cause, Judge, Replica, Verdict, Workload};
use crate::limits::{LISTEN_SCAN_MS, SLOW_RESTART_MS};
use crate::{ContainerState, ContainerStatus, DesiredState, Health, Timestamp};

/// How a replica is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It runs, and passes its health check or has none.
    Ready,
    /// It is still ready, but its last health check has failed.
    Faltering,
    /// A one-time command is at work. Its health check does not matter.
    Running,
    /// It has finished a run, and waits for the next one.
    Resting,
    /// It has finished its work.
    Completed,
    /// It has not been started yet.
    Pending,
    /// It runs, but has not passed a health check yet.
    Starting,
    /// It runs, but has not opened a port as its predecessor had.
    NotListening,
    /// It is down through no fault of its own, and will return without help.
    Recovering,
    /// It is down through no fault of its own, and will not return without help.
    Interrupted,
    /// It has crashed, and restarts soon.
    Restarting,
    /// It has crashed, and has a long restart delay.
    Delayed,
    /// It keeps crashing, and is down.
    CrashLoop,
    /// It runs again after a crash loop, but not for long enough to be trusted.
    Unstable,
    /// It has failed, and will not be restarted.
    Exited,
    Unhealthy,
    /// It is ready, but keeps becoming unhealthy.
    Flapping,
    /// It cannot start, and its agent will try again.
    Blocked,
    /// It cannot start until its spec changes.
    CannotStart,
    Paused,
    /// It is stopped or stopping on request.
    Stopped,
    /// Its node is down.
    Unknown,
}

impl Condition {
    /// Returns whether the replica counts as available.
    #[must_use]
    pub fn works(self) -> bool {
        matches!(
            self,
            Self::Ready | Self::Faltering | Self::Running | Self::Resting | Self::Completed
        )
    }

    /// Returns whether something is wrong with the replica, whoever is responsible.
    #[must_use]
    pub fn is_failing(self) -> bool {
        !self.works()
            && !matches!(
                self,
                Self::Pending
                    | Self::Starting
                    | Self::NotListening
                    | Self::Recovering
                    | Self::Paused
                    | Self::Stopped
                    | Self::Unknown
            )
    }
}

impl Replica<'_> {
    /// Returns the condition according to the last report alone.
    #[must_use]
    pub fn present(&self) -> Condition {
        let task = self.task;
        let container = task
            .container()
            .filter(|container| container.generation >= task.generation);
        let cause = container.and_then(|container| {
            let exit = container.exit.as_ref().filter(|_| !container.is_alive())?;
            Some(self.cause_of(exit, container.started_at))
        });
        match task.final_exit().and(cause) {
            Some(Cause::Completed) => return Condition::Completed,
            _ if task.desired != DesiredState::Run => return Condition::Stopped,
            Some(Cause::Host | Cause::Requested) => return Condition::Interrupted,
            Some(_) => return Condition::Exited,
            None if self.is_node_down => return Condition::Unknown,
            None => {}
        }
        match task.problem() {
            Some(problem) if problem.retry_at.is_none() => return Condition::CannotStart,
            // The agent may be retrying something that a running container can do without, such as one of its ports.
            Some(_) if !task.is_running() => return Condition::Blocked,
            _ => {}
        }
        let Some(container) = container else {
            return Condition::Pending;
        };
        match (container.state, &container.health) {
            (ContainerState::Created | ContainerState::Exited, _) => Condition::Pending,
            (ContainerState::Restarting { .. }, _) => self.before_restart(cause),
            (ContainerState::Paused, _) => Condition::Paused,
            (ContainerState::Running, _) if self.must_complete() => Condition::Running,
            (_, Health::Unhealthy { .. }) => Condition::Unhealthy,
            (ContainerState::Stopping, _) => Condition::Stopped,
            (_, Health::Starting) => Condition::Starting,
            _ if container.failed_check().is_some() => Condition::Faltering,
            _ => Condition::Ready,
        }
    }

    /// Returns whether the container waits so long for its restart that this is an outage.
    pub(crate) fn has_slow_restart(&self) -> bool {
        self.task
            .container()
            .is_some_and(|container| match (container.state, &container.exit) {
                (ContainerState::Restarting { at }, Some(exit)) => {
                    at.ms_since(exit.at) > SLOW_RESTART_MS
                }
                _ => false,
            })
    }

    fn before_restart(&self, cause: Option<Cause>) -> Condition {
        match cause {
            Some(Cause::Completed) => Condition::Resting,
            // Otherwise a reboot would hold up all deployments until the next run.
            Some(Cause::Host | Cause::Requested) if self.workload() == Some(Workload::Periodic) => {
                Condition::Resting
            }
            Some(Cause::StartFailed) => Condition::CannotStart,
            Some(Cause::Crashed) if self.has_slow_restart() => Condition::Delayed,
            Some(Cause::Crashed) => Condition::Restarting,
            _ => Condition::Recovering,
        }
    }

    /// Returns the condition in the light of the replica's recent past. Time alone changes it only at
    /// [`Replica::changes_at`].
    #[must_use]
    pub fn condition(&self, now: Timestamp) -> Condition {
        use Condition::*;
        let is_ahead = |time: Option<Timestamp>| time.is_some_and(|time| now < time);
        let condition = match self.present() {
            Restarting | Delayed if self.is_in_crash_loop() => CrashLoop,
            Ready | Faltering | Starting | Running if is_ahead(self.crash_loop_end(now)) => {
                Unstable
            }
            Ready | Faltering if is_ahead(self.flapping_end(now)) => Flapping,
            Unhealthy if self.evidence_from.is_some() && self.may_start_slowly() => Starting,
            Ready if is_ahead(self.listening_deadline(now)) => NotListening,
            present => present,
        };
        match (
            condition,
            self.excuse().filter(|_| self.evidence_from.is_some()),
        ) {
            (Exited, Some(_)) | (CrashLoop | Unhealthy, Some(Excuse::Lasting)) => Interrupted,
            (Restarting | Delayed | CrashLoop | Unhealthy, Some(_)) => Recovering,
            _ => condition,
        }
    }

    /// Returns when the condition can change without a report.
    #[must_use]
    pub fn changes_at(&self, now: Timestamp) -> Option<Timestamp> {
        let times = [
            self.crash_loop_end(now),
            self.flapping_end(now),
            self.listening_deadline(now),
        ];
        times.into_iter().flatten().filter(|time| now < *time).min()
    }

    /// Returns whether the replica has reached what `depends_on` waits for. As in Docker Compose, only the present counts.
    #[must_use]
    pub fn meets(&self, awaited: compose_spec::Condition) -> bool {
        let task = self.task;
        let container = task
            .container()
            .filter(|container| container.generation >= task.generation);
        match awaited {
            // It may have exited since.
            compose_spec::Condition::Started => {
                container.is_some_and(|container| container.state != ContainerState::Created)
                    && task.final_exit().is_none_or(|exit| exit.error.is_none())
            }
            // One service may wait for the health of a command, and another for its completion.
            compose_spec::Condition::Healthy => {
                task.is_running() && container.is_some_and(|it| it.health == Health::Healthy)
            }
            compose_spec::Condition::CompletedSuccessfully => {
                Judge::Completed.of(self.as_awaited().present()) == Verdict::Pass
            }
        }
    }

    /// Returns whether the replica works well enough to give up the one that it replaces.
    #[must_use]
    pub fn can_take_over(&self) -> bool {
        self.present().works() && !self.lacks_expected_port()
    }

    /// Returns whether a container without a health check has not opened a port yet, although its predecessor had.
    pub(crate) fn lacks_expected_port(&self) -> bool {
        self.facts().listening == Some(Listening::Expected)
            && (self.task.container()).is_some_and(|container| container.health == Health::None)
            && (!self.spec.published_targets().is_empty()
                || self.spec.routed_ports().next().is_some())
    }

    /// Returns when the agent stops looking for an expected port.
    fn listening_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let started_at = self.task.container()?.started_at?;
        self.lacks_expected_port()
            .then(|| started_at.end_after(LISTEN_SCAN_MS, now))
    }

    /// Describes the replica's fault without its name: `exited with code 3`.
    #[must_use]
    pub fn describe_fault(&self) -> String {
        let exit = self
            .task
            .container()
            .and_then(|container| container.exit.as_ref());
        let was_unhealthy = self
            .faults()
            .last()
            .is_some_and(|last| last.cause == Cause::Unhealthy);
        let (text, detail) = match (self.task.problem(), exit) {
            (Some(problem), _) => ("cannot start".to_owned(), problem.message.as_str()),
            (_, Some(exit)) if !was_unhealthy && self.present() != Condition::Unhealthy => {
                let verb = if exit.signal().is_some() { "was " } else { "" };
                let text = match self.crashes().len() {
                    0 | 1 => format!("{verb}{exit}"),
                    count => format!("crashed {count} times, and last {verb}{exit}"),
                };
                (text, self.exit_note())
            }
            _ => ("is unhealthy".to_owned(), self.check_output()),
        };
        match detail {
            "" => text,
            _ => format!("{text}: {detail}"),
        }
    }

    /// Returns what the code of the last exit does not tell, or an empty text.
    #[must_use]
    pub fn exit_note(&self) -> &str {
        let container = self.task.container();
        let Some((container, exit)) =
            container.and_then(|container| Some((container, container.exit.as_ref()?)))
        else {
            return "";
        };
        match (&exit.error, self.cause_of(exit, container.started_at)) {
            (Some(error), _) => error,
            (_, Cause::Requested) => "a shutdown or a signal stopped it",
            (_, Cause::Crashed) if exit.code == 0 && !exit.unhealthy => {
                "a server must keep running"
            }
            _ => "",
        }
    }

    /// Returns the output of the last health check if that has failed, or an empty text.
    #[must_use]
    pub fn check_output(&self) -> &str {
        let output = self
            .task
            .container()
            .and_then(|container| match &container.health {
                Health::Unhealthy { output, .. } => Some(output),
                _ => Some(&container.failed_check()?.output),
            });
        output.map_or("", |output| output.trim())
    }

    /// Returns how many health checks of an unhealthy container have failed in a row.
    #[must_use]
    pub fn failed_checks(&self) -> u32 {
        match self.task.container().map(|container| &container.health) {
            Some(Health::Unhealthy { failing_streak, .. }) => *failing_streak,
            _ => 0,
        }
    }
}

impl ContainerStatus {
    /// Returns the last health check if it has failed while the container still counts as healthy.
    pub(crate) fn failed_check(&self) -> Option<&crate::CheckResult> {
        let last = self.checks.last();
        last.filter(|check| check.code != 0 && self.health == Health::Healthy)
    }
}
