//! Limits for specs. A spec that exceeds one is refused with a message that names the limit.

/// Nodes in a cluster.
pub const NODES: usize = 10_000;
/// Tasks in a cluster. Successors can exceed it, so that a full cluster can still be updated.
pub const TASKS: usize = 100_000;
/// Tasks with an interface in one network. Successors can exceed it, too.
pub const ENDPOINTS: usize = 10_000;
/// Replicas of a service.
pub const REPLICAS: u32 = 10_000;
/// Services in a stack.
pub const SERVICES: usize = 10_000;
/// Networks in a stack.
pub const NETWORKS: usize = 1_000;
/// Named volumes in a stack.
pub const VOLUMES: usize = 10_000;
/// Published ports of a service.
pub const PORTS: usize = 10_000;
/// Link-local addresses of a service in one network.
pub const LINK_LOCAL: usize = 4;
/// Sources that an engine follows.
pub const SOURCES: usize = 1_000;
/// Previews of all sources. They do not count as sources.
pub(crate) const PREVIEWS: usize = 200;
/// Containers of one preview. This limit and the next keep previews from using up the cluster's limits.
pub(crate) const PREVIEW_CONTAINERS: usize = 100;
/// Routes, jobs and networks of one preview, each.
pub(crate) const PREVIEW_OBJECTS: usize = 20;
/// Milliseconds that the containers of a removed preview get to stop.
pub(crate) const PREVIEW_STOP_MS: u64 = 10_000;
/// Milliseconds between two looks for the listing that confirms an expiry.
pub(crate) const PREVIEW_EXPIRY_CHECK_MS: u64 = 2_000;
/// Branches of one source that are considered for previews.
pub(crate) const PREVIEW_BRANCHES: usize = 1_000;
/// Milliseconds without a leader after which an election starts at the latest, with the shortest node timeout.
pub const ELECTION_MS: u64 = 1_000;
/// The same with the longest node timeouts. Commands that wait for an election would give up on a slower one.
pub(crate) const LONGEST_DEFAULT_ELECTION_MS: u64 = 10_000;
/// The values that users can set for [`ELECTION_MS`].
pub const ELECTION_RANGE_MS: std::ops::RangeInclusive<u64> = 200..=60_000;
/// The node timeout of a new cluster. It outlasts the live migration of a virtual machine.
pub(crate) const NEW_NODE_TIMEOUT_MS: u64 = 10_000;
/// The node timeout of a cluster that was created before release 0.5.
pub(crate) const RELEASED_NODE_TIMEOUT_MS: u64 = 2_000;
/// The node timeouts that users can set. With the highest, a lease is still shorter than that for a planned stop.
pub(crate) const NODE_TIMEOUT_RANGE_MS: std::ops::RangeInclusive<u64> = 2_000..=180_000;
/// Milliseconds for which a heartbeat allows exclusive tasks to run.
pub const LEASE_MS: u64 = 30_000;
/// The terms of leaders that the state remembers. A node that was away for more of them cannot reveal a reset.
pub(crate) const REMEMBERED_TERMS: usize = 100;
/// A node is flapping if it has returned from this many outages within [`FLAPPING_MS`].
pub(crate) const FLAPPING_OUTAGES: usize = 3;
pub(crate) const FLAPPING_MS: u64 = 3_600_000;
/// Voters among the managers. More would slow down every decision, and five survive two failures.
pub const VOTERS: usize = 5;
/// Requests whose ids the state keeps, to recognize them if they are repeated after a change of leader.
pub const REMEMBERED_REQUESTS: usize = 4_096;
/// Revisions in the history of a stack.
pub const REVISIONS: usize = 20;
/// The rolled-back images that a stack remembers.
pub const REJECTED_IMAGES: usize = 100;
/// The time limit of a run of `x-update`, which includes backups, builds and the updates of other services.
pub const UPDATE_RUN_MS: u64 = 12 * 3_600_000;
/// Milliseconds for which the history of a removed stack is kept: 30 days.
pub const HISTORY_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Milliseconds that a container without a health check must run before it counts as ready. The time doubles with each
/// of its first crashes.
pub const STEADY_MS: u64 = 1_000;
/// Crashes in a row that make a crash loop.
pub const LOOP_RESTARTS: u32 = 3;
/// Milliseconds for which a revision is watched after its services became ready, unless `update_config.monitor` is set.
pub const WATCH_MS: u64 = 60_000;
/// Milliseconds for which a watched container may be unhealthy, or wait for its restart.
pub(crate) const WATCH_DOWN_MS: u64 = 20_000;
/// A route returns only errors after this many in a row, if they span [`ROUTE_ERRORS_MS`].
pub(crate) const ROUTE_ERRORS: u64 = 5;
pub(crate) const ROUTE_ERRORS_MS: u64 = 10_000;
/// Milliseconds after its end for which a watch follows up on the faults that began during it, at most.
pub const FOLLOW_UP_MS: u64 = 5 * 60_000;
/// Milliseconds that the result of a health check needs to reach the leader.
pub const REPORT_MS: u64 = 2_000;
/// Milliseconds within which the leader knows whether a node is there.
pub(crate) const NODE_LOSS_MS: u64 = 5_000;
/// Milliseconds by which a fault may precede the news of the outage that explains it.
pub(crate) const EXCUSE_MS: u64 = 10_000;
/// Milliseconds for which the start of a service excuses the faults of others, at most.
pub(crate) const BRIEF_OUTAGE_MS: u64 = 10 * 60_000;
/// Milliseconds after its start until others can rely on a service without a health check.
pub(crate) const WARM_UP_MS: u64 = 10_000;
/// Milliseconds after its first successful health check until others can rely on a service.
pub(crate) const RECONNECT_MS: u64 = 5_000;
/// A server that exits with code 0 within this many milliseconds has done no work.
pub(crate) const QUICK_RUN_MS: u64 = 2_000;
/// The default of `stop_grace_period` in milliseconds.
pub(crate) const DEFAULT_STOP_MS: u64 = 10_000;
/// Exits and unhealthy periods that the state keeps for each task.
pub(crate) const DOWNTIMES: usize = 20;
/// Silences that the state keeps for each revision that is being judged.
pub(crate) const SILENCES: usize = 20;
/// Milliseconds after the start of a container for which its agent looks for an open port.
pub const LISTEN_SCAN_MS: u64 = 10 * 60_000;
/// Milliseconds for which commands keep waiting for a rollout that an outside cause has paused.
pub(crate) const PAUSE_PATIENCE_MS: u64 = 15_000;
/// Milliseconds for which a failed rollout waits for the last output of its container.
pub const LAST_OUTPUT_MS: u64 = 3_000;
/// Milliseconds until a sync tries again to apply a stack. The time doubles with each failure.
pub const APPLY_RETRY_MS: u64 = 3_500;
/// Failures that double [`APPLY_RETRY_MS`], up to 15 minutes.
pub const APPLY_RETRY_DOUBLINGS: u32 = 8;
/// Maximum length in bytes of a message in a status. Agents cut longer messages.
pub const REPORTED_TEXT: usize = 4_096;
/// Milliseconds by which the clocks of two machines usually differ, including the time that a request needs.
pub const CLOCK_DIFFERENCE_MS: u64 = 5_000;
/// Milliseconds for which the certificate of a node is valid, unless the user sets another time: one year.
pub const CERTIFICATE_LIFE_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
/// The values that users can set for [`CERTIFICATE_LIFE_MS`].
pub const CERTIFICATE_LIFE_RANGE_MS: std::ops::RangeInclusive<u64> =
    10_000..=10 * CERTIFICATE_LIFE_MS;
/// Replaced authorities that are kept for absent nodes. Each adds a certificate to every TLS handshake.
pub const FORMER_AUTHORITIES: usize = 8;
/// Anonymous volumes of one container, and unknown volumes in one report of a node.
pub const REPORTED_VOLUMES: usize = 10_000;
/// Homes of a stack. Beyond that, the oldest ones of removed services are forgotten.
pub const HOMES: usize = 10_000;
/// Places that the services of a stack have left. Beyond that, the oldest ones are forgotten.
pub(crate) const LEFT_PLACES: usize = 200;
/// Milliseconds for which a move keeps services stopped after the last sign of life from its command.
pub const MOVE_LEASE_MS: u64 = 10_000;
/// Standalone containers of a cluster, including stopped ones.
pub const STANDALONE_CONTAINERS: usize = 10_000;
/// Images in the report of one node.
pub const REPORTED_IMAGES: usize = 5_000;
/// The newest successful revisions of a stack whose images stay for a rollback.
pub const KEPT_REVISIONS: usize = 3;
/// Milliseconds after a sync in which a lost image is not built again. The nodes may not have reported the last build yet.
pub const REBUILD_AFTER_MS: u64 = 3_000;
/// Milliseconds that nodes get to join again after the managers have moved. Then their tasks are replaced.
pub const REJOIN_MS: u64 = 10 * 60 * 1_000;
/// The processes and threads of a confined container, unless a grant allows more.
pub const CONFINED_PIDS: i64 = 4_096;
/// The volumes and containers that a node can report as its largest, or as killed for lack of memory.
pub(crate) const REPORTED_USERS: usize = 50;
/// Milliseconds for which an out-of-memory kill is a problem.
pub(crate) const OOM_PROBLEM_MS: u64 = 3_600_000;
/// Stacks that are confined or have permissions, including removed ones.
pub(crate) const STACKS_WITH_RIGHTS: usize = 10_000;
/// Bytes in the name of such a stack.
pub(crate) const STACK_NAME_BYTES: usize = 255;
/// Permits of one stack, source or user.
pub const PERMITS: usize = 1_000;
/// Keys for signed images, for all prefixes together.
pub const TRUSTED_KEYS: usize = 100;
/// Bytes of such a key.
pub const KEY_BYTES: usize = 4_096;
/// Checked images that the state keeps for each key. An older one is checked again.
pub const SIGNED_IMAGES: usize = 1_000;
/// Routes of all stacks together.
pub const ROUTES: usize = 10_000;
/// Entries of a list in the settings of routes.
pub const ROUTE_SETTINGS: usize = 256;
/// Bytes of all settings of routes. Most are those of an authority's certificates.
pub const ROUTE_SETTINGS_BYTES: usize = 64 << 10;
/// Characters of the message of maintenance mode.
pub const MAINTENANCE_MESSAGE: usize = 1_000;
/// Its longest `Retry-After`.
pub(crate) const MAINTENANCE_RETRY_SECONDS: u64 = 86_400;
/// Jobs of all stacks together. A backup counts as three.
pub const JOBS: usize = 2_000;
/// Results that a job keeps, beside its last success.
pub const RUNS: usize = 20;
/// Characters in the description of a result.
pub const RUN_DETAIL_CHARS: usize = 600;
/// A backup from further in the future has had a wrong clock, and does not count as the newest.
pub const BACKUP_CLOCK_ERROR_MS: u64 = 86_400_000;
/// The time limit for checking all repositories of a target.
pub(crate) const TARGET_CHECK_MS: u64 = 20 * 3_600_000;
/// Spans of used times that a job keeps apart.
pub const USED_SPANS: usize = 16;
/// The time before a run whose due times it replaces, even if the clock is set back to them.
pub const REPLACED_MS: u64 = 3 * 3_600_000;
/// Targets of backups.
pub const TARGETS: usize = 32;
/// The time limit for saving the state and the built images.
pub const STATE_BACKUP_MS: u64 = 6 * 3_600_000;
/// Milliseconds between two crashes that belong to the same crash loop, at most.
pub(crate) const CRASH_LOOP_GAP_MS: u64 = 5 * 60_000;
/// Milliseconds that a container must run before its crash loop is over, at least.
pub(crate) const CRASH_LOOP_RECOVERY_MS: u64 = 30_000;
/// Milliseconds that a container must run before its crash loop may be over, which holds back the notification. It is over
/// if the container has passed its first health check, too.
pub(crate) const LIKELY_RECOVERY_MS: u64 = 10_000;
/// Milliseconds for which a crash loop must go on to be evidence. The loss of a node is known by then.
pub(crate) const CRASH_LOOP_MS: u64 = NODE_LOSS_MS;
/// Milliseconds after which a replica that is still starting counts as unavailable.
pub(crate) const SLOW_START_MS: u64 = 5 * 60_000;
/// Milliseconds for which a failed restore or rollback is listed if it has changed no data. Nothing else would clear it.
pub(crate) const HARMLESS_FAILURE_MS: u64 = 24 * 3_600_000;
/// Milliseconds for which a commit's warnings about data are listed as a problem.
pub(crate) const COMMIT_WARNING_MS: u64 = 24 * 3_600_000;
/// Milliseconds that a new node has to connect before it is reported as down.
pub(crate) const FIRST_CONTACT_MS: u64 = 60_000;
/// Milliseconds for which an unreachable repository is only a warning.
pub(crate) const SOURCE_OUTAGE_MS: u64 = 5 * 60_000;
/// Milliseconds before a certificate expires from which a failed renewal is an error.
pub(crate) const CERTIFICATE_URGENT_MS: u64 = 7 * 86_400_000;
/// Replicas that one problem lists.
pub(crate) const PROBLEM_TASKS: usize = 100;
/// The restart delay in milliseconds from which even a single crash is an outage.
pub(crate) const SLOW_RESTART_MS: u64 = 15_000;
/// Users with roles.
pub(crate) const USERS: usize = 500;
/// The length of a user's name.
pub(crate) const USER_NAME_BYTES: usize = 64;
/// Stack patterns of one user.
pub(crate) const PATTERNS: usize = 100;
/// The length of a stack pattern.
pub(crate) const PATTERN_BYTES: usize = 255;
/// Milliseconds for which a login link is valid.
pub(crate) const LOGIN_LINK_MS: u64 = 5 * 60_000;
/// Milliseconds for which a dashboard session is valid.
pub const SESSION_MS: u64 = 12 * 3_600_000;
/// Sessions of one user, and also unused links.
pub(crate) const LOGINS_PER_USER: usize = 16;
/// Entries in the audit log for requests that were carried out, and also for all others.
pub(crate) const AUDIT_ENTRIES: usize = 10_000;
/// Entries of one user for requests that were refused or have failed.
pub(crate) const AUDIT_REFUSALS_PER_USER: usize = 100;
/// The length of each text in an entry.
pub(crate) const AUDIT_TEXT_BYTES: usize = 200;
/// Milliseconds within which equal requests share an entry.
pub(crate) const AUDIT_REPEAT_MS: u64 = 60_000;
/// The number of names at the top of a directory by which a copy is recognized.
pub const COMPARED_NAMES: usize = 64;
/// The time after its join within which a node reports the volumes that it has brought.
pub(crate) const FIRST_REPORT_MS: u64 = 600_000;

/// How long `orc status` reports lost notifications.
pub(crate) const LOST_MESSAGES_MS: u64 = 24 * 3_600_000;
/// The longest pause of a service with a `dump` command whose files are saved.
pub const FILES_PAUSE_MS: u64 = 30_000;

/// The first version of restic whose exit codes tell a missing repository from a lock.
pub const OLDEST_RESTIC: [u32; 2] = [0, 17];
