//! The result of a container's `pre_stop` hooks.

/// What the `pre_stop` hooks did when a container was last stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreStopReport {
    /// The first hook that failed, or else the first that timed out.
    pub(crate) problem: Option<HookProblem>,
    /// The beginning of the hooks' standard output and standard error.
    pub(crate) output: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HookProblem {
    /// The hook with this number was killed because it took too long.
    Timeout { number: usize },
    /// `text` has the hook's number and the reason.
    Failure { text: String },
}

impl PreStopReport {
    /// Appends the output of a hook.
    pub fn add_output(&mut self, output: &str) {
        if !output.is_empty() && self.output().len() < crate::limits::REPORTED_TEXT {
            let all = self.output.get_or_insert_default();
            all.extend(output.lines().flat_map(|line| [line, "\n"]));
        }
    }

    /// Records that the hook with this number has failed.
    pub fn add_failure(&mut self, number: usize, reason: &str) {
        if !self.has_failed() {
            let text = format!("{number} failed: {}", reason.replace('\n', " "));
            self.problem = Some(HookProblem::Failure { text });
        }
    }

    /// Records that the hook with this number was killed because it took too long.
    pub fn add_timeout(&mut self, number: usize) {
        self.problem.get_or_insert(HookProblem::Timeout { number });
    }

    /// Describes the first hook that failed or timed out.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        Some(match self.problem.as_ref()? {
            HookProblem::Timeout { number } => {
                format!("`pre_stop` hook {number} did not finish within the stop grace period")
            }
            HookProblem::Failure { text } => format!("`pre_stop` hook {text}"),
        })
    }

    /// Returns whether a hook has failed. A timeout does not count, because Docker Compose would have kept waiting.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self.problem, Some(HookProblem::Failure { .. }))
    }

    /// Returns the hooks' output.
    #[must_use]
    pub fn output(&self) -> &str {
        self.output.as_deref().unwrap_or_default()
    }

    /// Returns the texts that come from the container, and so may contain secrets.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let reason = match &mut self.problem {
            Some(HookProblem::Failure { text }) => Some(text),
            _ => None,
        };
        reason.into_iter().chain(&mut self.output)
    }
}
