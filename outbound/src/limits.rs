//! The limits of outgoing connections.

use std::time::Duration;

/// Time to establish a connection. It includes the 5 s that a dead DNS server costs.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
