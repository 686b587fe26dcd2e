//! All limits and defaults of this crate.

use std::time::Duration;

/// Maximum length of a container id, in bytes. Ids are part of socket paths, which are limited to 108 bytes.
pub const ID_BYTES: usize = 64;
/// The default limit for the processes and threads of a container, in percent of the host's. systemd gives a service the
/// same share.
pub const DEFAULT_PIDS_PERCENT: i64 = 15;
/// The lowest such default.
pub const LEAST_DEFAULT_PIDS: i64 = 4096;
/// Milliseconds after a start in which a stop signal is repeated once the program has a handler for it.
pub const EARLY_SIGNAL_MS: u64 = 10_000;
/// Milliseconds between two searches for that handler.
pub const EARLY_SIGNAL_CHECK_MS: u64 = 20;
/// The bytes that a log with `mode: blocking` keeps beyond its size limit, until the container must wait for the collector.
pub const UNSENT_LOG_BYTES: u64 = 1 << 30;
/// Milliseconds between two checks whether that container can continue.
pub const BLOCKED_LOG_CHECK_MS: u64 = 200;
/// Default OOM score, which makes the kernel kill containers before programs of the host.
pub const DEFAULT_OOM_SCORE_ADJ: i32 = 100;
/// The lowest CPU weight that the kernel accepts.
pub(crate) const LOWEST_CPU_SHARES: u64 = 2;
/// The lowest memory ceiling for a group of containers.
pub(crate) const LEAST_CEILING_BYTES: u64 = 32 << 20;
/// Containers whose last out-of-memory kill the engine remembers.
pub(crate) const OOM_KILLS: usize = 32;
/// Milliseconds after a ceiling was reached in which it counts as the cause of a kill.
pub(crate) const OOM_EPISODE_MS: u64 = 5_000;
/// The shortest time between two searches for the containers in which the kernel has killed.
pub(crate) const OOM_SCAN_PAUSE: Duration = Duration::from_millis(500);
/// Default size of `/dev/shm`, in bytes, as in Docker.
pub const DEFAULT_SHM_BYTES: u64 = 64 << 20;
/// Default period in which processor time is measured, in microseconds, as in Docker.
pub const DEFAULT_CPU_PERIOD_US: u64 = 100_000;
/// Maximum number of additional device nodes. Hosts with many disks have some hundreds.
pub const DEVICES: usize = 4096;
/// Maximum size of a CDI file, in bytes, and number of files per directory.
pub const CDI_BYTES: u64 = 1 << 20;
pub const CDI_FILES: usize = 256;
/// Default size of a log file, in bytes, and number of files.
pub const LOG_FILE_BYTES: u64 = 10 << 20;
pub const LOG_FILES: u32 = 3;
/// Maximum size of a log record, in bytes. Longer lines are split.
pub const LOG_LINE_BYTES: usize = 16 << 10;
/// Bytes up to which a search joins those records again.
pub const WHOLE_LINE_BYTES: usize = 256 << 10;
/// Maximum time from the start of a shim until it reports whether the container's program runs.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that removing a cgroup waits for killed processes.
pub const CGROUP_EMPTY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the shim waits for output after the main process has exited, if another process keeps the pipe open.
pub const DRAIN_GRACE: Duration = Duration::from_millis(200);
/// Maximum size of a message on the control socket, in bytes.
pub const MESSAGE_BYTES: usize = 1 << 20;
/// Maximum size of an injected file, in bytes. Docker allows 500 KB for secrets, and more for configs.
pub const INJECTED_FILE_BYTES: usize = 8 << 20;
/// Maximum number of concurrent `exec` commands, and of connections to the control socket, per container.
pub const EXECS: usize = 64;
pub const CONNECTIONS: usize = 128;
/// Maximum size of a process's arguments and environment, in bytes: an eighth of the kernel's usual limit.
pub const ARGS_BYTES: usize = 256 << 10;
/// Maximum number of bytes that are read from `/etc/passwd` and `/etc/group`.
pub const PASSWD_BYTES: u64 = 4 << 20;
/// Maximum amount of buffered output for an attached client, in bytes. Slower clients are disconnected.
pub const ATTACH_BUFFER_BYTES: usize = 1 << 20;
/// Maximum length of a chain of containers that share networks or mounts.
pub const SHARING_DEPTH: usize = 16;
/// Pause between attempts to remove a cgroup.
pub const CGROUP_RETRY: Duration = Duration::from_millis(2);
/// Maximum length of a `cgroup_parent`, in bytes.
pub const CGROUP_PARENT_BYTES: usize = 512;
/// Maximum number of attempts to create a cgroup while other processes remove its parent.
pub const CGROUP_CREATE_TRIES: u32 = 10;
/// Attempts to move all processes out of the top cgroup of a container that the engine runs in.
pub(crate) const CGROUP_VACATE_TRIES: usize = 20;
/// Maximum number of symbolic links in the path of a mount target; the same as the kernel's.
pub const LINKS: u32 = 40;
/// The highest user or group ID, as in Docker. Without a limit, a container that asks for the highest possible ID
/// would run as root, because the kernel ignores a request to switch to that ID.
pub const USER_ID: u32 = 2_147_483_647;
/// Milliseconds before the end of its lease at which a container is killed.
pub const LEASE_KILL_MS: u64 = 1_000;
/// The longest time before that at which it gets its stop signal.
pub const LEASE_GRACE_MS: u64 = 8_000;
/// Milliseconds after which a shim reads its lease again. Timers stand still while a machine is suspended, and leases do not.
pub const LEASE_CHECK_MS: u64 = 500;
/// Changed files of a container that are listed.
pub const CHANGED_FILES: usize = 100_000;

/// The largest injected file that [`crate::Found`] contains.
pub(crate) const TEXT_BYTES: u64 = 16 << 10;

/// The largest `/etc/hosts` or `/etc/resolv.conf` of a container that follows the host's file.
pub(crate) const HOST_FILE_BYTES: u64 = 16 << 20;
/// The time between two checks of whether the buffered NFS writes of a container are gone.
pub(crate) const FENCE_CHECK: Duration = Duration::from_millis(20);
/// The longest time for discarding them.
pub(crate) const FENCE_LONGEST: Duration = Duration::from_secs(60);
/// How often their requests are aborted if the shim cannot tell whether any are left.
pub(crate) const FENCE_BLIND_ABORTS: usize = 250;
/// The space that is allocated in advance for the record of a start, an exit or a lease.
pub(crate) const RECORD_BYTES: u64 = 4_096;
/// A container that fails within this time is expected to fail again.
pub(crate) const SHORT_RUN_MS: u64 = 10_000;
/// How long a start waits for the lock of its directory.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to get that lock.
pub(crate) const LOCK_RETRY_MS: i64 = 50;
/// The size of a tmpfs that only hides a directory.
pub(crate) const COVER_BYTES: u64 = 4096;
