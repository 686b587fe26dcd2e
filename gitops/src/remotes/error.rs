//! The reason why a source cannot be checked.

use std::io;

use client::failure::Failure;

/// Stands for the source's name in a hint, because several sources can share a failed request.
pub(super) const SET: &str = "orc git set SOURCE";

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckError {
    pub(super) message: String,
    pub(super) hint: Option<String>,
    /// Whether the next attempts must be spaced out, to spare a server.
    pub(super) backs_off: bool,
}

impl CheckError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            backs_off: false,
        }
    }

    pub(super) fn of_server(message: impl Into<String>) -> Self {
        Self {
            backs_off: true,
            ..Self::new(message)
        }
    }

    pub(super) fn hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..self
        }
    }

    pub(super) fn to_failure(&self, source: &str) -> Failure {
        let hint = self
            .hint
            .iter()
            .map(|hint| hint.replace(SET, &format!("orc git set {source}")));
        hint.fold(Failure::new(&self.message), Failure::hint)
    }
}

impl From<io::Error> for CheckError {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string())
    }
}
