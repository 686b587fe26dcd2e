//! The `rate_limit` of a route: how many requests each client may send.

use serde::{Deserialize, Serialize};

use super::fields::RateLimitFields;
use crate::project::place::Place;
use crate::{RuleError, limits};

const COUNT: &str = "a number from 1 to 1000000";
const PERIOD: &str = "a duration from `1s` to `24h`";

/// The `rate_limit` of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RateLimit {
    /// The average number of requests that a client may send per period.
    pub requests: u32,
    /// The length of the period.
    pub period_ms: u64,
    /// The number of requests that a client may send at once.
    pub burst: u32,
}

impl RateLimit {
    pub(super) fn read(place: &Place<'_>) -> Result<Option<Self>, RuleError> {
        if place.value.is_none() {
            return Ok(None);
        }
        let fields = RateLimitFields::of(place)?;
        let count = |text: &str| {
            let count = text.parse().ok();
            count.filter(|count| (1..=limits::RATE_LIMIT_REQUESTS).contains(count))
        };
        let milliseconds = |text: &str| {
            let period = u64::try_from(units::parse_duration(text).ok()? / 1_000_000).ok();
            period.filter(|period| limits::RATE_LIMIT_PERIOD_MS.contains(period))
        };
        let requests = fields.requests.read(COUNT, count)?;
        let limit = Self {
            requests,
            period_ms: fields.period.or(1_000, PERIOD, milliseconds)?,
            burst: fields.burst.or(requests, COUNT, count)?,
        };
        let refill_ms = limit.period_ms * u64::from(limit.burst) / u64::from(requests);
        if refill_ms > limits::RATE_LIMIT_REFILL_MS {
            let reason = "is more than a client may send in 30 days".to_owned();
            return Err(fields.burst.error(reason));
        }
        Ok(Some(limit))
    }
}
