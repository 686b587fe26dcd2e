//! Limits of the manager: sizes, queue lengths and times.

use std::time::Duration;

/// Changes in one batch, and the rows after which it ends earlier. Further changes go into the next log entry.
pub(crate) const MAX_BATCH_CHANGES: usize = 2_048;
/// Bytes of requests after which a batch ends.
pub(crate) const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Queued requests and reports. Further requests are refused.
pub(crate) const MAX_QUEUE: usize = 16_384;
/// Plans that are computed at once. Further ones wait.
pub(crate) const PARALLEL_PLANS: usize = 2;
/// Log entries after which the changed rows are saved. A row that changes often is then written once.
pub(crate) const SAVE_AFTER_ENTRIES: u64 = 100;
/// Bytes of log entries after which the changed rows are saved earlier.
pub(crate) const SAVE_AFTER_BYTES: usize = 1024 * 1024;
/// Entries that stay in memory for followers that are behind, and their bytes. Other followers need a snapshot.
pub(crate) const KEPT_ENTRIES: (usize, u64) = (1_000, 16 * 1024 * 1024);
/// The same while a follower receives a snapshot, because it needs all later entries.
pub(crate) const KEPT_ENTRIES_FOR_SNAPSHOT: (usize, u64) = (100_000, 64 * 1024 * 1024);
/// Milliseconds between the heartbeats of a node.
pub(crate) const HEARTBEAT_MS: u64 = 1_000;
/// Heartbeats of all nodes in that time. In larger clusters, they come less often.
pub(crate) const MAX_HEARTBEATS: u64 = 2_000;
/// Missed heartbeats after which a node is suspect.
pub(crate) const MISSED_HEARTBEATS: u64 = 2;
/// Nodes that probe the port of a suspect node, besides the leader.
pub(crate) const OTHER_PROBERS: usize = 2;
/// Nodes that are probed within [`PROBE_BATCH_MS`]. More questions could overflow the sessions of the probers.
pub(crate) const MAX_PROBES: usize = 50;
pub(crate) const PROBE_BATCH_MS: u64 = 100;
/// Milliseconds that the leader waits for the results of a probe.
pub(crate) const PROBE_MS: u64 = 1_500;
/// The shortest time between two probes of a node that does not answer.
pub(crate) const PROBE_PAUSE_MS: u64 = 1_000;
/// Milliseconds of silence after which a node is down, although its machine may be alive.
pub(crate) const NODE_DOWN_AFTER_MS: u64 = 30_000;
/// Milliseconds by which the leader may miss a deadline. If it is later, the silence was its own fault.
pub(crate) const STALL_MS: u64 = 500;
/// Milliseconds for which exclusive tasks may run after the planned stop of an engine.
pub(crate) const EXTENDED_LEASE_MS: u64 = 10 * 60 * 1_000;
/// Milliseconds between scheduler runs while the state refuses all decisions. That indicates a bug, which must not
/// cause a busy loop.
pub(crate) const DECIDE_AGAIN_AFTER_MS: u64 = 1_000;
/// Ticks without a message from the leader before a manager starts an election. The actual timeout is up to twice as
/// long.
pub(crate) const ELECTION_TICKS: usize = 10;
/// Ticks for which a manager that has started waits for the logs of the others: three election timeouts.
pub(crate) const COMPARISON_TICKS: u64 = 6 * ELECTION_TICKS as u64;
/// Ticks without a message after which the leader does not rely on a member.
pub(crate) const SILENT_AFTER_TICKS: u64 = 20;
/// Milliseconds without a message after which a standby replaces a voter.
pub(crate) const LOST_AFTER_MS: u64 = 10 * 60 * 1_000;
/// Ticks for which a write may be pending before the leader hands over.
pub(crate) const STALLED_AFTER_TICKS: u64 = 20;
/// The time between two rounds in which the leader asks silent nodes for their epoch. It is far shorter than a lease.
pub(crate) const EPOCH_INTERVAL: Duration = Duration::from_secs(2);
/// The nodes of one such round.
pub(crate) const EPOCH_NODES: usize = 8;
/// The time between two checks that another manager answers, and between two attempts to reach it.
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time for the answer of another manager, without the time for the data.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_millis(800);
/// Bytes per millisecond of the slowest link between managers.
pub(crate) const SLOWEST_LINK: usize = 50;
/// How long a request waits for an election while most voters answer.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(20);
/// How long a query waits for a leader, before the manager answers from its own state.
pub(crate) const QUERY_WAIT: Duration = Duration::from_secs(3);
/// How long a leader that stops waits for its successor.
pub(crate) const HAND_OVER_WAIT: Duration = Duration::from_secs(1);
/// The time between two attempts to write to a full disk, or to fetch missing blobs.
pub(crate) const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// How long the old address of a node may take to answer. If it does, the node at the new address is a copy.
pub(crate) const OLD_ADDRESS_WAIT: Duration = Duration::from_millis(300);
/// Bytes in one part of a snapshot.
pub(crate) const SNAPSHOT_PART_BYTES: usize = 1024 * 1024;
/// Attempts to send one part of a snapshot.
pub(crate) const SNAPSHOT_PART_ATTEMPTS: usize = 10;
/// Bytes in a snapshot or a backup.
pub const MAX_STATE_BYTES: usize = 2 * 1024 * 1024 * 1024 - 1;
/// Entries that a standby may lack when it gets a vote.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 64;
/// Ticks between heartbeats of the leader.
pub(crate) const HEARTBEAT_TICKS: usize = 2;
/// Bytes of log entries in one message between managers.
pub(crate) const MAX_PEER_MESSAGE_BYTES: u64 = 1024 * 1024;
/// Unconfirmed messages to one manager.
pub(crate) const MAX_PEER_MESSAGES: usize = 256;
/// Connections over which a manager forwards the calls of nodes. Each node has two open calls, and a connection carries
/// at most [`api::limits::MAX_CONCURRENT_REQUESTS`].
pub(crate) const FORWARDING_CONNECTIONS: u64 = 64;
/// Attempts to join the cluster within one second, from all addresses and from one.
pub(crate) const MAX_ADMISSIONS: usize = 50;
pub(crate) const MAX_ADMISSIONS_OF_ADDRESS: usize = 5;
/// Maximum size in bytes of a request to join, which contains the stacks of the machine. Its sender is unknown.
pub(crate) const MAX_ADMISSION_BYTES: usize = 8 * 1024 * 1024;
/// Milliseconds by which the clock of a new node may differ. Its certificate is valid from one day ago.
pub(crate) const MAX_CLOCK_DIFFERENCE_MS: u64 = 24 * 60 * 60 * 1_000;
/// Queued events for the main loop. Further callers wait.
pub(crate) const MAX_EVENTS: usize = 1_024;
/// Queued events for one watcher. A slower watcher is disconnected and must start again.
pub(crate) const MAX_WATCH_BACKLOG: usize = 4_096;
/// The same in bytes.
pub(crate) const MAX_WATCH_BYTES: usize = 1024 * 1024 * 1024;
/// Bytes of specs in the events of the tasks that one log entry has changed. Beyond that, their services are sent.
pub(crate) const MAX_TASK_EVENT_BYTES: usize = 8 * 1024 * 1024;
/// Concurrent watchers.
pub(crate) const MAX_WATCHERS: usize = 256;
/// Milliseconds for which the leader collects changes of endpoints before it sends them.
pub(crate) const COLLECT_MS: u64 = 20;
/// Nodes up to which the leader sends those changes at once, because waiting would save few messages.
pub(crate) const COLLECT_ABOVE_NODES: usize = 16;
/// Queued messages for one agent. A slower agent loses its session and gets complete assignments in the next one.
pub(crate) const MAX_ASSIGNMENT_BACKLOG: usize = 256;
/// Milliseconds for which a blob is kept although no service uses it yet.
pub(crate) const BLOB_GRACE_MS: u64 = 10 * 60 * 1_000;
/// Stored blobs.
pub(crate) const MAX_BLOBS: usize = 16_384;
/// Bytes of the memory cache of each file.
pub(crate) const STORE_CACHE_BYTES: usize = 1024 * 1024;
/// Bytes of a request for a new certificate, which any host can send.
pub(crate) const MAX_RENEWAL_BYTES: usize = 1_024;
/// After a plan for the images, the leader rests one millisecond for so many nodes and stacks.
pub(crate) const PLANNED_PER_MS: u64 = 10;
/// Milliseconds for which a rollout runs before spare copies of its images begin, unless it ends earlier.
pub(crate) const HEAD_START_MS: u64 = 1_000;
