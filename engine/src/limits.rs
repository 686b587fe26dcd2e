//! Limits of the engine.

use std::time::Duration;

/// Commits that are read at the same time.
pub(crate) const PARALLEL_READS: usize = 4;
/// Followed stacks that are built and applied at the same time.
pub(crate) const PARALLEL_APPLIES: usize = 16;
/// The delay before a job of a sync is repeated, after the manager or the local copy has failed.
pub(crate) const SYNC_RETRY: Duration = Duration::from_secs(5);
/// The shortest time between two messages about the progress of a sync.
pub(crate) const SYNC_VIEW_PAUSE: Duration = Duration::from_millis(25);
/// How long the kernel may take to release the name of a killed engine.
pub(crate) const NAME_WAIT: Duration = Duration::from_secs(1);
/// The delay between two attempts to take the name.
pub(crate) const NAME_RETRY: Duration = Duration::from_millis(5);
/// How long the services may fail to start again, because work of the old ones still uses the data directory.
pub(crate) const RESTART_WAIT: Duration = Duration::from_secs(5);
/// The delay between two attempts to start the services again.
pub(crate) const RESTART_RETRY: Duration = Duration::from_millis(20);
/// How long running requests may take once the engine stops. Most of them only wait for events.
pub(crate) const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// How long `orc leave --force` tries to reach the manager.
pub(crate) const FORCED_LEAVE: Duration = Duration::from_secs(1);
