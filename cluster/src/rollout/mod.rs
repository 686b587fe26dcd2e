//! What follows from the health of replicas for a revision. `phase` has the state machine, and `policy` the rules.

pub(crate) mod blame;
pub mod convergence;
mod fallback;
pub(crate) mod history;
pub(crate) mod migration;
pub(crate) mod phase;
pub(crate) mod policy;
pub(crate) mod progress;
mod release;
mod requests;
mod rules;
mod secrets;
mod setup;
mod silence;
#[cfg(test)]
mod tests;
pub(crate) mod update;
pub(crate) mod watch;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::progress::RolloutProgress;
use crate::{Pause, Timestamp};

/// The rules for a rollout that the engine supervises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutPolicy {
    /// Milliseconds until all services must be healthy, without the time for pulling images.
    pub timeout_ms: u64,
    /// Whether a failure restores the last successful revision.
    pub rolls_back: bool,
}

impl RolloutPolicy {
    /// Creates the rules.
    #[must_use]
    pub fn new(timeout: std::time::Duration, rolls_back: bool) -> Self {
        Self {
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            rolls_back,
        }
    }
}

/// The supervision of a running rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The rules.
    pub policy: RolloutPolicy,
    /// When the rollout fails. After a failure: when it ends.
    pub deadline: Timestamp,
    /// Since when images are being pulled, old containers are stopping, or data is being saved. The deadline moves by that time.
    pub paused_at: Option<Timestamp>,
    /// Why it has failed.
    pub failure: Option<String>,
    /// Set while the deadline does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
}

impl Guard {
    pub(crate) fn new(policy: RolloutPolicy, now: Timestamp) -> Self {
        Self {
            policy,
            deadline: now.plus_ms(policy.timeout_ms),
            paused_at: None,
            failure: None,
            pause: None,
        }
    }

    /// Returns when commands stop waiting for the rollout, if an outside cause has paused it.
    #[must_use]
    pub fn stalls_at(&self) -> Option<Timestamp> {
        let pause = self.pause.as_ref().filter(|pause| pause.is_outside())?;
        let is_pulling = self.paused_at.is_some();
        (!is_pulling).then(|| pause.since.plus_ms(crate::limits::PAUSE_PATIENCE_MS))
    }
}

/// The scheduler's decisions about a revision that leave its result open, or confirm it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Supervision {
    /// The revision has worked for the whole time of its watch.
    EndWatch,
    /// Suspends the deadline. A revision that is being watched must become ready again.
    Pause(Pause),
    /// Starts the deadline again.
    Resume,
    /// Starts the failed containers of these services again, because they were not at fault. The deadline or the watch
    /// period starts again, too.
    Retry(BTreeSet<String>),
    /// Occurs only in the logs of release 0.5, and has no effect.
    AwaitReports,
    /// Records since when the leader has not heard from the revision's containers, or that it hears them again.
    Silence(Option<Timestamp>),
    /// Records how a route of a watched revision fails, or that none does.
    RouteFault(Option<String>),
    /// Records which routes of a watched revision lead to open ports.
    OpenRoutes(BTreeSet<String>),
}

/// A rollout fails in two steps. Between them the engine reads the output of the failed container, which a rollback
/// removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutStep {
    /// Records the reason.
    Fail(String),
    /// Rolls back, or keeps the failed revision.
    End {
        /// The last line that the failed container has printed.
        output: Option<String>,
    },
}
