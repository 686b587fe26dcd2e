//! Decides when a source is checked. Times are arguments, in milliseconds.

use cluster::{SourceSettings, stable_hash};

use crate::limits::{FIRST_BACK_OFF_MS, MAX_BACK_OFF_MS, REQUEST_INTERVAL_MS, WEBHOOK_POLL_FACTOR};

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    NewCommit,
    ServerFailure,
}

/// The checks of one source.
#[derive(Clone, Debug, Default)]
pub(super) struct Schedule {
    /// When the last check ended; `None` before the first one.
    ended_at: Option<u64>,
    /// Whether a request waits for a check. A check that has begun may not see its push.
    is_requested: bool,
    /// Whether the last check had a request.
    was_requested: bool,
    /// The earliest time for the next requested check.
    next_request_at: u64,
    has_webhook: bool,
    /// Failures of the server in a row.
    failures: u32,
}

impl Schedule {
    /// Requests a check.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Requests a check, and relies on the webhook from now on.
    pub(super) fn announce(&mut self) {
        (self.is_requested, self.has_webhook) = (true, true);
    }

    pub(super) fn begin(&mut self, now: u64) {
        self.was_requested = std::mem::take(&mut self.is_requested);
        if self.was_requested {
            self.next_request_at = now + REQUEST_INTERVAL_MS;
        }
    }

    pub(super) fn end(&mut self, found: Found, now: u64) {
        if found == Found::NewCommit && !self.was_requested && !self.is_requested {
            self.has_webhook = false;
        }
        self.failures = match found {
            Found::ServerFailure => self.failures.saturating_add(1),
            Found::Nothing | Found::NewCommit => 0,
        };
        self.ended_at = Some(now);
    }

    /// Returns the time of the next check.
    pub(super) fn due(&self, settings: &SourceSettings, now: u64) -> u64 {
        // A check in the future means that the clock was set back.
        let Some(ended_at) = self.ended_at.filter(|at| *at <= now) else {
            return now;
        };
        let (url, interval) = (
            settings.url.bytes(),
            settings.interval_ms.max(REQUEST_INTERVAL_MS),
        );
        if self.is_requested {
            self.next_request_at.min(ended_at + REQUEST_INTERVAL_MS)
        } else if let Some(doublings) = self.failures.checked_sub(1) {
            let backoff = units::Backoff {
                first_ms: interval.min(FIRST_BACK_OFF_MS),
                longest_ms: MAX_BACK_OFF_MS,
            };
            let delay = backoff.delay_ms(doublings);
            let jitter = stable_hash(url.chain(ended_at.to_le_bytes())) % (delay / 4);
            ended_at + delay - jitter
        } else {
            // Each URL has its own moment in the period. This spreads URLs, and joins the sources of one URL.
            let period = interval.saturating_mul(if self.has_webhook {
                WEBHOOK_POLL_FACTOR
            } else {
                1
            });
            ended_at.saturating_add(period - (ended_at + (stable_hash(url) >> 1)) % period)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn settings(number: u32) -> SourceSettings {
        SourceSettings {
            url: format!("https://git.example.org/{number}.git"),
            interval_ms: 60_000,
            ..SourceSettings::default()
        }
    }

    /// Runs the check that is due, and returns the time until the next one.
    fn check(schedule: &mut Schedule, found: Found) -> u64 {
        let last = schedule.ended_at.unwrap_or(0);
        let now = schedule.due(&settings(0), last).max(last);
        schedule.begin(now);
        schedule.end(found, now);
        schedule.due(&settings(0), now) - now
    }

    #[test]
    fn polls_are_rare_until_the_webhook_misses_a_commit() {
        let mut schedule = Schedule::default();
        schedule.announce();
        check(&mut schedule, Found::NewCommit);
        assert_eq!(check(&mut schedule, Found::Nothing), 600_000);
        assert_eq!(check(&mut schedule, Found::NewCommit), 60_000);
    }

    #[test]
    fn the_first_push_is_checked_at_once_and_later_ones_after_a_second() {
        let mut schedule = Schedule::default();
        schedule.end(Found::Nothing, 5_000);
        schedule.announce();
        assert!(schedule.due(&settings(0), 5_001) <= 5_001);
        schedule.begin(5_001);
        schedule.announce();
        schedule.end(Found::NewCommit, 5_100);
        assert_eq!(schedule.due(&settings(0), 5_100), 6_001);
    }

    #[test]
    fn the_back_off_grows_to_fifteen_minutes_and_ends_with_a_success() {
        let mut schedule = Schedule::default();
        let delays: Vec<u64> = (0..99)
            .map(|_| check(&mut schedule, Found::ServerFailure))
            .collect();
        assert!(delays[0] <= 10_000 && delays[..7].is_sorted());
        assert!(
            delays[7..]
                .iter()
                .all(|delay| (675_000..=900_000).contains(delay))
        );
        assert_ne!(delays[20], delays[21]);
        assert!(check(&mut schedule, Found::Nothing) <= 60_000);
    }

    #[test]
    fn urls_are_spread_over_the_interval() {
        let mut schedule = Schedule::default();
        schedule.end(Found::Nothing, 0);
        let seconds: BTreeSet<u64> = (0..200)
            .map(|number| schedule.due(&settings(number), 0) / 1000)
            .collect();
        assert!(seconds.len() > 50, "{seconds:?}");
    }
}
