//! Prints refusals for users.

use std::fmt;

use crate::Refusal;

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale {
                object,
                expected,
                found,
            } => {
                write!(
                    f,
                    "{object} has changed since: expected version {expected}, found {found}"
                )
            }
            Self::NotFound { object } => write!(f, "there is no {object}"),
            Self::Conflict { message, .. } => f.write_str(message),
        }
    }
}

impl std::error::Error for Refusal {}

impl Refusal {
    /// Returns the message, followed by the hint.
    #[must_use]
    pub fn with_hint(&self) -> String {
        let hint = self.hint().map(|hint| format!("; {hint}"));
        format!("{self}{}", hint.unwrap_or_default())
    }

    /// Returns what the user can do about the refusal.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Conflict { hint, .. } => hint.as_deref(),
            _ => None,
        }
    }
}
