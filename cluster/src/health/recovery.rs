//! Decides whether a service that has been failing works again.
//!
//! The more a wrong answer costs, the longer a container must have run. The condition itself changes after
//! [`crate::limits::CRASH_LOOP_RECOVERY_MS`].

use super::{Condition, Replica, Replicas};
use crate::Timestamp;
use crate::limits::{LIKELY_RECOVERY_MS, WATCH_MS};

impl Replica<'_> {
    /// Returns whether the container has been ready for so long that its crashes may be over.
    #[must_use]
    pub fn seems_recovered(&self, now: Timestamp) -> bool {
        self.task.is_ready() && self.has_run_for(LIKELY_RECOVERY_MS, now)
    }

    /// Returns whether the container is ready, but has started too recently to show that its crashes are over.
    #[must_use]
    pub fn may_crash_again(&self, now: Timestamp) -> bool {
        self.task.is_ready() && !self.has_run_for(LIKELY_RECOVERY_MS, now)
    }

    /// Returns whether the replica has finished its work, or has worked for as long as a new revision is watched.
    #[must_use]
    pub fn is_proven(&self, now: Timestamp) -> bool {
        self.condition(now).works() && (self.has_run_for(WATCH_MS, now) || !self.task.is_alive())
    }

    fn has_run_for(&self, ms: u64, now: Timestamp) -> bool {
        let started_at = self.task.container().and_then(|it| it.started_at);
        started_at.is_some_and(|at| at.end_after(ms, now) <= now)
    }
}

impl Replicas<'_> {
    /// Returns whether a replica is failing or has not come up yet. A pause or a silent node says nothing about that.
    pub(crate) fn has_not_come_up(&self) -> bool {
        use Condition::{Paused, Stopped, Unknown};
        let mut conditions = self.all.iter().map(Replica::present);
        conditions.any(|it| !it.works() && !matches!(it, Paused | Stopped | Unknown))
    }
}
