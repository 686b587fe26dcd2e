//! The limits of the command line.

use std::time::Duration;

/// Default number of seconds after which an engine without stacks exits.
pub(crate) const ENGINE_IDLE_SECONDS: u64 = 600;
/// Maximum wait for the subnet of a new network. The scheduler does not report that none is free.
pub(crate) const NETWORK_WAIT: Duration = Duration::from_secs(10);
/// Requests to remove a network or volume that are in progress at once. The others wait.
pub(crate) const REMOVALS_AT_ONCE: usize = 128;
/// Lines of a log that `orc why` shows.
pub(crate) const WHY_LINES: u64 = 10;
/// Lines at the end of a log that `orc why` searches for the output before a crash.
pub(crate) const WHY_SEARCHED_LINES: u64 = 10_000;

/// How long the engine may take to answer a client on another host, which then tries the next one.
pub(crate) const ENGINE_GREETING: std::time::Duration = std::time::Duration::from_secs(20);
/// How long `logs --follow` waits for an engine that may be restarting.
pub(crate) const ENGINE_RETURN: std::time::Duration = std::time::Duration::from_secs(10);
/// How often it looks for that engine.
pub(crate) const ENGINE_LOOK: std::time::Duration = std::time::Duration::from_millis(100);
/// Total size of the files of a commit that `-f` names.
pub(crate) const REPOSITORY_BYTES: u64 = 1 << 30;
/// How long one call of `git` for it may take.
pub(crate) const REPOSITORY_WAIT: Duration = Duration::from_secs(300);
/// Size of an environment file that `publish` includes.
pub(crate) const PUBLISHED_FILE_BYTES: usize = 1 << 20;
/// The connections that `forward` carries at once. Further ones wait.
pub(crate) const FORWARDS: usize = 128;
/// How long such a connection waits for a service that is being replaced.
pub(crate) const FORWARD_WAIT: Duration = Duration::from_secs(30);
/// Stacks that `orc status` lists without `--all`.
pub(crate) const STATUS_STACKS: usize = 15;
/// Problems that it lists.
pub(crate) const STATUS_PROBLEMS: usize = 10;
/// Milliseconds after a container's exit in which its last output is still being logged. No restart is that quick.
pub(crate) const LAST_LINE_DELAY_MS: u64 = 50;
/// Lines that `logs --grep` can show on each side of a match. Those before it are kept in memory for each container.
pub(crate) const LOG_CONTEXT_LINES: i64 = 1_000;
/// Stacks that a hint names.
pub(crate) const HINT_STACKS: usize = 10;
/// Compose files that one project gets from URLs.
pub(crate) const REMOTE_FILES: usize = 64;
/// The size of a file with a public SSH key.
pub(crate) const SSH_KEY_BYTES: u64 = 16 << 10;
/// The longest wait for the memory usage of a node.
pub(crate) const MEMORY_WAIT: Duration = Duration::from_secs(1);
/// The output that is read from one script on a host.
pub(crate) const SERVER_OUTPUT_BYTES: u64 = 1 << 20;
/// The size of a binary that `orc server` installs.
pub(crate) const SERVER_BINARY_BYTES: usize = 1 << 30;
/// How long `orc server` waits for the nodes to be ready, and how often it looks.
pub(crate) const SERVER_READY_WAIT: Duration = Duration::from_secs(120);
pub(crate) const SERVER_READY_PAUSE: Duration = Duration::from_millis(500);
/// How often `orc server setup` finds a link between nodes blocked before it fails. Together, the checks outlast
/// the 5 seconds after which WireGuard repeats a lost handshake.
pub(crate) const SERVER_LINK_CHECKS: usize = 5;
