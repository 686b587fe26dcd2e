//! Tells from the time at which a peer has closed a connection why it has done so.
//!
//! A load balancer without a backend and an idle timeout both close a connection without any error, even an unused one.
//! The first counts from the start of the connection, and the second from the last write.

use std::time::Duration;

use crate::limits::{
    FORWARDING_FIRST_PROBE, FORWARDING_NEW_CONNECTION, FORWARDING_TIMER_TOLERANCE,
};

/// The times of a connection at one moment.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// Since it was opened.
    pub(super) age: Duration,
    /// Since the last write has ended.
    pub(super) idle: Duration,
}

impl Timing {
    /// Returns how long the next connection must stay unused to show whether the peer closes each one this early.
    pub(super) fn probe_time(self) -> Duration {
        match self.age < FORWARDING_NEW_CONNECTION {
            true => PeerTimeout(self.age).latest().max(FORWARDING_FIRST_PROBE),
            false => FORWARDING_FIRST_PROBE,
        }
    }
}

/// The time after which a peer has closed an unused connection.
#[derive(Clone, Copy)]
pub(super) struct PeerTimeout(pub(super) Duration);

impl PeerTimeout {
    fn tolerance(self) -> Duration {
        (self.0 / 4).min(FORWARDING_TIMER_TOLERANCE)
    }

    pub(super) fn matches(self, time: Duration) -> bool {
        self.0.abs_diff(time) < self.tolerance()
    }

    /// Returns the time by which the timeout has certainly expired.
    pub(super) fn latest(self) -> Duration {
        self.0 + self.tolerance()
    }

    /// Returns when to write to a new connection, so that its age and its idle time cannot both match.
    pub(super) fn write_delay(self) -> Duration {
        2 * self.tolerance()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_backend_and_an_idle_timeout_never_look_alike() {
        for ms in [500, 1_000, 3_000, 5_000, 20_000, 29_900] {
            let time = Duration::from_millis(ms);
            let timeout = PeerTimeout(time);
            let delay = timeout.write_delay();
            assert!(timeout.matches(time + Duration::from_millis(100)), "{ms}");
            assert!(!timeout.matches(time - delay), "idle, no backend: {ms}");
            assert!(!timeout.matches(time + delay), "age, idle timeout: {ms}");
            assert!(!timeout.matches(delay), "age, refused line: {ms}");
            let broken = Timing {
                age: time,
                idle: time,
            };
            assert!(broken.probe_time() > time, "{ms}");
        }
    }
}
