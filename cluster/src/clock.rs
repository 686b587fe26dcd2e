//! Relates an engine's steady clock, which its timers use, to the time of day, which it stores and reports.

use crate::Timestamp;

/// The milliseconds by which the system clock was set forward since an engine has started its steady clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Converts a time of the steady clock.
    #[must_use]
    pub fn time_of_day(self, steady: Timestamp) -> Timestamp {
        Timestamp(steady.0.saturating_add_signed(self.0))
    }

    /// Does the opposite of [`ClockOffset::time_of_day`].
    #[must_use]
    pub fn steady_time(self, time_of_day: Timestamp) -> Timestamp {
        Timestamp(time_of_day.0.saturating_sub_signed(self.0))
    }
}
