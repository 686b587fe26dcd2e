//! The end of a failed restore: it puts the previous data back, or else says what has become of the data.
//!
//! If the data may still be incomplete, the services stay stopped and orc reports a problem.

use cluster::NodeId;
use cluster::jobs::{Action, Cause, Order, RestorePhase, Step, Verdict};

use super::restore::{check_stopped, volumes_among};
use super::run::{Flow, Halt, Runner};
use super::{Effect, Reply, RunError, Stage};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl Runner<'_> {
    /// Undoes a failed restore as far as possible, and returns the error to record. Other runs keep their error.
    pub(super) fn recover_from(&mut self, mut error: RunError) -> Flow<RunError> {
        let Cause::Restore(snapshot, node) = &self.run.cause else {
            return Ok(error);
        };
        let phase = self.run.restore.phase;
        match phase {
            RestorePhase::Replacing if self.run.has_switched && snapshot.is_dump() => {
                error.reason = format!("cannot load the dump: {}", error.reason);
            }
            RestorePhase::Reverting | RestorePhase::Reverted => {
                error.reason.clone_from(&self.run.detail)
            }
            _ => {}
        }
        if self.run.restore.is_in_place {
            return self.recover_in_place(error);
        }
        let can_revert = self.run.has_switched && self.has_previous_data(*node);
        if !can_revert && phase < RestorePhase::Reverting {
            return Ok(self.explain_failed_restore(error));
        }
        match self.revert(*node, &error.reason) {
            Ok(note) => {
                Ok(format!("{}; the previous data is back in place{note}", error.reason).into())
            }
            Err(Halt::Pending) => Err(Halt::Pending),
            Err(Halt::Ended(second)) => {
                error.reason += &format!("; cannot put the previous data back: {}", second.reason);
                Ok(self.explain_failed_restore(error))
            }
        }
    }

    /// Returns whether the service could return to the data that it had before the switch on `node`.
    pub(super) fn has_previous_data(&self, node: NodeId) -> bool {
        match self.run.restore.previous_node {
            Some(previous) if previous != node => self.state.is_up(previous),
            _ => !self.kept_data().is_empty() || !self.run.restore.kept_volumes.is_empty(),
        }
    }

    /// Returns a note about the rejected data.
    fn revert(&mut self, node: NodeId, reason: &str) -> Flow<String> {
        let (state, job, number) = (self.state, self.job.clone(), self.run.number);
        if self.run.restore.phase < RestorePhase::Reverting {
            let reason = reason.to_owned();
            self.perform(
                Stage::Abort,
                Effect::submit(Action::Abort {
                    job,
                    number,
                    reason,
                }),
            )?;
            return Err(Halt::Pending);
        }
        self.memory.waiting_for = Some("putting the previous data back".to_owned());
        let has_moved = self
            .run
            .restore
            .previous_node
            .is_some_and(|previous| previous != node);
        let reverted = self.perform_when(Stage::Revert, |runner| {
            let services = runner.run.stopped.iter().chain([&job.service]).cloned();
            runner.wait_until(
                &Stage::Revert,
                SERVICES_WAIT_MS,
                check_stopped(state, services),
            )?;
            // The run itself may have reached its time limit.
            let order = Box::new(Order {
                job: job.clone(),
                run: runner.run.id(),
                timeout_ms: SERVICES_WAIT_MS,
                step: Step::Revert {
                    service: job.service.service.clone(),
                },
            });
            Ok(Effect::Order { node, order })
        });
        let is_recorded = self.run.restore.phase == RestorePhase::Reverted;
        let rejected = match reverted {
            Ok(Reply::Switched { kept }) => kept,
            // The previous node has its data whatever happens on this one, unless this one has put something aside.
            Err(Halt::Ended(_))
                if is_recorded || has_moved && self.run.restore.kept_volumes.is_empty() =>
            {
                Vec::new()
            }
            other => other.map(|_| Vec::new())?,
        };
        if !is_recorded {
            let rejected = volumes_among(&rejected);
            self.perform(
                Stage::RecordRevert,
                Effect::submit(Action::Revert {
                    job,
                    number,
                    rejected,
                }),
            )?;
            return Err(Halt::Pending);
        }
        Ok(self.trash_note("the rejected data", &rejected, node))
    }

    /// Adds what a failed restore has done to the data. Its verdict is `Unknown` exactly if the data may have been
    /// switched without a record, in which case the state keeps a possibly empty database stopped.
    fn explain_failed_restore(&self, error: RunError) -> RunError {
        let Cause::Restore(snapshot, _) = &self.run.cause else {
            return error;
        };
        let reason = error.reason;
        let note = self.kept_data_note();
        let stays_stopped = snapshot.is_dump() && self.run.restore.phase != RestorePhase::Starting;
        let advice = match stays_stopped {
            // A rollback has its own advice.
            _ if self.state.is_rolling_back(&self.job.service.stack) => "",
            true => "; the services stay stopped, so restore again and run `orc start`",
            false => "; restore again",
        };
        if self.run.has_switched {
            return match stays_stopped {
                true => format!("{reason}{note}{advice}").into(),
                false => format!("{reason}; the restored data stays in place{note}").into(),
            };
        }
        let was_ordered =
            self.memory.is_inherited || self.memory.issued.contains_key(&self.switch_stage());
        // After a switch, a node answers both orders with success, or says that it cannot tell.
        let was_refused = [self.fetch_stage(), self.switch_stage()]
            .iter()
            .filter_map(|stage| self.memory.answers.get(stage)?.as_ref().err())
            .any(|error| error.verdict != Verdict::Unknown);
        // No leader orders a switch while the service should be running.
        let is_running = self
            .state
            .service(&self.job.service)
            .is_some_and(|service| service.run == cluster::RunState::Started);
        match was_ordered && !was_refused && !is_running {
            true => RunError {
                verdict: Verdict::Unknown,
                reason: format!("{reason}, possibly after the data was replaced{note}{advice}"),
            },
            // Even if the node was lost, the data is known to be unchanged.
            false => RunError {
                verdict: Verdict::Failed,
                reason,
            },
        }
    }
}
