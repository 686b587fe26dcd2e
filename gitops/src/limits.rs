//! Limits of sources and their syncs.

use std::time::Duration;

/// Commits that are read at the same time.
pub(crate) const PARALLEL_READS: usize = 4;
/// Followed stacks that are built and applied at the same time.
pub(crate) const PARALLEL_APPLIES: usize = 16;
/// Previews that are fetched at the same time, and previews that are built at the same time.
pub(crate) const PARALLEL_PREVIEWS: usize = 2;
/// The longest time for the builds and pulls of a preview. Other previews may be waiting for its turn.
pub(crate) const PREVIEW_BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The shortest time between two messages about the progress of a sync.
pub(crate) const SYNC_VIEW_PAUSE: Duration = Duration::from_millis(25);
/// The longest such time, for each stack that is being deployed.
pub(crate) const SYNC_VIEW_PAUSE_PER_STACK: Duration = Duration::from_millis(4);

/// The longest time for listing the refs of a repository.
pub(crate) const LIST_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest time for fetching a commit, and again for all its submodules.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
/// Bytes that are fetched for a preview, and for all submodules of a commit.
pub(crate) const FETCH_BYTES: u64 = 2 << 30;
/// The time between two looks at the size of such a fetch.
pub(crate) const FETCH_SIZE_PERIOD: Duration = Duration::from_millis(200);
/// Submodules of a commit, including nested ones.
pub(crate) const SUBMODULES: usize = 100;
/// The time in which the server of a submodule must answer, unless it is the source's server.
pub(crate) const SUBMODULE_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Levels of submodules.
pub(crate) const SUBMODULE_DEPTH: usize = 5;
/// The pause after a failed fetch of a submodule, as a multiple of the time that it took.
pub(crate) const SUBMODULE_PAUSE_FACTOR: u64 = 20;
/// Bytes of the name of a branch that can have a preview.
pub(crate) const BRANCH_BYTES: usize = 255;
/// Characters that are kept of an error of `git`, and of a commit's author and subject.
pub(crate) const GIT_TEXT_CHARS: usize = 300;
/// Concurrent calls of one server. OpenSSH allows ten sessions on a connection.
pub(crate) const CALLS_PER_SERVER: usize = 6;
/// Bytes by which a local copy may exceed one and a half times its first size.
pub(crate) const COPY_SLACK_BYTES: u64 = 2 << 20;
/// Milliseconds between two checks that webhooks request.
pub(crate) const REQUEST_INTERVAL_MS: u64 = 1_000;
/// A source with a working webhook is polled this many times less often.
pub(crate) const WEBHOOK_POLL_FACTOR: u64 = 10;
/// Milliseconds until a server that failed is asked again, unless the interval is shorter.
pub(crate) const FIRST_BACK_OFF_MS: u64 = 10_000;
/// Milliseconds of the longest back-off.
pub(crate) const MAX_BACK_OFF_MS: u64 = 15 * 60_000;
/// How long a followed directory must be unchanged.
pub(crate) const QUIET: Duration = Duration::from_millis(300);
/// How long a check waits for that, before it names the file that keeps changing.
pub(crate) const QUIET_WAIT: Duration = Duration::from_secs(20);
/// Files of a followed directory up to this size are compared by content, larger ones by time and size.
pub(crate) const HASHED_FILE_BYTES: u64 = 256 << 10;
/// Files and directories of a followed directory.
pub(crate) const DIRECTORY_ENTRIES: usize = 100_000;
/// Files and directories of a commit.
pub(crate) const COMMIT_ENTRIES: usize = 250_000;
/// Levels of directories in a commit.
pub(crate) const PATH_DEPTH: usize = 100;
/// The numbers of commits that are fetched, one after the other, to find the last accepted commit before a signed one.
pub(crate) const HISTORY_DEPTHS: [u32; 3] = [2, 64, 10_000];
/// Symbolic links that are followed for one path.
pub(crate) const MAX_LINKS: usize = 16;
/// Bytes of a symbolic link's target.
pub(crate) const LINK_BYTES: u64 = 4096;
/// Files of the host that one source reads.
pub(crate) const HOST_FILES: usize = 1_000;
/// The longest time for reading one of them.
pub(crate) const HOST_FILE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of the contexts of one build.
pub(crate) const CONTEXT_BYTES: u64 = 4 << 30;
/// The largest body of a webhook, which is GitHub's own limit.
pub(crate) const WEBHOOK_BODY_BYTES: u64 = 25 << 20;
/// Concurrent connections of a webhook listener. Further ones wait.
pub(crate) const WEBHOOK_CONNECTIONS: usize = 64;
/// The longest time for a webhook's request.
pub(crate) const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Seconds by which the signed time of a webhook may differ from the clock.
pub(crate) const WEBHOOK_CLOCK_SECONDS: u64 = 300;
/// How long `sops` may take for one file.
pub(crate) const SOPS_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter values of decrypted files are hidden only where a message quotes them.
pub(crate) const HIDDEN_BYTES: usize = 4;
/// The last lines of a failed build's output that the state keeps.
pub(crate) const FAILED_BUILD_LINES: usize = 30;
/// The size of those lines together.
pub(crate) const FAILED_BUILD_BYTES: usize = 4 << 10;
