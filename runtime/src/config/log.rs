//! The configuration of a container's log.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// How output is logged. The newest `files` files with at most `max_bytes` each are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    /// Discards the output.
    #[serde(default)]
    pub disabled: bool,
    pub max_bytes: u64,
    pub files: u32,
    /// A log service that also gets every line.
    #[serde(default)]
    pub forward: Option<Forward>,
    /// Writes to the log of this container, which must not write to it at the same time.
    #[serde(default)]
    pub append_to: Option<String>,
    /// The settings as the user wrote them, for another back end. This runtime does not use them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<LogDriver>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    pub name: Option<String>,
    pub options: std::collections::BTreeMap<String, String>,
    /// Why this runtime cannot honour them, if it cannot.
    pub refusal: Option<String>,
}

/// A log service of the host. If it cannot accept a line at once, the line is only in the container's own log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forward {
    /// `facility` is that of RFC 5424; `tag` is the program name in each message.
    Syslog {
        to: SyslogAddress,
        format: SyslogFormat,
        facility: u8,
        tag: String,
    },
    /// systemd's journal. `fields` are added to every line.
    Journal { fields: Vec<(String, String)> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogAddress {
    /// Path of a datagram socket on the host.
    Unix(PathBuf),
    /// `host:port`.
    Udp(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogFormat {
    /// RFC 3164 without the host name, as local programs send it.
    Local,
    Rfc3164,
    Rfc5424,
    /// RFC 5424 with microseconds.
    Rfc5424Micro,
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
        }
    }
}
