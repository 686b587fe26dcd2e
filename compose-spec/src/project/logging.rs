//! The options of a service's log: where its output goes, and how much of it is kept.

use std::fmt;

/// How the output of a container is logged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Whether the output is discarded, so that the container has no log.
    pub is_disabled: bool,
    /// Maximum size of a log file in bytes; `None` is the engine's default, `u64::MAX` means no limit.
    pub max_bytes: Option<u64>,
    /// Number of log files to keep; `None` is the engine's default.
    pub max_files: Option<u32>,
}

/// An option that a log driver does not have, or whose value is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptionError {
    /// The option.
    pub option: String,
    /// The value, if the value is invalid.
    pub value: Option<String>,
    /// Why it is invalid.
    pub reason: String,
}

impl fmt::Display for LogOptionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => {
                write!(
                    f,
                    "`logging.options.{}` cannot be `{value}`: {}",
                    self.option, self.reason
                )
            }
            None => write!(f, "`logging.options.{}` {}", self.option, self.reason),
        }
    }
}

impl std::error::Error for LogOptionError {}
