//! The options of a source, and the result of checking it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The options of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSettings {
    /// The URL of the repository.
    pub url: String,
    /// The branch to follow; `None` means the default branch of the repository.
    pub branch: Option<String>,
    /// The directory of the Compose file, relative to the root of the repository; empty means the root.
    pub path: String,
    /// Variables for all of its Compose files (`--env`).
    pub env: BTreeMap<String, String>,
    /// Whether attributes that give access to a node are rejected.
    pub restricted: bool,
    /// Whether it may take over stacks from `orc up`.
    pub adopt: bool,
    /// Milliseconds between two checks.
    pub interval_ms: u64,
    /// The secret of its webhook; empty if it has none.
    pub webhook_secret: String,
    /// The address on which the engine listens for webhooks of all sources; `None` if this source needs none.
    pub webhook_listener: Option<SocketAddr>,
}

/// The last check of a source. Only the engine's memory has it, because polling must not write to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCheck {
    /// When it was last checked; 0 if the engine has not done so since it started.
    pub at_ms: u64,
    /// Why the check failed; empty if it succeeded.
    pub error: String,
}

impl SourceCheck {
    /// Returns why the source cannot be checked.
    #[must_use]
    pub fn problem(&self, _now: Timestamp) -> Option<String> {
        (!self.error.is_empty()).then(|| format!("failing: {}", self.error))
    }
}
