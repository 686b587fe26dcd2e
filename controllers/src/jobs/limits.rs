//! The limits of the leader's work on jobs.

/// The wait for a container that can do the work of a run. A pull does not count.
pub(crate) const START_WAIT_MS: u64 = 120_000;
/// The wait for services to stop before a restore, or to become healthy on restored data.
pub(crate) const SERVICES_WAIT_MS: u64 = 600_000;
/// The wait for the image of a restored service.
pub(crate) const IMAGE_WAIT_MS: u64 = 3_600_000;
/// The longest delay before a node retries a start that has failed.
pub(crate) const NODE_RETRY_MS: u64 = 60_000;
/// The time for an order that only checks or tidies up.
pub(crate) const SHORT_ORDER_MS: u64 = 25_000;
/// How much later than the leader a node gives up, so that users get the leader's more precise message.
pub(crate) const NODE_GRACE_MS: u64 = 1_000;
/// Bytes of a target's location and variables.
pub(crate) const TARGET_BYTES: usize = 16 << 10;
/// Parts of an answer that wait for a slow caller.
pub(crate) const QUEUE: usize = 4;
/// How long a service may crash or be unable to start on restored data before the restore fails.
pub(crate) const FAILING_START_MS: u64 = 30_000;
/// That time grows by a minute for each gigabyte, which a database may need for its recovery.
pub(crate) const RECOVERED_BYTES_PER_MS: u64 = 16_000;
/// A container that has crashed within this time counts as failing in a backup.
pub(crate) const RECENT_CRASH_MS: u64 = 10_000;
/// The disk space that a loaded dump is expected to need, in multiples of its size.
pub(crate) const DUMP_GROWTH: u64 = 3;
/// The nodes that a test of backups asks for room, before it uses those of the data.
pub(crate) const NODES_ASKED_FOR_ROOM: usize = 3;
/// How long a container must run on restored data, unless its service sets `update_config.monitor`.
pub(crate) const STEADY_RUN_MS: u64 = 5_000;
/// The longest such time, which leaves room for a slow start within [`SERVICES_WAIT_MS`].
pub(crate) const LONGEST_STEADY_RUN_MS: u64 = 120_000;
/// The wait for a registry to confirm that it has an image. Otherwise the image is saved with the site.
pub(crate) const REGISTRY_CHECK: std::time::Duration = std::time::Duration::from_secs(10);
/// How many of its nodes identify a cluster in a message.
pub(crate) const NAMED_NODES: usize = 3;
