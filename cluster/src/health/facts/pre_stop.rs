//! The result of a container's `pre_stop` hooks.
//!
//! It is stored as text in [`crate::TaskStatus::warning`]. The first line is a
//! summary, and the other lines are the hooks' output.

use crate::Task;

pub(super) const PREFIX: &str = "`pre_stop` hook ";
const SUCCEEDED: &str = "succeeded";
const TIMED_OUT: &str = "did not finish within the stop grace period";

/// What the `pre_stop` hooks did when a container was last stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreStopReport {
    /// Describes the first hook that failed or timed out.
    problem: Option<String>,
    /// The beginning of the hooks' standard output and standard error.
    output: String,
}

impl PreStopReport {
    /// Appends the output of a hook.
    pub fn add_output(&mut self, output: &str) {
        if self.output.len() < crate::limits::REPORTED_TEXT {
            (self.output).extend(output.lines().flat_map(|line| [line, "\n"]));
        }
    }

    /// Records that the hook with this number has failed.
    pub fn add_failure(&mut self, number: usize, reason: &str) {
        if !self.has_failed() {
            let reason = reason.replace('\n', " ");
            self.problem = Some(format!("{PREFIX}{number} failed: {reason}"));
        }
    }

    /// Records that the hook with this number was killed because it took too long.
    pub fn add_timeout(&mut self, number: usize) {
        (self.problem).get_or_insert_with(|| format!("{PREFIX}{number} {TIMED_OUT}"));
    }

    /// Returns the description of the first hook that failed or timed out.
    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Returns whether a hook has failed. A timeout does not count, because Docker Compose would have kept waiting.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.problem()
            .is_some_and(|text| !text.ends_with(TIMED_OUT))
    }

    /// Returns the hooks' output.
    #[must_use]
    pub fn output(&self) -> &str {
        &self.output
    }

    /// Returns the text for [`crate::TaskStatus::warning`], or `None` if there is nothing to report.
    #[must_use]
    pub fn to_text(&self) -> Option<String> {
        match (&self.problem, self.output.as_str()) {
            (None, "") => None,
            (None, output) => Some(format!("{PREFIX}{SUCCEEDED}\n{output}")),
            (Some(problem), output) => Some(format!("{problem}\n{output}")),
        }
    }
}

impl Task {
    /// Returns what the `pre_stop` hooks have done since the container last started.
    #[must_use]
    pub fn pre_stop_report(&self) -> Option<PreStopReport> {
        let text = self.status.pre_stop_text()?;
        let (summary, output) = text.split_once('\n').unwrap_or((text, ""));
        let has_problem = summary.strip_prefix(PREFIX)? != SUCCEEDED;
        Some(PreStopReport {
            problem: has_problem.then(|| summary.to_owned()),
            output: output.to_owned(),
        })
    }
}
