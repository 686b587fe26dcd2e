//! The clock of an engine's timers.

use std::time::Duration;

use cluster::{ClockOffset, Timestamp};
use rustix::time::{ClockId, clock_gettime};

use crate::limits::CLOCK_STEP_MS;
use crate::now_ms;

/// A clock for timers. It starts at the time of day, ignores later changes to that, and continues while the machine is
/// suspended.
#[derive(Clone, Copy, Debug)]
pub struct SteadyClock {
    booted_at_ms: u64,
    /// The last result of [`SteadyClock::new_offset`].
    offset: ClockOffset,
}

impl SteadyClock {
    #[must_use]
    pub fn start() -> Self {
        Self {
            booted_at_ms: now_ms().saturating_sub(uptime_ms()),
            offset: ClockOffset::default(),
        }
    }

    #[must_use]
    pub fn now(self) -> Timestamp {
        Timestamp(self.booted_at_ms + uptime_ms())
    }

    /// Returns the difference to the time of day if the system clock was set since the last call.
    pub fn new_offset(&mut self) -> Option<ClockOffset> {
        let offset = ClockOffset(now_ms().checked_signed_diff(self.now().0)?);
        if offset.0.abs_diff(self.offset.0) < CLOCK_STEP_MS {
            return None;
        }
        self.offset = offset;
        Some(offset)
    }

    /// Sleeps until a point in time, or forever without one.
    pub async fn sleep_until(self, until: Option<Timestamp>) {
        match until.map(|at| at.ms_since(self.now())) {
            Some(0) => {}
            Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
            None => std::future::pending().await,
        }
    }
}

fn uptime_ms() -> u64 {
    let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
    u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX)
}
