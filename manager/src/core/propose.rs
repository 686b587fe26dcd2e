//! Runs the scheduler, and starts the next batch of changes.

use cluster::limits::REPORT_MS;
use cluster::{CertificatesAction, ChangeKind, ManagersAction, Timestamp};

use super::ManagerCore;
use super::io::{Output, StateChanges};
use crate::limits::DECIDE_AGAIN_AFTER_MS;

impl ManagerCore {
    /// Runs the next decisions and queued changes, unless another batch is pending. Returns whether one is pending now.
    pub(super) fn propose_next(&mut self, now: Timestamp, out: &mut Vec<Output>) -> bool {
        if self.in_flight.is_some() || self.group.is_handing_over() {
            return false;
        }
        if self.is_leading {
            if !self.queue.has_decisions() {
                self.decide(now, out);
            }
            if !self.queue.is_empty() {
                self.propose_batch(self.time_of_day(now), out);
            }
        } else if self.group.is_ready_to_lead() {
            self.start_migration(now, out);
        }
        self.in_flight.is_some()
    }

    /// Runs the scheduler if objects were touched or the time has come.
    fn decide(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.queue.decide(self.liveness.decide(&self.state, now));
        if std::mem::take(&mut self.queue.all_refused) {
            self.decide_after = Some(now.plus_ms(DECIDE_AGAIN_AFTER_MS));
        }
        if self.decide_after.is_some_and(|at| at > now) {
            return;
        }
        self.decide_after = None;
        let time = self.time_of_day(now);
        // A leader that is this late was frozen, and has heard as little as a new one.
        if (self.next_check).is_some_and(|at| time.ms_since(at) > REPORT_MS) {
            self.next_check = Some(time);
            let silences = self.state.begin_silences();
            if !silences.is_empty() {
                return self.queue.decide(silences);
            }
        }
        if self.state.touched.nodes_changed {
            self.queue.decide(self.decide_for_all_nodes());
        }
        let decisions = self.run_scheduler(now, out);
        self.queue.decide(decisions);
    }

    /// Returns the steps that have waited for the last node: a higher version, and the end of a rotation.
    fn decide_for_all_nodes(&self) -> Vec<ChangeKind> {
        let raise = self
            .state
            .next_cluster_version()
            .map(ChangeKind::RaiseVersion);
        let finish = ChangeKind::Managers(ManagersAction::Certificates(
            CertificatesAction::FinishRotation,
        ));
        raise
            .into_iter()
            .chain(self.state.can_finish_rotation().then_some(finish))
            .collect()
    }

    /// Finds out why tasks wait, so that a follower can answer queries from its own state. Only leaders decide.
    pub(super) fn explain_waits(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.run_scheduler(now, out);
        self.state.take_touched();
    }

    /// Updates the reasons for waiting, and returns the scheduler's decisions.
    fn run_scheduler(&mut self, now: Timestamp, out: &mut Vec<Output>) -> Vec<ChangeKind> {
        let now = self.time_of_day(now);
        let due = self.next_check.take_if(|at| *at <= now).is_some();
        let nodes = std::mem::take(&mut self.state.touched.nodes);
        if self.state.touched.is_empty() && !due {
            self.state.touched.nodes = nodes;
            return Vec::new();
        }
        let touched = self.state.take_touched();
        // Agents get their new assignments after all decisions were applied.
        self.state.touched.nodes = nodes;
        self.liveness.ask_for_needs(&self.state, &touched.services);
        let decision = match due {
            true => scheduler::decide(&self.state, &touched, now),
            false => scheduler::decide_touched(&self.state, &touched, now),
        };
        self.next_check = self.next_check.into_iter().chain(decision.wake_at).min();
        let waits = self.waits.absorb(decision.blocked);
        if !waits.is_empty() {
            out.push(Output::Publish(StateChanges {
                waits,
                ..StateChanges::default()
            }));
        }
        decision.changes
    }

    /// Returns whether this is a leader whose decisions have all been applied.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.is_leading
            && self.in_flight.is_none()
            && self.decide_after.is_none()
            && !self.group.is_handing_over()
    }

    /// Returns when the scheduler runs again if nothing changes.
    #[must_use]
    pub fn next_check(&self) -> Option<Timestamp> {
        self.next_check
    }

    pub(super) fn schedule_wake(&mut self, out: &mut Vec<Output>) {
        let due = [
            self.next_check
                .map(|at| self.liveness.clock.steady_time(at)),
            self.decide_after,
            self.sessions.flush_at,
            self.sessions.images.due_at(),
            self.liveness.next_deadline(),
        ];
        let wake_at = due.into_iter().flatten().min().filter(|_| self.is_leading);
        if wake_at != self.wake_at {
            self.wake_at = wake_at;
            out.push(Output::WakeAt(wake_at));
        }
    }
}
