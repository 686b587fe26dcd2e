//! The core's timers and leases use a steady clock, while the state and the scheduler use the time of day.

use cluster::Timestamp;

use super::ManagerCore;

impl ManagerCore {
    /// Converts a time of the steady clock to the one that the state uses.
    #[must_use]
    pub fn time_of_day(&self, steady: Timestamp) -> Timestamp {
        self.liveness.clock.time_of_day(steady)
    }

    /// Follows a change of the system clock. That waits for running rollouts, whose time limits would otherwise jump.
    pub(super) fn follow_clock(&mut self) {
        if let Some(offset) = self.new_clock
            && !self.state.has_timed_rollout()
        {
            self.new_clock = None;
            self.liveness.clock = offset;
            self.next_check = Some(Timestamp::default());
        }
    }
}
