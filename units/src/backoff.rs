//! Exponential back-off.

use core::time::Duration;

/// A delay that doubles with each failure, up to a limit. Callers add their own jitter, because this crate is pure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first_ms: u64,
    pub longest_ms: u64,
}

impl Backoff {
    /// Returns the delay in milliseconds after it has doubled this often.
    #[must_use]
    pub fn delay_ms(self, doublings: u32) -> u64 {
        self.first_ms
            .saturating_mul(2_u64.saturating_pow(doublings))
            .min(self.longest_ms)
    }

    /// Returns the same delay as a duration.
    #[must_use]
    pub fn delay(self, doublings: u32) -> Duration {
        Duration::from_millis(self.delay_ms(doublings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit_without_overflow() {
        let backoff = Backoff {
            first_ms: 100,
            longest_ms: 700,
        };
        let delays = [0, 1, 2, 3, 64, u32::MAX].map(|doublings| backoff.delay_ms(doublings));
        assert_eq!(delays, [100, 200, 400, 700, 700, 700]);
    }
}
