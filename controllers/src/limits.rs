//! The limits of the driver, autoscaling, problems and notifications. Jobs and certificates have their own.

use std::time::Duration;

use units::Backoff;

/// The delay before failed work can start again.
pub(crate) const RETRY: Backoff = Backoff {
    first_ms: 500,
    longest_ms: 5_000,
};
/// The pause after a decision is at least this many times as long as the decision took.
pub(crate) const PAUSE_PER_DECISION_TIME: u32 = 10;
/// The shortest time between two reads of the state for a waiting request.
pub(crate) const WAIT_PAUSE: Duration = Duration::from_millis(20);

/// How long a round waits for the readings of nodes. Later ones count in the next round.
pub(crate) const READINGS_WAIT: Duration = Duration::from_millis(1_500);

/// The pause between two checks of firewalls, clocks and proxies, for each hundred nodes.
pub(crate) const CHECK_PAUSE_MS: u64 = 10_000;
/// The pause before the check that confirms a changed result, and between the checks of watched routes.
pub(crate) const CONFIRM_PAUSE_MS: u64 = 2_000;

/// The pause between two checks of whether a crash loop that may be over has really ended.
pub(crate) const RECOVERY_CHECK_MS: u64 = 1_000;
/// How long a drained node may be down before it is reported. That is enough for a reboot.
pub(crate) const MAINTENANCE_MS: u64 = 5 * 60_000;
/// The characters of a message's text.
pub(crate) const TEXT_CHARS: usize = 1_000;
/// The messages that wait for one receiver. Old ones make room for new ones.
pub(crate) const WAITING_MESSAGES: usize = 100;
/// How long a receiver may take to answer.
pub(crate) const DELIVERY_TIME: Duration = Duration::from_secs(10);
/// How long a message is retried.
pub(crate) const REDELIVERY_MS: u64 = 24 * 3_600_000;
/// The delay before each further attempt to deliver a message. The last one repeats.
pub(crate) const REDELIVERY_DELAYS_MS: [u64; 3] = [2_000, 10_000, 60_000];
