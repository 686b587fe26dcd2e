//! The states of a task's container and network namespace.

use std::path::PathBuf;

use cluster::{Exit, Timestamp};

use super::restart::RestartDecision;

/// The state of a task's container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Container {
    Absent,
    Created,
    /// If `main_process_exited` is set, the exit code is not known yet.
    Running {
        pid: u32,
        started: Timestamp,
        main_process_exited: bool,
        paused: bool,
    },
    Ended(FinishedRun),
}

/// A run of a container that has ended.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FinishedRun {
    pub(crate) exit: Exit,
    /// The duration of the run in milliseconds.
    pub(crate) ran_ms: u64,
    /// The time of the exit on the agent's clock. The runtime uses the system's clock, which may have jumped.
    pub(crate) at: Timestamp,
    /// Whether the agent stopped it. The restart policy does not apply then.
    pub(crate) stopped: bool,
    /// The result of the restart policy, once it was evaluated.
    pub(crate) decision: Option<RestartDecision>,
}

/// The state of a task's network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NetnsState {
    Absent,
    /// It may exist from an earlier run of the agent.
    Left,
    Made(PathBuf),
    Attached(PathBuf),
    Served(PathBuf),
}
