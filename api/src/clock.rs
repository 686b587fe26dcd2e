//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use cluster::Timestamp;

/// Returns the current time in milliseconds since the epoch.
#[must_use]
pub fn now_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the same time for the cluster's state.
#[must_use]
pub fn now() -> Timestamp {
    Timestamp(now_ms())
}
