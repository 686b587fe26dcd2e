//! The state machine of a stack's newest revision.
//!
//! ```text
//! Applying -> Watching -> Settled       all services are ready, and then the watch period ends
//! Applying, Watching -> Paused          something else is in the way; afterwards it is Applying again
//! Applying, Watching -> Failing         there is evidence against the revision
//! Failing -> Failed                     unless a rollback adds a revision, which is Applying
//! Failed -> Watching                    all services work after all
//! ```
//!
//! The scheduler decides each transition, and `rules` performs it.

use crate::{Guard, History, Pause, Rollout, Timestamp};

/// The phase of a stack's newest revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutPhase<'a> {
    /// Some services are not ready yet. Without a guard, there is no deadline and no rollback.
    Applying { guard: Option<&'a Guard> },
    /// The deadline does not apply.
    Paused { guard: &'a Guard, pause: &'a Pause },
    /// It has failed, and the engine has until then to read the container's last output.
    Failing { until: Timestamp },
    /// It has succeeded, but a new fault still counts.
    Watching,
    /// It has failed and was kept, so it may recover.
    Failed,
    /// Its result is final.
    Settled,
}

impl History {
    /// Returns the phase of the newest revision.
    #[must_use]
    pub fn phase(&self) -> RolloutPhase<'_> {
        let newest = self.newest().filter(|_| self.removed_at.is_none());
        match (newest.map(|newest| &newest.rollout), self.guard.as_ref()) {
            (Some(Rollout::Running(_)), Some(guard)) => match &guard.pause {
                _ if guard.failure.is_some() => RolloutPhase::Failing {
                    until: guard.deadline,
                },
                Some(pause) => RolloutPhase::Paused { guard, pause },
                None => RolloutPhase::Applying { guard: Some(guard) },
            },
            (Some(Rollout::Running(_)), None) => RolloutPhase::Applying { guard: None },
            (Some(Rollout::Failed(_)), _) => RolloutPhase::Failed,
            _ if self.assessment.watch.is_some() => RolloutPhase::Watching,
            _ => RolloutPhase::Settled,
        }
    }

    /// Returns whether the result of the newest revision can still change.
    pub(crate) fn is_undecided(&self) -> bool {
        self.phase() != RolloutPhase::Settled
    }
}
