//! Checks that a leader misses no deadline, even if nothing else happens.
//!
//! In a busy cluster, any other event would hide a missing timer. So this compares the timers with a full pass of the
//! scheduler, instead of waiting for their effects.

use cluster::Timestamp;

use super::Violation;
use crate::sabotage::Sabotage;
use crate::world::World;

/// The time between two checks, because a full pass is expensive.
const INTERVAL_MS: u64 = 500;

impl World {
    pub(crate) fn check_timers(&mut self, host: usize) -> Result<(), Violation> {
        let manager = &self.managers[host];
        let Some(core) = manager.core.as_ref().filter(|core| core.is_settled()) else {
            return Ok(());
        };
        let inputs = (
            host,
            core.state().index,
            core.next_check(),
            manager.wake.is_some(),
        );
        if self.now < self.checks.timers_due_at
            || self.checks.timer_inputs.replace(inputs) == Some(inputs)
        {
            return Ok(());
        }
        self.checks.timers_due_at = self.now.plus_ms(INTERVAL_MS);
        let now = self.clock(host);
        let full = scheduler::decide_all(core.state(), now);
        let needed = if full.changes.is_empty() {
            full.wake_at
        } else {
            Some(now)
        };
        let Some(needed) = needed else {
            return Ok(());
        };
        let next_check = core
            .next_check()
            .filter(|_| !self.has(Sabotage::ForgottenTimers));
        let is_in_time = |timer: Option<Timestamp>| timer.is_some_and(|at| at <= needed);
        let wake = manager.wake.map(|at| core.time_of_day(at));
        if is_in_time(next_check) && is_in_time(wake) {
            return Ok(());
        }
        Err(format!(
            "a timer is missing: the scheduler must run at {needed:?}, but plans {next_check:?}, and the leader wakes at {wake:?}; overdue: {:?}",
            full.changes
        ))
    }
}
