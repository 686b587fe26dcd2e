//! The warning about a container's log forwarding.
//!
//! It shares [`TaskStatus::warning`] with the warning about the task's data, because that released type cannot gain a
//! field. Clients and managers of earlier releases show the whole text.

use crate::TaskStatus;

/// Precedes the warning about log forwarding, which comes last.
const MARKER: &str = "log forwarding: ";
const SEPARATOR: &str = "; ";

/// Returns the value of [`TaskStatus::warning`] for these two warnings.
#[doc(hidden)] // Only for the agent.
#[must_use]
pub fn join_warnings(data: Option<&str>, log: Option<&str>) -> Option<String> {
    match (data, log) {
        (Some(data), Some(log)) => Some(format!("{data}{SEPARATOR}{MARKER}{log}")),
        (None, Some(log)) => Some(format!("{MARKER}{log}")),
        (data, None) => data.map(str::to_owned),
    }
}

impl TaskStatus {
    /// Returns why the container's output does not reach its log collector.
    #[must_use]
    pub fn log_warning(&self) -> Option<&str> {
        Some(self.warning.as_ref()?.split_once(MARKER)?.1)
    }

    /// Returns [`TaskStatus::warning`] without the part about log forwarding.
    #[must_use]
    pub fn data_warning(&self) -> Option<&str> {
        let before = self.warning.as_ref()?.split(MARKER).next()?;
        Some(before.trim_end_matches(SEPARATOR)).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_warnings_can_be_told_apart() {
        for data in [None, Some("a file was replaced")] {
            for log in [None, Some("connection refused")] {
                let status = TaskStatus {
                    warning: join_warnings(data, log),
                    ..TaskStatus::default()
                };
                assert_eq!((status.data_warning(), status.log_warning()), (data, log));
            }
        }
    }
}
