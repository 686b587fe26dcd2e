//! The limits of the leader's work on jobs.

/// The wait for a container that can do the work of a run. A pull does not count.
pub(crate) const START_WAIT_MS: u64 = 120_000;
/// The wait for services to stop before a restore, or to become healthy on restored data.
pub(crate) const SERVICES_WAIT_MS: u64 = 600_000;
/// The time for an order that only checks or tidies up.
pub(crate) const SHORT_ORDER_MS: u64 = 25_000;
/// How much later than the leader a node gives up, so that users get the leader's more precise message.
pub(crate) const NODE_GRACE_MS: u64 = 1_000;
/// Bytes of a target's location and variables.
pub(crate) const TARGET_BYTES: usize = 16 << 10;
/// Parts of an answer that wait for a slow caller.
pub(crate) const QUEUE: usize = 4;
/// A backup from further in the future has had a wrong clock, and does not count as the newest.
pub(crate) const CLOCK_ERROR_MS: u64 = 86_400_000;
