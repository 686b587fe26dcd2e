//! The rules that decide what is wrong with a machine or cluster. Every status view shows their result.
//!
//! The rules take views rather than the state, so that a client can apply them itself if no leader can answer.
//!
//! There is one file of rules for each kind of subject, such as services or nodes. The leader applies them to the state
//! and to its own observations, and the resulting list never enters the Raft log. Notifications are computed from the
//! difference between two consecutive lists.
//!
//! Invariant: a new kind of problem does not compile until `kind` says whether it triggers a notification.
//!
//! Invariant: container output appears only in `Problem::detail`, which notifications omit.

mod data;
mod jobs;
mod kind;
mod logs;
mod memory;
mod nodes;
mod routes;
mod services;
mod sources;
mod state;
mod subject;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::kind::{Alert, Kind};
pub use self::logs::LogLoss;
pub use self::nodes::port_conflict_text;
pub use self::routes::route_faults;
pub use self::state::{LostMessages, Observations};
pub use self::subject::Subject;
use crate::{NodeId, TaskId, Timestamp};

/// Something that needs attention. Its kind and subject identify it, while its texts may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub kind: Kind,
    pub subject: Subject,
    pub severity: Severity,
    /// When it began, or else when it was first noticed.
    pub since: Timestamp,
    /// What is wrong. It names the subject.
    pub message: String,
    /// Text that may quote a container's command or output, and is therefore left out of notifications.
    pub detail: String,
    /// What to do next.
    pub hint: String,
    /// The affected replicas, if the subject is a service.
    pub tasks: Vec<TaskId>,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Something is at risk, or is expected to recover without help.
    Warning,
}

impl Problem {
    /// Creates a problem with the usual severity of its kind.
    #[must_use]
    pub fn new(kind: Kind, subject: Subject, since: Timestamp, message: String) -> Self {
        Self {
            kind,
            subject,
            severity: kind.severity(),
            since,
            message,
            detail: String::new(),
            hint: String::new(),
            tasks: Vec::new(),
        }
    }

    /// Sets the hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    fn only_warn_if(mut self, is_mild: bool) -> Self {
        if is_mild {
            self.severity = Severity::Warning;
        }
        self
    }

    /// Returns the message with its detail.
    #[must_use]
    pub fn description(&self) -> String {
        match self.detail.as_str() {
            "" => self.message.clone(),
            detail => format!("{}: {detail}", self.message),
        }
    }

    /// Returns whether something does not work.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hint.as_str() {
            "" => f.write_str(&self.description()),
            hint => write!(f, "{}; {hint}", self.description()),
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
        })
    }
}

/// Collects the problems at one point in time. Each `check_` method applies the rules for one kind of subject.
#[derive(Debug)]
pub struct Survey {
    now: Timestamp,
    problems: Vec<Problem>,
    valid_until: Option<Timestamp>,
    /// When each node was last heard of again, after its own outage or the leader's. Empty without the state.
    returns: BTreeMap<NodeId, Timestamp>,
}

impl Survey {
    /// Creates an empty survey.
    #[must_use]
    pub fn at(now: Timestamp) -> Self {
        Self {
            now,
            problems: Vec::new(),
            valid_until: None,
            returns: BTreeMap::new(),
        }
    }

    /// Returns the problems that some rules find.
    pub fn run(now: Timestamp, rules: impl FnOnce(&mut Self)) -> Vec<Problem> {
        let mut survey = Self::at(now);
        rules(&mut survey);
        survey.finish()
    }

    /// Adds a problem.
    pub fn add(&mut self, mut problem: Problem) {
        // The time may come from a node whose clock is ahead.
        problem.since = problem.since.min(self.now);
        self.problems.push(problem);
    }

    /// Returns when the result changes even if the facts do not.
    #[must_use]
    pub fn valid_until(&self) -> Option<Timestamp> {
        self.valid_until
    }

    /// Returns the problems: errors first, and likely causes before their effects.
    #[must_use]
    pub fn finish(mut self) -> Vec<Problem> {
        self.problems
            .sort_by_key(|problem| (problem.severity, problem.kind));
        self.problems
    }

    /// Compares a time with the present. Rules must use this, so that [`Survey::valid_until`] covers their deadlines.
    fn has_passed(&mut self, time: Timestamp) -> bool {
        if time > self.now {
            self.valid_until = Some(self.valid_until.map_or(time, |known| known.min(time)));
        }
        time <= self.now
    }

    fn age(&self, since: Timestamp) -> String {
        crate::age(self.now.ms_since(since) / 1_000)
    }
}
