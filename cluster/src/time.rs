//! Points in time. This crate never reads a clock: callers pass the time.

use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch, according to the process that created the value.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns hour and minute for users: `14:02 UTC`.
    #[must_use]
    pub fn time_of_day(self) -> String {
        let minutes = self.0 / 60_000;
        format!("{:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)
    }

    /// Returns the time `ms` milliseconds later, or the maximum instead of an overflow.
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the end of a period that began at this time on another clock. If that clock is far ahead, the period
    /// counts as over. Otherwise a wait of a second could take a year.
    #[must_use]
    pub fn end_after(self, ms: u64, now: Timestamp) -> Self {
        match self.ms_since(now) > crate::limits::CLOCK_DIFFERENCE_MS {
            true => now,
            false => self.plus_ms(ms),
        }
    }

    /// Returns the milliseconds since `earlier`; zero if `earlier` is in the future.
    pub fn ms_since(self, earlier: Timestamp) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Returns a duration in its largest unit: `8m`.
#[must_use]
pub fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}
