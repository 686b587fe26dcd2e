//! The status of a task's container.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The status of a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// The current state.
    pub state: ContainerState,
    /// The task's generation at the last start.
    pub generation: u64,
    /// The pid of the main process in the node's own pid namespace. The log does not hold it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// When the container was last started.
    pub started_at: Option<Timestamp>,
    /// How often the restart policy has restarted the container in this generation.
    pub restarts: u32,
    /// The last exit, if any.
    pub exit: Option<Exit>,
    /// The last signal that was sent to the main process.
    #[serde(default)]
    pub signal: Option<SentSignal>,
    /// The result of the health checks.
    pub health: Health,
    /// The last health checks when the result last changed, oldest first. The log holds only a failed check of a
    /// container that still counts as healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckResult>,
    /// The digest of the image's configuration (`sha256:...`).
    pub image: String,
}

/// A signal that a user or the engine sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentSignal {
    /// The signal's number: 15 for SIGTERM.
    pub number: i32,
    /// When it was sent.
    pub at: Timestamp,
}

/// The state of an existing container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerState {
    /// The container was not started in this generation.
    Created,
    /// The main process is alive.
    Running,
    /// All processes are frozen.
    Paused,
    /// The container has exited, and its restart policy will restart it.
    Restarting {
        /// The time of the restart.
        at: Timestamp,
    },
    /// A stop signal was sent, and the main process is still alive.
    Stopping,
    /// The container has exited and will not be restarted.
    Exited,
}

/// The exit of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code as a shell reports it: 128 + signal after a signal, 127 for a missing command, 126 for one that
    /// cannot be executed.
    pub code: i32,
    /// Whether the kernel killed a process of the container because memory ran out.
    pub oom: bool,
    /// Why the container could not be started, if that was the reason.
    pub error: Option<String>,
    /// Whether the agent stopped the container because its health checks failed. The restart policy then restarts it.
    #[serde(default)]
    pub unhealthy: bool,
    /// When the container exited.
    pub at: Timestamp,
}

/// The result of a container's health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The container has no health check.
    #[default]
    None,
    /// No check has decided whether the container is healthy.
    Starting,
    /// The last check succeeded.
    Healthy,
    /// `retries` checks failed in a row.
    Unhealthy {
        /// The number of consecutive failures.
        failing_streak: u32,
        /// The output of the last check, cut to a limit.
        output: String,
    },
}

/// The result of a single health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// When the check started.
    pub began_at: Timestamp,
    /// When the check finished.
    pub ended_at: Timestamp,
    /// The exit code; 0 means success.
    pub code: i32,
    /// The output, cut to a limit.
    pub output: String,
}

impl ContainerStatus {
    /// Returns whether there is a living process: running, paused or stopping.
    pub fn is_alive(&self) -> bool {
        matches!(
            self.state,
            ContainerState::Running | ContainerState::Paused | ContainerState::Stopping
        )
    }
}
