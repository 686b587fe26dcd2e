//! The configuration of a container's log.

use serde::{Deserialize, Serialize};

/// How output is logged. The newest `files` files with at most `max_bytes` each are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    /// Discards the output.
    #[serde(default)]
    pub disabled: bool,
    pub max_bytes: u64,
    pub files: u32,
    /// Set only for containers of orc 0.3 and earlier, whose shims forwarded lines themselves.
    #[serde(default)]
    pub forward: Option<serde_json::Value>,
    /// Writes to the log of this container, which must not write to it at the same time.
    #[serde(default)]
    pub append_to: Option<String>,
    /// The settings as the user wrote them, for the agent or another back end. This runtime does not use them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<LogDriver>,
    /// Set if the agent forwards the log to a collector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<LogSource>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    pub name: Option<String>,
    pub options: std::collections::BTreeMap<String, String>,
    /// Why this runtime cannot honour them, if it cannot.
    pub refusal: Option<String>,
}

/// What a log collector learns about a container, in addition to its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSource {
    /// The ID by which Docker's tools know the container.
    pub full_id: String,
    pub image_name: String,
    pub created_at_ms: u64,
    /// The labels that Docker Compose would have added.
    pub labels: std::collections::BTreeMap<String, String>,
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig {
            disabled: false,
            max_bytes: crate::limits::LOG_FILE_BYTES,
            files: crate::limits::LOG_FILES,
            forward: None,
            append_to: None,
            driver: None,
            source: None,
        }
    }
}
