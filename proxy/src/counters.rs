//! Counts the requests of a route.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The inclusive upper bounds of the buckets of [`Counters::latency`]. They are part of the link's version.
pub const LATENCY_BOUNDS: [Duration; 14] = {
    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }
    [
        ms(1),
        ms(2),
        ms(5),
        ms(10),
        ms(25),
        ms(50),
        ms(100),
        ms(250),
        ms(500),
        ms(1_000),
        ms(2_500),
        ms(5_000),
        ms(10_000),
        ms(30_000),
    ]
};

/// The counters of a route. Latency is the time to the headers of the response, so that streams do not distort it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The requests that have arrived, including those that wait.
    pub requests: u64,
    /// The responses with a status 1xx to 5xx. A request that its client has abandoned counts as 4xx.
    pub statuses: [u64; 5],
    /// The responses in each bucket, not cumulative. The last bucket has no upper bound.
    pub latency: [u64; LATENCY_BOUNDS.len() + 1],
    pub latency_sum: Duration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<RecentFailures>,
    /// When a backend last responded without a server error, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worked_at_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errors: Option<ErrorStreak>,
}

/// The server errors of the backends since [`Counters::worked_at_ms`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorStreak {
    pub count: u64,
    pub first_at_ms: u64,
    pub last_at_ms: u64,
}

/// The requests of the last minutes for which a backend gave no usable response, and the details of one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentFailures {
    pub count: u64,
    pub status: u16,
    pub replica: String,
    pub cause: String,
}

impl Counters {
    pub(crate) fn record(&mut self, status: u16, latency: Duration) {
        self.statuses[usize::from(status / 100).clamp(1, 5) - 1] += 1;
        self.latency[LATENCY_BOUNDS.partition_point(|bound| *bound < latency)] += 1;
        self.latency_sum += latency;
    }

    /// Records the result of a request that went to a backend. Redirects and refusals of the proxy say nothing about one.
    pub(crate) fn record_backend(&mut self, status: u16, now_ms: u64) {
        if status < 500 {
            (self.worked_at_ms, self.errors) = (Some(now_ms), None);
            return;
        }
        self.errors = Some(ErrorStreak {
            count: self.errors.map_or(0, |errors| errors.count) + 1,
            first_at_ms: self.errors.map_or(now_ms, |errors| errors.first_at_ms),
            last_at_ms: now_ms,
        });
    }

    /// Adds the counters of another thread or proxy.
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.latency_sum += other.latency_sum;
        self.worked_at_ms = self.worked_at_ms.max(other.worked_at_ms);
        let streaks = self.errors.into_iter().chain(other.errors);
        self.errors = streaks
            .filter(|errors| Some(errors.first_at_ms) >= self.worked_at_ms)
            .reduce(|one, other| ErrorStreak {
                count: one.count + other.count,
                first_at_ms: one.first_at_ms.min(other.first_at_ms),
                last_at_ms: one.last_at_ms.max(other.last_at_ms),
            });
        match (&mut self.failures, &other.failures) {
            (Some(own), Some(other)) => own.count += other.count,
            (own @ None, other) => own.clone_from(other),
            (Some(_), None) => {}
        }
        let own = self.statuses.iter_mut().chain(&mut self.latency);
        for (own, other) in own.zip(other.statuses.iter().chain(&other.latency)) {
            *own += other;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_on_any_thread_ends_a_streak_of_errors() {
        for (success_at, count) in [(1, Some(2)), (3, None), (5, None)] {
            let (mut failing, mut working) = <(Counters, Counters)>::default();
            failing.record_backend(500, 2);
            failing.record_backend(502, 4);
            working.record_backend(404, success_at);
            failing.add(&working);
            assert_eq!(failing.errors.map(|errors| errors.count), count);
            assert_eq!(failing.worked_at_ms, Some(success_at));
        }
    }

    #[test]
    fn a_response_counts_in_one_class_and_one_bucket() {
        for (status, micros, class, bucket) in [
            (101, 0, 0, 0),
            (200, 1_000, 1, 0),
            (404, 1_001, 3, 1),
            (999, 31_000_000, 4, 14),
        ] {
            let (mut counters, mut sum) = <(Counters, Counters)>::default();
            counters.record(status, Duration::from_micros(micros));
            assert_eq!((counters.statuses[class], counters.latency[bucket]), (1, 1));
            sum.add(&counters);
            assert_eq!(sum, counters);
        }
    }
}
