//! The observed status of containers, as reported to the engine.

use serde::{Deserialize, Serialize};

use crate::config::ContainerConfig;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// The main process's pid on the host.
    pub pid: u32,
    /// Milliseconds since 1970.
    pub started_at_ms: u64,
    /// The owners of joined namespaces.
    #[serde(default)]
    pub joined: JoinedRuns,
}

/// The main processes of the containers whose namespaces a container joined when it started. If such a container
/// restarts, it has new namespaces. Excludes networks that survive a restart of their container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedRuns {
    pub network: Option<u32>,
    pub ipc: Option<u32>,
    pub pid: Option<u32>,
}

/// How a container exited. Its shim writes this once. If the shim was killed, the engine does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The code that a shell would report: 128 plus the signal's number for a signal, 127 for a missing command.
    pub code: i32,
    pub signal: Option<i32>,
    /// Whether the kernel killed a process in the container because of the memory limit.
    pub oom: bool,
    /// The reason why the program never ran, or why the exit code is unknown.
    pub error: Option<String>,
    /// Milliseconds since 1970; 0 if the program never ran.
    pub started_at_ms: u64,
    pub finished_at_ms: u64,
}

/// A stored container, as [`crate::Runtime::list`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The configuration given to `create`, without the content of injected files.
    pub config: ContainerConfig,
    pub state: FoundState,
    /// Whether the container is running and paused.
    pub paused: bool,
    /// The read-only injected files that are short texts, by their targets. A reboot loses them.
    pub texts: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundState {
    Created,
    Running(Started),
    Exited(Exit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stream {
    Stdout,
    Stderr,
}

/// Selects lines of a container's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Returns only this number of existing lines, counted from the end.
    pub tail: Option<usize>,
    /// Milliseconds since 1970, inclusive.
    pub since_ms: Option<u64>,
    /// Milliseconds since 1970, exclusive.
    pub until_ms: Option<u64>,
    /// Returns only lines with a higher number, so that an interrupted reader can resume without gap or duplicate.
    pub after_seq: Option<u64>,
    /// Also returns new lines until the container is removed.
    pub follow: bool,
    /// Adds a line that says how many are missing, wherever the numbers have a gap.
    pub marks_gaps: bool,
}

/// A line of output without its line feed, or a part of a long line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub stream: Stream,
    pub bytes: Vec<u8>,
    /// Counts from 1 and continues across restarts.
    pub seq: u64,
    /// Whether the next record of the same stream continues the line.
    pub partial: bool,
}

/// The current resource usage of all processes in a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Processor time since the start, in nanoseconds.
    pub cpu_nanos: u64,
    /// Without page cache that can be freed immediately, as in `docker stats`.
    pub memory_bytes: u64,
    /// `None` if there is no limit.
    pub memory_limit_bytes: Option<u64>,
    pub pids: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// On all interfaces except loopback.
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// A process in a container, with ids of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessStatus {
    pub pid: u32,
    pub parent: u32,
    pub uid: u32,
    /// For example `pts/0`.
    pub terminal: Option<String>,
    /// Milliseconds since 1970.
    pub started_at_ms: u64,
    /// Processor time used so far, in milliseconds.
    pub cpu_ms: u64,
    /// The command line, or the process name in brackets if there is none.
    pub command: String,
}

/// A file in which a container differs from its image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub path: std::path::PathBuf,
    pub kind: ChangeKind,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Changed,
    Added,
    Deleted,
}
