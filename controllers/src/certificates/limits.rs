//! The limits of orders. Let's Encrypt allows five failures in an hour for a name.

use std::time::Duration;

/// Hosts that are worked on at the same time.
pub(crate) const ORDERS_AT_ONCE: usize = 4;
/// Attempts for one host within [`HOUR_MS`], also if the user asks for more.
pub(crate) const ATTEMPTS_PER_HOUR: usize = 4;
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// Previews order nothing while this many hosts have an open order, or a certificate from the last [`WEEK_MS`]. Let's Encrypt
/// allows 50 certificates for a domain in a week, and 300 orders in three hours.
pub(crate) const PREVIEW_BUDGET: usize = 20;
pub(crate) const WEEK_MS: u64 = 7 * 24 * HOUR_MS;
/// The pause after the first failed order. Each further one is four times as long.
pub(crate) const FIRST_PAUSE_MS: u64 = 60_000;
pub(crate) const LONGEST_PAUSE_MS: u64 = 6 * HOUR_MS;
/// The longest pause that an authority can ask for.
pub(crate) const LONGEST_LIMIT_MS: u64 = 7 * 24 * HOUR_MS;
/// The pause after a problem that the authority has not heard of, such as a name that does not resolve.
pub(crate) const CHECK_PAUSE_MS: u64 = 10_000;
/// The time between two questions for the authority's advice on a renewal, unless it names a time within these bounds.
pub(crate) const ADVICE_PAUSE_MS: std::ops::RangeInclusive<u64> = HOUR_MS..=24 * HOUR_MS;
/// The time for one request to the authority.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(30);
/// Bytes of one answer.
pub(crate) const ANSWER_BYTES: usize = 256 << 10;
/// The time for the authority to check a proof, and again to issue the certificate.
pub(crate) const VALIDATION_TIME: Duration = Duration::from_secs(120);
/// The time for one call of the user's program, which waits until its record is visible.
pub(crate) const PROGRAM_TIME: Duration = Duration::from_secs(600);
/// The time for looking up a host.
pub(crate) const LOOKUP_TIME: Duration = Duration::from_secs(10);
/// Characters of an error in the state.
pub(crate) const ERROR_CHARS: usize = 600;
/// The life below which Let's Encrypt asks for a renewal at half of it.
pub(crate) const SHORT_LIFE_MS: u64 = 10 * 24 * HOUR_MS;
