//! Reads and checks the options of Docker's log drivers in a service's `logging`.

use super::Logging;
use super::logging::{LogOptionError, LogOptions, LogTarget, SyslogAddress, expand_tag};

/// Options that every driver has in Docker. They have no effect in orc, because containers never wait for their log.
const GENERAL: [&str; 2] = ["mode", "max-buffer-size"];
/// Labels and variables that Docker adds to each record. Only the journal can store them. The container's own log accepts
/// the options and ignores them, because `docker compose logs` does not show them either.
const FIELDS: [&str; 4] = ["labels", "labels-regex", "env", "env-regex"];
/// Facilities of RFC 5424, in the order of their numbers.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "ntp", "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4",
    "local5", "local6", "local7",
];
const DAEMON: u8 = 3;
/// The socket of the host's syslog.
const LOCAL_SYSLOG: &str = "/dev/log";
const SYSLOG_PORT: &str = "514";

impl Logging {
    /// Returns whether [`Logging::read`] knows the options of the driver.
    pub(crate) fn has_known_driver(&self) -> bool {
        let driver = self.driver.as_deref().unwrap_or_default();
        matches!(
            driver,
            "" | "json-file" | "local" | "none" | "syslog" | "journald"
        )
    }

    /// Reads the options of the driver.
    ///
    /// # Errors
    /// Returns the first option that the driver does not have, or whose value is invalid.
    pub fn read(&self) -> Result<LogOptions, LogOptionError> {
        let driver = self
            .driver
            .as_deref()
            .filter(|driver| !driver.is_empty())
            .unwrap_or("json-file");
        if driver == "none" {
            return Ok(LogOptions {
                target: LogTarget::Nothing,
                ..LogOptions::default()
            });
        }
        self.check_names(driver)?;
        self.check("compress", "expected `true` or `false`", |text| {
            is_flag(text).then_some(())
        })?;
        self.check("mode", "expected `blocking` or `non-blocking`", |text| {
            matches!(text, "blocking" | "non-blocking").then_some(())
        })?;
        self.check("max-buffer-size", SIZE, size)?;
        let target = self.target(driver)?;
        // Docker accepts any tag for the container's own log, because it does not show it.
        let shows_tag = target != LogTarget::OwnLog;
        let tag = self.check(
            "tag",
            "expected one word with templates such as `{{.Name}}`",
            |text| {
                (!shows_tag || expand_tag(text, |_| "x".to_owned()).is_some())
                    .then(|| text.to_owned())
            },
        )?;
        Ok(LogOptions {
            target,
            max_bytes: self.check("max-size", SIZE, size)?,
            max_files: self.check("max-file", "expected a number of at least 1", |text| {
                text.parse().ok().filter(|files| *files > 0)
            })?,
            tag,
            labels: self.names("labels"),
            env: self.names("env"),
        })
    }

    /// Returns an error if the driver does not have one of the options.
    fn check_names(&self, driver: &str) -> Result<(), LogOptionError> {
        let known: &[&str] = match driver {
            "syslog" => &[
                "tag",
                "labels",
                "env",
                "syslog-address",
                "syslog-facility",
                "syslog-format",
            ],
            "journald" => &["tag", "labels", "env"],
            _ => &["tag", "compress"],
        };
        let is_own_log = !matches!(driver, "syslog" | "journald");
        let is_known = |name: &str| {
            name == "max-size"
                || name == "max-file"
                || GENERAL.contains(&name)
                || known.contains(&name)
                || is_own_log && FIELDS.contains(&name)
        };
        if let Some(name) = self.options.keys().find(|name| !is_known(name)) {
            let reason = format!("is not an option of the log driver `{driver}`");
            return Err(LogOptionError {
                option: name.clone(),
                value: None,
                reason,
            });
        }
        Ok(())
    }

    /// Reads where the driver writes to.
    fn target(&self, driver: &str) -> Result<LogTarget, LogOptionError> {
        Ok(match driver {
            "syslog" => LogTarget::Syslog {
                address: self
                    .check(
                        "syslog-address",
                        "expected `unixgram://PATH` or `udp://HOST:PORT`",
                        address,
                    )?
                    .unwrap_or_else(|| SyslogAddress::Unix(LOCAL_SYSLOG.to_owned())),
                format: self.check(
                    "syslog-format",
                    "expected `rfc3164`, `rfc5424` or `rfc5424micro`",
                    |text| {
                        matches!(text, "rfc3164" | "rfc5424" | "rfc5424micro")
                            .then(|| text.to_owned())
                    },
                )?,
                facility: self
                    .check(
                        "syslog-facility",
                        "expected a name such as `local0`, or its number",
                        facility,
                    )?
                    .unwrap_or(DAEMON),
            },
            "journald" => LogTarget::Journal,
            _ => LogTarget::OwnLog,
        })
    }

    /// Returns the value of an option, or `None` if it is missing or empty.
    fn check<T>(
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
            value: Some(text.clone()),
            reason: reason.to_owned(),
        };
        read(text).map(Some).ok_or_else(error)
    }

    /// Returns the names in an option, which are separated by commas.
    fn names(&self, option: &str) -> Vec<String> {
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

const SIZE: &str = "expected a size such as `10m`, or `-1` for no limit";

fn size(text: &str) -> Option<u64> {
    match units::parse_bytes(text.trim()) {
        Ok(-1) => Some(u64::MAX),
        Ok(bytes) => u64::try_from(bytes).ok().filter(|bytes| *bytes > 0),
        Err(_) => None,
    }
}

/// Returns whether Go, and therefore Docker, accepts a text as a boolean.
fn is_flag(text: &str) -> bool {
    let known = [
        "1", "t", "T", "TRUE", "true", "True", "0", "f", "F", "FALSE", "false", "False",
    ];
    known.contains(&text)
}

/// Parses an address such as `unixgram:///dev/log` or `udp://loghost:514`.
fn address(text: &str) -> Option<SyslogAddress> {
    match text.split_once("://")? {
        ("unixgram", path) if path.starts_with('/') => Some(SyslogAddress::Unix(path.to_owned())),
        ("udp", host) if !host.is_empty() => {
            // An IPv6 address in brackets contains colons, too.
            let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
            let address = if has_port {
                host.to_owned()
            } else {
                format!("{host}:{SYSLOG_PORT}")
            };
            Some(SyslogAddress::Udp(address))
        }
        _ => None,
    }
}

/// Parses the name or number of a facility.
fn facility(text: &str) -> Option<u8> {
    let named = FACILITIES
        .iter()
        .position(|name| *name == text)
        .and_then(|at| u8::try_from(at).ok());
    named.or(text
        .parse()
        .ok()
        .filter(|number| usize::from(*number) < FACILITIES.len()))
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
            assert_eq!(read.labels, ["com.example.team", "tier"]);
        }
        assert_eq!(
            read("local", &[("max-size", "-1")]).unwrap().max_bytes,
            Some(u64::MAX)
        );
        assert_eq!(
            read("none", &[("anything", "x")]).unwrap().target,
            LogTarget::Nothing
        );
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
            ("journald", "tag", "{{.Wat}}", "expected one word"),
            ("syslog", "tag", "two words", "expected one word"),
            (
                "syslog",
                "syslog-address",
                "tcp://loghost:514",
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

    #[test]
    fn a_syslog_is_found_by_its_address_and_facility() {
        let udp = |text: &str| Some(SyslogAddress::Udp(text.to_owned()));
        assert_eq!(
            address("unixgram:///run/log"),
            Some(SyslogAddress::Unix("/run/log".into()))
        );
        assert_eq!(address("udp://loghost"), udp("loghost:514"));
        assert_eq!(address("udp://[::1]"), udp("[::1]:514"));
        assert_eq!(address("udp://[::1]:5514"), udp("[::1]:5514"));
        assert_eq!(
            (facility("local7"), facility("1"), facility("24")),
            (Some(23), Some(1), None)
        );
        let default = read("syslog", &[]).unwrap().target;
        let address = SyslogAddress::Unix("/dev/log".to_owned());
        assert_eq!(
            default,
            LogTarget::Syslog {
                address,
                format: None,
                facility: 3
            }
        );
    }
}
