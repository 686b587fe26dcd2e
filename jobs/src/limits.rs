//! The limits of the leader's work on jobs.

use std::time::Duration;

/// The pause that joins a burst of changes into one look at the state.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// The pause before a node or the log is tried again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The wait for a container that can do the work of a run. A pull does not count.
pub(crate) const START_WAIT: Duration = Duration::from_secs(120);
/// The wait for services to stop before a restore, or to become healthy on restored data.
pub(crate) const SERVICES_WAIT: Duration = Duration::from_secs(600);
/// The time for an order that only tidies up.
pub(crate) const SHORT_ORDER: Duration = Duration::from_secs(25);
/// Bytes of a target's location and variables.
pub(crate) const TARGET_BYTES: usize = 16 << 10;
/// Parts of an answer that wait for a slow caller.
pub(crate) const QUEUE: usize = 4;
/// A backup from further in the future has had a wrong clock, and does not count as the newest.
pub(crate) const CLOCK_ERROR_MS: u64 = 86_400_000;
