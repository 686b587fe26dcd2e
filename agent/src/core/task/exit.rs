//! Stops containers, applies the restart policy to those that exited, and removes tasks.

use cluster::{Phase, StopOptions, Task, Timestamp};

use super::record::Record;
use super::restart::{Policy, RestartDecision, Run};
use super::stop::{Next, SIGKILL, Stop};
use super::{Container, FinishedRun, LocalTask, NetnsState, Pending, Step, Todo};
use crate::core::action::Action;
use crate::core::context::TaskContext;
use crate::core::translate;
use crate::limits::{DRAIN_MS, MOVE_DRAIN_MS};

impl LocalTask {
    /// Returns what the restart policy says about the finished run. It is evaluated once, because
    /// its result depends on the record.
    pub(crate) fn decide_restart(&mut self) -> RestartDecision {
        let Container::Ended(ended) = &mut self.container else {
            return RestartDecision::Stay;
        };
        let Some(task) = &self.task else {
            return RestartDecision::Stay;
        };
        *ended
            .decision
            .get_or_insert(restart_decision(task, &self.starts.record, ended))
    }

    pub(crate) fn stop_container(
        &mut self,
        options: &StopOptions,
        context: &TaskContext<'_>,
        now: Timestamp,
    ) -> Todo {
        let drains = context.has_ready_peers && self.health.is_passing();
        let moves = self.task.as_ref().is_some_and(|task| task.outdated);
        let drain_ms = match drains {
            true if moves
                && context
                    .assigned
                    .is_some_and(|assigned| assigned.nodes.len() > 1) =>
            {
                MOVE_DRAIN_MS
            }
            true => DRAIN_MS,
            false => 0,
        };
        let stop = self
            .stop
            .get_or_insert_with(|| Stop::new(context.next_update, drain_ms));
        // A firewall that rejects updates must not block a shutdown.
        let applied = context
            .shutdown
            .map_or(context.applied_update, |_| u64::MAX);
        match stop.next(options, self.origin.as_ref(), applied, now) {
            Next::WaitForEndpoints => Err(Pending::Endpoints),
            Next::Wait(at) => {
                self.wake_at(at);
                Err(Pending::Time)
            }
            Next::Hook(next, timeout_ms) => {
                let exec = translate::hook(&next, Some(timeout_ms));
                Step::PreStop.with(Action::Hook(self.id, Box::new(exec)))
            }
            Next::Signal(signal) => {
                stop.signal_sent(now);
                self.signalled(signal, now);
                Step::Signal.with(Action::Signal(self.id, signal))
            }
            Next::Kill => {
                stop.kill_sent(now);
                self.signalled(SIGKILL, now);
                Step::Kill.with(Action::Kill(self.id))
            }
        }
    }

    /// Returns the volumes with copies of bundles that the task has or will have.
    pub(crate) fn copies(&self) -> Vec<String> {
        let assigned = self
            .task
            .iter()
            .flat_map(translate::copies)
            .map(|(name, _)| name);
        let mut names: Vec<_> = self
            .origin
            .iter()
            .flat_map(|origin| origin.copies.clone())
            .chain(assigned)
            .collect();
        names.retain(|name| !self.preparation.removed_volumes.contains(name));
        names
    }

    pub(crate) fn tear_down(&mut self, context: &TaskContext<'_>) -> Todo {
        if self.container != Container::Absent {
            return Step::RemoveContainer.with(Action::RemoveContainer(self.id));
        }
        if self.netns != NetnsState::Absent {
            return Step::RemoveNetns.with(Action::RemoveNetns(self.id));
        }
        // Anonymous volumes stay until a manager asks for their removal.
        if let Some(name) = context.unused_copy.clone() {
            return Step::RemoveOwnVolume(name.clone()).with(Action::RemoveVolume(name));
        }
        if self.starts.is_saved {
            return Step::DeleteRecord.with(Action::SaveRecord(self.id, None));
        }
        self.report.phase = Phase::Removed;
        Ok(())
    }
}

/// Applies the restart policy of a task to a finished run.
pub(crate) fn restart_decision(
    task: &Task,
    record: &Record,
    ended: &FinishedRun,
) -> RestartDecision {
    let run = Run {
        code: ended.exit.code,
        ran_ms: ended.ran_ms,
        ended: ended.at,
        unhealthy: ended.exit.unhealthy,
        seed: task.id.0,
    };
    let policy = match ended.exit.error.as_deref() {
        Some(runtime::INTERRUPTED) => Policy::after_reboot(task),
        _ => Policy::of(&task.spec),
    };
    policy.decide(record, run)
}
