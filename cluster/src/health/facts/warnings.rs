//! The parts of [`TaskStatus::warning`].
//!
//! An agent's warnings share one text, because that released type cannot gain a field. Clients and managers of earlier
//! releases show the whole text.

use super::pre_stop::PREFIX as PRE_STOP_PREFIX;
use crate::TaskStatus;

const LOG_PREFIX: &str = "log forwarding: ";
const SEPARATOR: &str = "; ";

impl TaskStatus {
    /// Returns the value of [`TaskStatus::warning`] for these parts.
    #[must_use]
    pub fn join_warnings(
        data: Option<&str>,
        log: Option<&str>,
        pre_stop: Option<&str>,
    ) -> Option<String> {
        let log = log.map(|reason| format!("{LOG_PREFIX}{reason}"));
        // The hooks' output can be any text, so it comes last.
        let parts = Vec::from_iter([data, log.as_deref(), pre_stop].into_iter().flatten());
        (!parts.is_empty()).then(|| parts.join(SEPARATOR))
    }

    /// Returns the warning that a commit has replaced files that the container wrote.
    #[must_use]
    pub fn data_warning(&self) -> Option<&str> {
        let (before_hooks, _) = split_at_prefix(self.warning.as_deref()?, PRE_STOP_PREFIX);
        let (data, _) = split_at_prefix(before_hooks, LOG_PREFIX);
        Some(data).filter(|text| !text.is_empty())
    }

    /// Returns why the container's output does not reach its log collector.
    #[must_use]
    pub fn log_warning(&self) -> Option<&str> {
        let (before_hooks, _) = split_at_prefix(self.warning.as_deref()?, PRE_STOP_PREFIX);
        let (_, log) = split_at_prefix(before_hooks, LOG_PREFIX);
        log?.strip_prefix(LOG_PREFIX)
    }

    /// Returns the text of the [`crate::PreStopReport`].
    pub(crate) fn pre_stop_text(&self) -> Option<&str> {
        split_at_prefix(self.warning.as_deref()?, PRE_STOP_PREFIX).1
    }
}

/// Returns the parts before the one with this prefix, and the rest.
fn split_at_prefix<'a>(text: &'a str, prefix: &str) -> (&'a str, Option<&'a str>) {
    match text.find(prefix).map(|start| text.split_at(start)) {
        Some((before, rest)) => (before.trim_end_matches(SEPARATOR), Some(rest)),
        None => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_warnings_can_be_told_apart() {
        let report = format!("{PRE_STOP_PREFIX}succeeded\n{LOG_PREFIX}its output");
        for data in [None, Some("a file was replaced")] {
            for log in [None, Some("connection refused")] {
                for pre_stop in [None, Some(report.as_str())] {
                    let status = TaskStatus {
                        warning: TaskStatus::join_warnings(data, log, pre_stop),
                        ..TaskStatus::default()
                    };
                    let parts = (
                        status.data_warning(),
                        status.log_warning(),
                        status.pre_stop_text(),
                    );
                    assert_eq!(parts, (data, log, pre_stop));
                }
            }
        }
    }
}
