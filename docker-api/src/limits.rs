//! The limits of the server.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The versions of the API, by the number after `1.`.
pub(crate) const VERSIONS: RangeInclusive<u32> = 24..=45;
/// Open connections of the host's socket. Further ones wait in its queue.
pub(crate) const HOST_CONNECTIONS: usize = 4_096;
/// The same for the socket of one container. A log viewer opens one for each container.
pub(crate) const TASK_CONNECTIONS: usize = 1_024;
/// Bytes of a request's line and headers.
pub(crate) const HEAD_BYTES: usize = 128 << 10;
/// Bytes of a JSON body.
pub(crate) const JSON_BYTES: usize = 1 << 20;
/// Bytes of a build context or a root file system, as it is sent.
pub(crate) const CONTEXT_BYTES: u64 = 32 << 30;
/// Values of one filter.
pub(crate) const FILTER_VALUES: usize = 1_000;
/// Bytes of a pattern in a filter.
pub(crate) const PATTERN_LENGTH: usize = 512;
/// Bytes of all compiled patterns of a filter.
pub(crate) const PATTERNS_BYTES: usize = 4 << 20;
/// Characters in the name of a container, network or volume.
pub(crate) const NAME_LENGTH: usize = 200;
/// Past events that are kept. A reader that falls further behind is disconnected.
pub(crate) const EVENTS: usize = 4_096;
/// Removed containers whose exit is remembered for requests that wait for it.
pub(crate) const REMOVED_CONTAINERS: usize = 256;
/// Commands that were created for `exec`. Beyond that, the oldest that do not run are forgotten.
pub(crate) const EXECS: usize = 4_096;
/// Images whose configuration is kept in memory.
pub(crate) const IMAGE_CONFIGS: usize = 512;
/// Parts of a stream that wait for its reader.
pub(crate) const STREAM_PARTS: usize = 16;
/// Bytes of log lines after which a part of a stream is sent, even if more lines are ready.
pub(crate) const LOG_PART_BYTES: usize = 32 << 10;
/// Calls that one request has in progress for the objects that it covers. The others wait.
pub(crate) const CALLS_AT_ONCE: usize = 128;
/// Lines of a build's output that wait for their reader. Further ones are dropped.
pub(crate) const BUILD_LINES: usize = 4_096;
/// The time for which a request waits for the first copy of the state.
pub(crate) const STATE_WAIT: Duration = Duration::from_secs(15);
/// The time in which a container, network or volume must be created, started or removed, without a grace period.
pub(crate) const CHANGE_WAIT: Duration = Duration::from_secs(120);
/// How long a client may go on sending after the last answer.
pub(crate) const LINGER: Duration = Duration::from_secs(2);
/// How long the output of `exec` or `attach` is held back for a client that has not read the response headers.
pub(crate) const HEADERS_WAIT: Duration = Duration::from_secs(2);
/// The time between two checks whether a client has read what was sent to it.
pub(crate) const UNREAD_POLL: Duration = Duration::from_millis(2);
/// The time for details that an answer can do without.
pub(crate) const DETAIL_WAIT: Duration = Duration::from_secs(1);
/// The pause after a failed watch or `accept`.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// The least time between two saves of a worker's copy of the state.
pub(crate) const SAVE_PAUSE: Duration = Duration::from_secs(2);
/// The time between two samples of statistics.
pub(crate) const SAMPLE_PAUSE: Duration = Duration::from_secs(1);
