//! Reads and checks the options of Docker's log drivers in a service's `logging`.

use super::Logging;
use super::log_forwarding::conceal_credentials;
use super::logging::{LogOptionError, LogOptions};

/// The log drivers that orc has. Grafana's plugin is usually installed under the alias `loki`.
pub(crate) const DRIVERS: &[&str] = &[
    "json-file",
    "local",
    "none",
    "syslog",
    "journald",
    "gelf",
    "fluentd",
    "loki",
    LOKI_PLUGIN,
];
const LOKI_PLUGIN: &str = "grafana/loki-docker-driver";

/// The options of all drivers. An option that starts with a driver's name belongs to that driver.
///
/// `mode` and `max-buffer-size` have no effect, because containers never wait for their log. The container's own log
/// accepts `tag`, `labels` and `env` and ignores them, because `docker compose logs` does not show them either.
#[rustfmt::skip]
pub(crate) const OPTIONS: &[&str] = &[
    "max-size", "max-file", "mode", "max-buffer-size", "tag", "labels", "labels-regex", "env", "env-regex", "compress",
    "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress",
    "syslog-address", "syslog-facility", "syslog-format", "syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key",
    "syslog-tls-skip-verify",
    "gelf-address", "gelf-compression-type", "gelf-compression-level", "gelf-tcp-max-reconnect",
    "gelf-tcp-reconnect-delay",
    "fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval",
    "fluentd-buffer-limit", "fluentd-max-retries", "fluentd-request-ack", "fluentd-retry-wait",
    "fluentd-sub-second-precision", "fluentd-write-timeout", "fluentd-read-timeout",
    "loki-url", "loki-external-labels", "loki-tenant-id", "loki-proxy-url", "loki-timeout", "loki-batch-wait",
    "loki-batch-size", "loki-min-backoff", "loki-max-backoff", "loki-retries", "loki-tls-ca-file", "loki-tls-cert-file",
    "loki-tls-key-file", "loki-tls-server-name", "loki-tls-insecure-skip-verify", "loki-pipeline-stages",
    "loki-pipeline-stage-file", "loki-relabel-config", "no-file", "keep-file",
];

impl Logging {
    /// Returns the driver without the aliases and the version of a plugin.
    #[must_use]
    pub fn driver_name(&self) -> &str {
        let driver = self.driver.as_deref().unwrap_or_default();
        match driver.split(':').next() {
            Some("loki" | LOKI_PLUGIN) => "loki",
            _ if driver.is_empty() => "json-file",
            _ => driver,
        }
    }

    /// Returns whether [`Logging::read`] knows the options of the driver.
    pub(crate) fn has_known_driver(&self) -> bool {
        DRIVERS.contains(&self.driver_name())
    }

    /// Reads the options of the driver.
    ///
    /// # Errors
    /// Returns the first option that the driver does not have, or whose value is invalid.
    pub fn read(&self) -> Result<LogOptions, LogOptionError> {
        let driver = self.driver_name();
        if driver == "none" {
            return Ok(LogOptions {
                is_disabled: true,
                ..LogOptions::default()
            });
        }
        if let Some(name) = self.options.keys().find(|name| !has_option(driver, name)) {
            let reason = format!("is not an option of the log driver `{driver}`");
            return Err(LogOptionError::of_name(name, &reason));
        }
        for option in ["compress", "cache-compress", "cache-disabled"] {
            self.flag(option)?;
        }
        self.check("mode", "expected `blocking` or `non-blocking`", |text| {
            matches!(text, "blocking" | "non-blocking").then_some(())
        })?;
        self.size("max-buffer-size")?;
        let files = |option| {
            self.check(option, "expected a number of at least 1", |text| {
                text.parse::<u32>().ok().filter(|files| *files > 0)
            })
        };
        self.forwarding()?;
        Ok(LogOptions {
            is_disabled: false,
            max_bytes: self.size("max-size")?.or(self.size("cache-max-size")?),
            max_files: files("max-file")?.or(files("cache-max-file")?),
        })
    }

    /// Reads a boolean in one of the spellings that Go, and therefore Docker, accepts.
    pub(super) fn flag(&self, option: &str) -> Result<Option<bool>, LogOptionError> {
        self.check(option, "expected `true` or `false`", |text| match text {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
            _ => None,
        })
    }

    pub(super) fn size(&self, option: &str) -> Result<Option<u64>, LogOptionError> {
        let expected = "expected a size such as `10m`, or `-1` for no limit";
        self.check(option, expected, |text| {
            match units::parse_bytes(text.trim()).ok()? {
                -1 => Some(u64::MAX),
                bytes => u64::try_from(bytes).ok().filter(|bytes| *bytes > 0),
            }
        })
    }

    /// Returns the value of an option, or `None` if it is missing or empty.
    pub(super) fn check<T>(
        &self,
        option: &str,
        reason: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, LogOptionError> {
        let Some(text) = self.options.get(option).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let error = || LogOptionError {
            option: option.to_owned(),
            value: Some(conceal_credentials(option, text)),
            reason: reason.to_owned(),
        };
        read(text).map(Some).ok_or_else(error)
    }

    /// Returns the names in an option, which are separated by commas.
    pub(super) fn names(&self, option: &str) -> Vec<String> {
        let names = self
            .options
            .get(option)
            .into_iter()
            .flat_map(|text| text.split(','));
        names
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect()
    }
}

impl LogOptionError {
    /// Creates an error about an option that is wrong with any value.
    pub(super) fn of_name(option: &str, reason: &str) -> Self {
        Self {
            option: option.to_owned(),
            value: None,
            reason: reason.to_owned(),
        }
    }
}

fn has_option(driver: &str, option: &str) -> bool {
    let is_own_log = matches!(driver, "json-file" | "local");
    let belongs_to_driver = match option.split('-').next().unwrap_or_default() {
        prefix @ ("syslog" | "gelf" | "fluentd" | "loki") => prefix == driver,
        "no" | "keep" => driver == "loki",
        "tag" => driver != "loki",
        "compress" => is_own_log,
        "cache" => !is_own_log,
        _ => true,
    };
    belongs_to_driver && OPTIONS.contains(&option)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(driver: &str, options: &[(&str, &str)]) -> Result<LogOptions, String> {
        let options = options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let logging = Logging {
            driver: (!driver.is_empty()).then(|| driver.to_owned()),
            options,
        };
        logging.read().map_err(|error| error.to_string())
    }

    #[test]
    fn all_options_of_dockers_own_logs_are_accepted() {
        let options = [
            ("tag", "{{.Name}}|{{.ID}} any"),
            ("labels", "com.example.team, tier"),
            ("labels-regex", "^com"),
            ("env", "STAGE"),
            ("env-regex", "^S"),
            ("compress", "true"),
            ("mode", "non-blocking"),
            ("max-buffer-size", "4m"),
            ("max-size", "1.5m"),
            ("max-file", "2"),
        ];
        for driver in ["", "json-file", "local"] {
            let read = read(driver, &options).unwrap();
            assert_eq!(
                (read.max_bytes, read.max_files),
                (Some(1_572_864), Some(2)),
                "{driver}"
            );
        }
        assert_eq!(
            read("local", &[("max-size", "-1")]).unwrap().max_bytes,
            Some(u64::MAX)
        );
        assert!(read("none", &[("anything", "x")]).unwrap().is_disabled);
    }

    #[test]
    fn options_that_a_log_cannot_use_are_refused_with_their_name() {
        for (driver, option, value, part) in [
            (
                "json-file",
                "max-size",
                "banana",
                "cannot be `banana`: expected a size",
            ),
            ("json-file", "max-size", "0", "expected a size"),
            (
                "json-file",
                "max-file",
                "0",
                "expected a number of at least 1",
            ),
            (
                "json-file",
                "max-file",
                "many",
                "`logging.options.max-file` cannot be `many`",
            ),
            (
                "json-file",
                "compress",
                "maybe",
                "expected `true` or `false`",
            ),
            (
                "local",
                "mode",
                "fast",
                "expected `blocking` or `non-blocking`",
            ),
            ("", "max-buffer-size", "x", "expected a size"),
            (
                "",
                "syslog-address",
                "udp://x",
                "is not an option of the log driver `json-file`",
            ),
            (
                "journald",
                "syslog-format",
                "rfc3164",
                "is not an option of the log driver `journald`",
            ),
            ("journald", "tag", "{{.Wat}}", "expected a text"),
            (
                "syslog",
                "syslog-address",
                "sctp://loghost:514",
                "`udp://HOST:PORT`",
            ),
            ("syslog", "syslog-format", "x", "expected `rfc3164`"),
            (
                "syslog",
                "syslog-facility",
                "24",
                "expected a name such as `local0`",
            ),
        ] {
            let error = read(driver, &[(option, value)]).unwrap_err();
            assert!(error.contains(part), "{driver} {option}: {error}");
        }
    }
}
