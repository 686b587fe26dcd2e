//! The limits of the command line.

use std::time::Duration;

/// Default number of seconds after which an engine without stacks exits.
pub(crate) const ENGINE_IDLE_SECONDS: u64 = 600;
/// Maximum wait for the subnet of a new network. The scheduler does not report that none is free.
pub(crate) const NETWORK_WAIT: Duration = Duration::from_secs(10);
/// Lines of a log that `orc why` shows.
pub(crate) const WHY_LINES: u64 = 10;
/// Images that are built at the same time.
pub(crate) const BUILDS: usize = 16;
/// Longer lines in the output of a build are split.
pub(crate) const BUILD_LINE_BYTES: usize = 64 << 10;
/// Time that `orc up` spends to find sources that are newer than their image.
pub(crate) const NEWER_FILES_PATIENCE: Duration = Duration::from_millis(40);
/// Images that `orc pull` pulls at the same time.
pub(crate) const PULLS: usize = 4;
/// Milliseconds after its stop signal at which `up` explains why an old container may still run.
pub(crate) const SLOW_STOP_MS: u64 = 2_000;
