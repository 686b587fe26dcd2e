//! The settings of the log drivers that send a container's output to a collector: `syslog`, `journald`, `gelf`,
//! `fluentd` and `loki`.
//!

mod address;
mod drivers;
mod template;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::address::{Address, Endpoint, HttpUrl, Tls, conceal_credentials};
pub use self::template::TemplateValues;
use super::{LogOptionError, Logging};

/// Where and how the output of a container is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarding {
    pub protocol: Protocol,
    pub address: Address,
    /// The template of the name under which the collector sees the container.
    pub tag: String,
    /// The labels that are sent with each line.
    pub labels: Selection,
    /// The environment variables that are sent with each line.
    pub env: Selection,
    pub tuning: Tuning,
}

/// Selects labels or environment variables by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub names: Vec<String>,
    pub regex: Option<String>,
}

/// The message format of a collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    Journal,
    Syslog {
        format: SyslogFormat,
        facility: u8,
    },
    Gelf {
        compression: Compression,
        /// From 0 to 9.
        level: u32,
    },
    Fluentd {
        has_subseconds: bool,
        wants_ack: bool,
    },
    Loki(Box<Loki>),
}

/// The header of a syslog message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogFormat {
    /// RFC 3164 without the host name, as local programs send it.
    Local,
    Rfc3164,
    Rfc5424,
    /// RFC 5424 with microseconds.
    Rfc5424Micro,
}

/// The compression of a GELF message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zlib,
}

/// The settings of requests to Loki.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loki {
    pub url: HttpUrl,
    pub proxy: Option<HttpUrl>,
    pub tenant: Option<String>,
    /// Label names with the templates of their values.
    pub labels: Vec<(String, String)>,
}

/// Delays and sizes. `None` selects the engine's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tuning {
    pub first_retry: Option<Duration>,
    pub longest_retry: Option<Duration>,
    /// The time for sending one batch.
    pub timeout: Option<Duration>,
    /// The time for the collector's acknowledgment.
    pub ack_timeout: Option<Duration>,
    /// The age at which a connection is replaced.
    pub connection_age: Option<Duration>,
    /// How long a batch waits for more lines.
    pub batch_wait: Option<Duration>,
    pub batch_bytes: Option<usize>,
}

/// The socket of systemd's journal.
const JOURNAL: &str = "/run/systemd/journal/socket";

impl Logging {
    /// Returns the forwarding settings, or `None` if the driver does not forward.
    ///
    /// # Errors
    /// Returns the first option that is missing or invalid. [`Logging::read`] also checks the names of the options.
    pub fn forwarding(&self) -> Result<Option<Forwarding>, LogOptionError> {
        let mut tuning = Tuning::default();
        let (protocol, address) = match self.driver_name() {
            "journald" => (Protocol::Journal, Address::UnixDatagram(JOURNAL.to_owned())),
            "syslog" => self.syslog()?,
            "gelf" => self.gelf(&mut tuning)?,
            "fluentd" => self.fluentd(&mut tuning)?,
            "loki" => self.loki(&mut tuning)?,
            _ => return Ok(None),
        };
        let expected = "expected a text with templates such as `{{.Name}}`";
        let tag = self.check("tag", expected, |text| {
            TemplateValues::default().expand(text)?;
            Some(text.to_owned())
        })?;
        Ok(Some(Forwarding {
            protocol,
            address,
            tag: tag.unwrap_or_else(|| "{{.ID}}".to_owned()),
            labels: self.selection("labels", "labels-regex")?,
            env: self.selection("env", "env-regex")?,
            tuning,
        }))
    }

    /// Returns the options that are valid but change nothing in orc, each with the reason.
    #[must_use]
    pub fn ineffective_options(&self) -> Vec<(&str, &'static str)> {
        let Ok(Some(forwarding)) = self.forwarding() else {
            return Vec::new();
        };
        let has_tls = matches!(forwarding.address, Address::Tls { .. });
        let is_syslog = matches!(forwarding.protocol, Protocol::Syslog { .. });
        let reason = |name: &str| match name {
            "gelf-tcp-max-reconnect" | "fluentd-max-retries" | "loki-retries" => {
                Some("orc retries until the collector accepts the lines")
            }
            "fluentd-buffer-limit" => {
                Some("unsent lines wait in the container's log, whose size `max-size` sets")
            }
            "no-file" | "cache-disabled" if self.flag(name) == Ok(Some(true)) => {
                Some("orc forwards from the container's log, so it always stores one")
            }
            "labels" | "labels-regex" | "env" | "env-regex" if is_syslog => {
                (!forwarding.tag.contains("ExtraAttributes"))
                    .then_some("syslog messages have no fields for labels or environment variables")
            }
            _ if name.contains("-tls-") && !has_tls => Some("the address does not use TLS"),
            _ => None,
        };
        let names = self.options.keys();
        names
            .filter_map(|name| Some((name.as_str(), reason(name)?)))
            .collect()
    }

    fn selection(&self, names: &str, regex: &str) -> Result<Selection, LogOptionError> {
        Ok(Selection {
            names: self.names(names),
            regex: self.check(regex, "expected a regular expression", |text| {
                looks_like_regex(text).then(|| text.to_owned())
            })?,
        })
    }
}

/// Finds the usual mistakes in a regular expression, such as a glob pattern. This crate cannot compile one, so the engine
/// reports the remaining mistakes when it creates the container.
fn looks_like_regex(text: &str) -> bool {
    let mut open_groups = 0_usize;
    let mut is_in_class = false;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' if characters.next().is_none() => return false,
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            '(' | ')' if is_in_class => {}
            '(' => {
                let mut lookarounds = ["?=", "?!", "?<=", "?<!"].into_iter();
                if lookarounds.any(|start| characters.as_str().starts_with(start)) {
                    return false;
                }
                open_groups += 1;
            }
            ')' if open_groups == 0 => return false,
            ')' => open_groups -= 1,
            _ => {}
        }
    }
    open_groups == 0 && !is_in_class && !text.starts_with(['*', '+', '?'])
}
