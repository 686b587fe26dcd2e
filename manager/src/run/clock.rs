//! The clock of a manager.

use std::time::Duration;

use cluster::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// The wall time at the start, plus the time since then. So timers keep working when the system's clock jumps.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    booted_at: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let booted_at = read(ClockId::Realtime).saturating_sub(read(ClockId::Boottime));
        Self { booted_at }
    }

    pub(crate) fn now(self) -> Timestamp {
        // This clock continues while the machine is suspended.
        let now = self.booted_at + read(ClockId::Boottime);
        Timestamp(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
    }

    /// Sleeps until a point in time, or forever without one.
    pub(crate) async fn sleep_until(self, until: Option<Timestamp>) {
        match until.map(|at| at.ms_since(self.now())) {
            Some(0) => {}
            Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
            None => std::future::pending().await,
        }
    }
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}
