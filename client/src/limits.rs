//! The limits of this crate.

use std::time::Duration;

/// Maximum number of bytes in one read from the terminal.
pub const INPUT_BYTES: usize = 16 * 1024;
/// Size at which the engine's log is rotated. One older log is kept.
pub const ENGINE_LOG_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum length of a socket's path (`sun_path` in unix(7), without the final zero).
pub const SOCKET_PATH_BYTES: usize = 107;
/// Maximum time until a new engine responds.
pub const ENGINE_START: Duration = Duration::from_secs(20);
/// The time between two looks at the socket of a service that is starting.
pub(crate) const SERVICE_PAUSE: Duration = Duration::from_millis(50);
/// Maximum time until the engine has stopped.
pub const ENGINE_STOP: Duration = Duration::from_secs(20);
/// Maximum time until another node of the cluster answers.
pub const NODE_ANSWER: Duration = Duration::from_millis(1_500);
/// How many times as long a node may take while its heartbeats arrive.
pub(crate) const READY_NODE_ANSWERS: u32 = 6;
/// Maximum size of a provider's output.
pub const PROVIDER_OUTPUT_BYTES: u64 = 1024 * 1024;
/// Maximum size of the error of an engine that cannot start.
pub const ENGINE_ERROR_BYTES: usize = 16 * 1024;
/// Maximum time to check whether a path exists.
pub(crate) const PATH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Bytes of a Dockerfile, an ignore file or a secret of a build.
pub const DOCKERFILE_BYTES: usize = 1024 * 1024;
/// Bytes at the end of a failed build step's output that are shown again below the error.
pub const FAILED_STEP_BYTES: usize = 2048;
/// Maximum time for which a listing waits for a registry.
pub(crate) const TAG_CHECK: Duration = Duration::from_secs(1);
/// How long logs may be silent before their node is asked whether it still answers.
pub const LOGS_CHECK: Duration = Duration::from_secs(1);
/// Lines of a failed build step's output that are shown.
pub const FAILED_STEP_LINES: usize = 20;
/// How long a command waits for the managers to complete a change of their group.
pub(crate) const CLUSTER_CHANGE: Duration = Duration::from_secs(10);
/// The time between two looks at that group.
pub(crate) const CLUSTER_PAUSE: Duration = Duration::from_millis(50);
/// Images that are built at the same time.
pub(crate) const BUILDS: usize = 16;
/// Longer lines in the output of a build are split.
pub(crate) const BUILD_LINE_BYTES: usize = 64 << 10;
/// Images that are pulled or pushed at the same time.
pub(crate) const TRANSFERS: usize = 4;
/// Milliseconds after its stop signal at which `up` explains why an old container may still run.
pub(crate) const SLOW_STOP_MS: u64 = 2_000;
/// How long a started service is watched for a container that exits at once.
pub(crate) const EARLY_FAILURE: Duration = Duration::from_secs(1);
/// Passes of a move while the services run. It ends earlier when a pass is short.
pub const MOVE_PASSES: u32 = 5;
/// The duration of a pass after which a move stops the services.
pub const SHORT_PASS: Duration = Duration::from_secs(1);
/// How long a move waits for new containers to be created, and then to start.
pub const MOVE_START: Duration = Duration::from_secs(60);
/// How long it then waits for them to become ready.
pub const MOVE_READY: Duration = Duration::from_secs(5 * 60);
/// Milliseconds for which a command waits for a node that is down or has no room.
pub(crate) const STALL_MS: u64 = 5_000;
/// The time in which a Docker daemon must answer a simple question.
pub const DOCKER_ANSWER: Duration = Duration::from_secs(2);
/// The time in which it must begin to answer other requests, such as the stop of a database.
pub const DOCKER_SILENCE: Duration = Duration::from_secs(3_600);
/// The time in which the services of an imported project must become healthy.
pub const IMPORT_WAIT: Duration = Duration::from_secs(300);

/// How long a password manager may take to fill the named pipe of an environment file. It may ask its user first.
pub(crate) const PIPE_WAIT: Duration = Duration::from_secs(60);
/// How long watched files must be quiet before a restart, a rebuild or a command: after a few changes, and after many.
pub(crate) const WATCH_QUIET: [Duration; 2] =
    [Duration::from_millis(100), Duration::from_millis(500)];
/// The number of changes that counts as many.
pub(crate) const WATCH_MANY: usize = 10;
/// The longest wait for such quiet.
pub(crate) const WATCH_PATIENCE: Duration = Duration::from_secs(10);
/// How long a watched file may be missing, or seem to be open, while it is saved.
pub(crate) const WATCH_SAVE: Duration = Duration::from_millis(50);
/// Events of the kernel that wait to be read. After more, all watched files are compared.
pub(crate) const WATCH_EVENTS: usize = 16_384;
/// Larger files are copied to a temporary file before they are sent to containers.
pub(crate) const WATCH_FILE_IN_MEMORY: usize = 8 << 20;
/// Files that one request sends to a container.
pub(crate) const WATCH_FILES_AT_ONCE: usize = 500;

/// The most nodes of a cluster in which `cluster status` checks the ways between all pairs.
pub(crate) const CHECKED_NODES: usize = 16;

/// Bytes of all files that a stack mounts from a commit, or from another host than its engine's.
pub const MOUNTED_BYTES: u64 = 64 << 20;

/// The files and directories of one mount or build context that go to another host.
pub(crate) const SENT_FILES: usize = 1_000_000;

/// The hosts in the address of a remote engine.
pub(crate) const REMOTE_HOSTS: usize = 16;

/// Seconds in which a host must answer `ssh`, if there are others to try.
pub(crate) const SSH_CONNECT_SECONDS: u32 = 4;

/// How long a login may take, with its questions to the user.
pub(crate) const SSH_LOGIN: Duration = Duration::from_secs(120);

/// Bytes that `ssh` and the login may print before the engine's greeting.
pub(crate) const SSH_TEXT_BYTES: u64 = 64 << 10;

/// The most bytes of the headers of an HTTP request.
pub(crate) const HTTP_HEAD_BYTES: usize = 64 << 10;
/// The delay before the next attempt to listen on an address, or to accept a connection.
pub(crate) const LISTEN_RETRY: Duration = Duration::from_secs(1);

/// The receivers of notifications.
pub(crate) const RECEIVERS: usize = 16;
/// The length of their URLs.
pub const RECEIVER_URL_BYTES: usize = 2048;
/// How long the leader may take to add its findings to an answer.
pub(crate) const FINDINGS_ANSWER: Duration = Duration::from_secs(2);

/// Parts of an image archive that are buffered while they are sent.
pub(crate) const ARCHIVE_QUEUE: usize = 4;
/// The bytes of all files in a squashfs, as for a layer.
pub(crate) const SQUASHFS_BYTES: u64 = 128 << 30;
/// How many times larger than a squashfs its files may be, once they exceed [`SQUASHFS_RATIO_FROM`] bytes.
pub(crate) const SQUASHFS_RATIO: u64 = 250;
pub(crate) const SQUASHFS_RATIO_FROM: u64 = 256 << 20;
/// The bytes of small files that stay in memory while a squashfs is read.
pub(crate) const SQUASHFS_CACHE_BYTES: usize = 128 << 20;
/// How many times larger than a squashfs its tree of files may be in memory, within [`SQUASHFS_TREE_BYTES`].
pub(crate) const SQUASHFS_TREE_RATIO: usize = 8;
pub(crate) const SQUASHFS_TREE_BYTES: std::ops::RangeInclusive<usize> = 64 << 20..=1 << 30;
/// Levels of directories in a squashfs or a bundle, as in a layer.
pub(crate) const PATH_DEPTH: usize = 255;
/// The sum of the levels of all paths in a bundle.
pub(crate) const BUNDLE_LEVELS: usize = 10 * SENT_FILES;
/// The descriptors of a SIF.
pub(crate) const SIF_DESCRIPTORS: u64 = 4096;
/// The bytes of a file that describes an image or a bundle.
pub(crate) const DESCRIPTION_BYTES: usize = 1 << 20;
/// How long a node may take to check its ways to the others.
pub(crate) const CHECK_ANSWER: Duration = Duration::from_secs(3);
/// The number of containers whose nodes are asked about their mounts at once.
pub(crate) const INSPECTED_TASKS: usize = 32;
/// Milliseconds by which the clock of a node must differ from the others to count as wrong.
pub(crate) const WRONG_CLOCK_MS: u64 = 60_000;
/// How long `up --wait` waits for spare copies of images before it says so.
pub(crate) const COPIES_NOTICE: Duration = Duration::from_secs(1);
/// The bytes of a seccomp profile. Docker's own has a tenth of that.
pub(crate) const SECCOMP_BYTES: usize = 128 << 10;
/// The time for a node to report on its proxy, with its own wait for new routes.
pub(crate) const PROXY_ANSWER: Duration = Duration::from_secs(7);
/// The time that `up` waits for the proxy to start, and again for the first certificates.
pub(crate) const ROUTES_WAIT: Duration = Duration::from_secs(30);
/// The pause between two looks at those certificates.
pub(crate) const CERTIFICATES_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two looks at a route whose closed port may cause a rollback.
pub(crate) const CLOSED_PORT_PAUSE: Duration = Duration::from_millis(500);
/// The host ports of routes for an engine that may not publish 80 and 443.
pub(crate) const UNPRIVILEGED_PORTS: (u16, u16) = (8080, 8443);
/// How long a waiting command sees no change before it checks whether its manager still has a leader.
pub(crate) const LEADER_CHECK: Duration = Duration::from_secs(2);
/// How long it then waits for a new leader.
pub(crate) const LEADERLESS_WAIT: Duration = Duration::from_secs(30);
/// The size of the parts in which a node stores and sends a long log line.
pub(crate) const LOG_PART_BYTES: usize = 16 << 10;
/// The size up to which those parts are joined again. A search on the node has the same limit.
pub(crate) const WHOLE_LINE_BYTES: usize = 256 << 10;
/// Lines of a failed `pre_stop` hook's output that the error shows.
pub(crate) const HOOK_OUTPUT_LINES: usize = 10;
/// The wait for a service to become healthy on restored data. A database may first replay its log.
pub(crate) const RESTORED_START: Duration = Duration::from_secs(300);

/// How long a node may take to say whether a volume or a path has files.
pub(crate) const FILES_QUERY: Duration = Duration::from_secs(20);
/// Bytes of Docker's `config.json`.
pub(crate) const DOCKER_CONFIG_BYTES: usize = 16 << 20;
/// The errors in an `orc.yaml` that are shown with an excerpt.
pub(crate) const MANIFEST_ERRORS: usize = 5;
/// A program can write this long before its start time is recorded.
pub(crate) const START_MARGIN_MS: u64 = 100;

/// The stored registry logins. Each stack pattern counts as one.
pub(crate) const LOGINS: usize = 1_000;
/// The size of one. The keys of service accounts are whole JSON files.
pub(crate) const LOGIN_BYTES: usize = 64 << 10;

/// How long a shared SSH connection waits for its server to answer.
pub(crate) const SHARED_CONNECT_SECONDS: u32 = 30;
/// How long it stays open while unused, and so after its command was killed.
pub(crate) const SHARED_IDLE_SECONDS: u32 = 300;
