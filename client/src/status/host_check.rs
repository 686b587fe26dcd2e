//! The results of the host check, which an engine reports and `orc doctor` prints.

use serde::{Deserialize, Serialize};

use crate::failure::Failure;

/// How much to check. Each scope includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// The requirements that take only a few system calls to check.
    Quick,
    /// All requirements, including the kernel features that a separate process has to try.
    Required,
    /// Also what only some stacks need.
    All,
}

/// The verdict of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    /// An optional program is not installed.
    Missing,
    /// Containers can run, with a limitation.
    Warning,
    /// Containers cannot run.
    Error,
}

/// The result of one check. This is also the JSON output of `orc doctor`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    pub name: String,
    pub status: Status,
    pub message: String,
    /// Empty if the status is [`Status::Ok`].
    pub fix: String,
}

impl Check {
    pub fn new(name: &str, status: Status, message: &str, fix: &str) -> Self {
        Self {
            name: name.to_owned(),
            status,
            message: message.to_owned(),
            fix: fix.to_owned(),
        }
    }

    pub fn ok(name: &str, message: &str) -> Self {
        Self::new(name, Status::Ok, message, "")
    }

    pub fn warning(name: &str, message: &str, fix: &str) -> Self {
        Self::new(name, Status::Warning, message, fix)
    }

    pub fn error(name: &str, message: &str, fix: &str) -> Self {
        Self::new(name, Status::Error, message, fix)
    }

    /// Turns a failure into a failed check, and its hint into the fix.
    pub fn from_failure(name: &str, mut failure: Failure, default_fix: &str) -> Self {
        let hint = match &mut failure {
            Failure::Problem(problem) => problem.hint.take(),
            Failure::Exit(_) => None,
        };
        Self::error(
            name,
            &failure.in_one_line(),
            hint.as_deref().unwrap_or(default_fix),
        )
    }

    pub fn to_failure(&self) -> Failure {
        Failure::new(&self.message).hint(&self.fix)
    }

    pub fn is_error(&self) -> bool {
        self.status == Status::Error
    }
}
