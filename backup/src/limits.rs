//! The limits of calls of `restic`.

use std::time::Duration;

/// The first version whose check names the corrupt files.
pub(crate) const OLDEST_REPAIRING_RESTIC: [u32; 2] = [0, 18];
/// The time for a check of a target.
pub(crate) const CHECK: Duration = Duration::from_secs(20);
/// `restic` doubles its pauses for a quarter of an hour. It reaches this one after about 20 s without the server.
pub(crate) const PATIENCE_MS: i64 = 10_000;
/// The wait for another user of a repository.
pub(crate) const LOCK_WAIT: &str = "1m";
/// Bytes in a line of output. The list of all snapshots is one line.
pub(crate) const LINE_BYTES: u64 = 32 << 20;
/// Lines of output that a call keeps, beside those of progress.
pub(crate) const REPLIES: usize = 16;
/// Snapshots on one command line.
pub(crate) const IDS_AT_ONCE: usize = 1_000;
/// The newest backups that stay of a volume that its service no longer uses, and from before a service began to fail.
pub(crate) const LAST_GOOD: usize = 3;
/// A scheduled check reads one of so many parts of the data, and the next one on the next day.
pub(crate) const CHECKED_PARTS: u64 = 30;
/// Repositories in the catalog of a target.
pub(crate) const REPOSITORIES: usize = 10_000;
/// The newest backups before updates that stay, whatever `keep` says. A rollback may need them.
pub(crate) const BEFORE_UPDATES: usize = 5;
/// How long a backup from before 0.5 is safe from non-admins: the six months of the default policy.
pub(crate) const UNDATED_LIFE_MS: u64 = 183 * 86_400_000;
/// A dump has shrunk if the last good one is more than this many times as large.
pub(crate) const SHRUNK_DUMP_FACTOR: u64 = 5;
/// The same for files, among which logs and temporary files come and go.
pub(crate) const SHRUNK_FILES_FACTOR: u64 = 50;
/// Smaller backups vary too much for that comparison.
pub(crate) const SMALLEST_COMPARED_BYTES: u64 = 128;
/// The same for the number of files.
pub(crate) const SMALLEST_COMPARED_FILES: u64 = 10;
/// The last backup that is so many times as large as the newest one stays, whatever `keep` says.
pub(crate) const LARGE_LOSS_FACTOR: u64 = 2;
/// How long an expired backup can still be restored.
pub(crate) const EXPIRED_LIFE_MS: u64 = 7 * 86_400_000;
/// Files count as quiet after this many seconds. A second change could otherwise get the same rounded time.
pub(crate) const QUIET_SECONDS: i64 = 2;
/// Files below this many levels of directories never count as quiet.
pub(crate) const QUIET_DEPTH: usize = 200;
