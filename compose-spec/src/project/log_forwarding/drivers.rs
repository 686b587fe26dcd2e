//! Reads the options that belong to one forwarding driver.

use std::time::Duration;

use super::{
    Address, Compression, Endpoint, HttpUrl, Loki, Protocol, SyslogFormat, TemplateValues, Tls,
    Tuning,
};
use crate::project::{LogOptionError, Logging};

/// The facilities of RFC 5424, in the order of their numbers.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "ntp", "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4",
    "local5", "local6", "local7",
];
const DAEMON_FACILITY: u8 = 3;
/// The socket of the host's syslog.
const LOCAL_SYSLOG: &str = "/dev/log";
const SYSLOG_PORT: u16 = 514;
const FLUENTD_PORT: u16 = 24224;
/// The options of Grafana's plugin that change lines or labels before they are sent.
const LOKI_PROCESSING: [&str; 3] = [
    "loki-pipeline-stages",
    "loki-pipeline-stage-file",
    "loki-relabel-config",
];

type Destination = Result<(Protocol, Address), LogOptionError>;

impl Logging {
    pub(super) fn syslog(&self) -> Destination {
        let mut tls = self.tls_files("syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key")?;
        // In Docker, the option needs no value.
        let skip = "syslog-tls-skip-verify";
        tls.skips_verification = self.flag(skip)?.unwrap_or(self.options.contains_key(skip));
        let expected = "expected `udp://HOST:PORT`, `tcp://HOST:PORT`, `tcp+tls://HOST:PORT`, \
            `unixgram://PATH` or `unix://PATH`";
        let address = self.check("syslog-address", expected, |text| {
            let (scheme, rest) = text.split_once("://")?;
            let endpoint = || Endpoint::parse(rest.trim_end_matches('/'), Some(SYSLOG_PORT));
            match scheme {
                "unixgram" => absolute_path(rest).map(Address::UnixDatagram),
                "unix" => absolute_path(rest).map(Address::UnixStream),
                "udp" => endpoint().map(Address::Udp),
                "tcp" => endpoint().map(Address::Tcp),
                "tcp+tls" => Some(with_tls(endpoint()?, tls)),
                _ => None,
            }
        })?;
        let expected = "expected `rfc3164`, `rfc5424` or `rfc5424micro`";
        let format = self.check("syslog-format", expected, |text| match text {
            "rfc3164" => Some(SyslogFormat::Rfc3164),
            "rfc5424" => Some(SyslogFormat::Rfc5424),
            "rfc5424micro" => Some(SyslogFormat::Rfc5424Micro),
            _ => None,
        })?;
        let expected = "expected a name such as `local0`, or its number";
        let facility = self.check("syslog-facility", expected, facility)?;
        let protocol = Protocol::Syslog {
            format: format.unwrap_or(SyslogFormat::Local),
            facility: facility.unwrap_or(DAEMON_FACILITY),
        };
        let local = || Address::UnixDatagram(LOCAL_SYSLOG.to_owned());
        Ok((protocol, address.unwrap_or_else(local)))
    }

    pub(super) fn gelf(&self, tuning: &mut Tuning) -> Destination {
        let expected = "expected `udp://HOST:PORT` or `tcp://HOST:PORT`";
        let address = self.require("gelf-address", expected, |text| {
            let (scheme, rest) = text.split_once("://")?;
            let endpoint = Endpoint::parse(rest.trim_end_matches('/'), None)?;
            match scheme {
                "udp" => Some(Address::Udp(endpoint)),
                "tcp" => Some(Address::Tcp(endpoint)),
                _ => None,
            }
        })?;
        let (misplaced, reason, default) = match address.is_datagram() {
            true => ("gelf-tcp-", "needs a `tcp://` address", Compression::Gzip),
            false => (
                "gelf-compression-",
                "needs a `udp://` address",
                Compression::None,
            ),
        };
        if let Some(name) = self.options.keys().find(|name| name.starts_with(misplaced)) {
            return Err(LogOptionError::of_name(name, reason));
        }
        let expected = "expected `gzip`, `zlib` or `none`";
        let compression = self.check("gelf-compression-type", expected, |text| match text {
            "gzip" => Some(Compression::Gzip),
            "zlib" => Some(Compression::Zlib),
            "none" => Some(Compression::None),
            _ => None,
        })?;
        let expected = "expected a number from -1 to 9";
        let level = self.check("gelf-compression-level", expected, |text| match text {
            // The compression library's default.
            "-1" => Some(6),
            _ => text.parse::<u32>().ok().filter(|level| *level <= 9),
        })?;
        self.number("gelf-tcp-max-reconnect")?;
        let seconds = self.number("gelf-tcp-reconnect-delay")?;
        tuning.first_retry = seconds.map(|seconds| Duration::from_secs(seconds.into()));
        tuning.longest_retry = tuning.first_retry;
        let protocol = Protocol::Gelf {
            compression: compression.unwrap_or(default),
            level: level.unwrap_or(1),
        };
        Ok((protocol, address))
    }

    pub(super) fn fluentd(&self, tuning: &mut Tuning) -> Destination {
        let expected =
            "expected `HOST:PORT`, `tcp://HOST:PORT`, `tls://HOST:PORT` or `unix://PATH`";
        let address = self.check("fluentd-address", expected, |text| {
            let (scheme, rest) = text.split_once("://").unwrap_or(("tcp", text));
            let endpoint = || Endpoint::parse(rest, Some(FLUENTD_PORT));
            match scheme {
                "unix" => absolute_path(rest).map(Address::UnixStream),
                "tcp" => endpoint().map(Address::Tcp),
                "tls" => Some(with_tls(endpoint()?, Tls::default())),
                _ => None,
            }
        })?;
        // Containers never wait for the collector, whatever these say.
        self.flag("fluentd-async")?;
        self.flag("fluentd-async-connect")?;
        self.size("fluentd-buffer-limit")?;
        self.number("fluentd-max-retries")?;
        tuning.first_retry = self.duration("fluentd-retry-wait")?;
        tuning.timeout = self.duration("fluentd-write-timeout")?;
        tuning.ack_timeout = self.duration("fluentd-read-timeout")?;
        tuning.connection_age = self.duration("fluentd-async-reconnect-interval")?;
        let protocol = Protocol::Fluentd {
            has_subseconds: self.flag("fluentd-sub-second-precision")? == Some(true),
            wants_ack: self.flag("fluentd-request-ack")? == Some(true),
        };
        let local = || {
            Address::Tcp(Endpoint {
                host: "127.0.0.1".to_owned(),
                port: FLUENTD_PORT,
            })
        };
        Ok((protocol, address.unwrap_or_else(local)))
    }

    pub(super) fn loki(&self, tuning: &mut Tuning) -> Destination {
        let is_set = |name: &&&str| {
            self.options
                .get(**name)
                .is_some_and(|text| !text.is_empty())
        };
        if let Some(name) = LOKI_PROCESSING.iter().find(is_set) {
            let reason = "is not supported, because orc forwards lines unchanged; \
                send them to Grafana Alloy or Promtail, and process them there";
            return Err(LogOptionError::of_name(name, reason));
        }
        let expected = "expected a URL such as `http://localhost:3100/loki/api/v1/push`";
        let url = self.require("loki-url", expected, HttpUrl::parse)?;
        let expected = "expected a URL such as `http://proxy:3128`";
        let proxy = self.check("loki-proxy-url", expected, |text| {
            HttpUrl::parse(text).filter(|url| !url.is_https)
        })?;
        let mut tls = self.tls_files(
            "loki-tls-ca-file",
            "loki-tls-cert-file",
            "loki-tls-key-file",
        )?;
        tls.trusts_only_ca_file = tls.ca_file.is_some();
        tls.skips_verification = self.flag("loki-tls-insecure-skip-verify")? == Some(true);
        tls.server_name = self.check("loki-tls-server-name", "expected a host name", |text| {
            Some(Endpoint::parse(text, Some(1))?.host).filter(|host| host == text)
        })?;
        let tenant = self.check("loki-tenant-id", "expected one word", |text| {
            let is_word = text.chars().all(|c| c.is_ascii_graphic());
            is_word.then(|| text.to_owned())
        })?;
        let expected = "expected labels such as `job=shop,container_name={{.Name}}`";
        let labels = self.check("loki-external-labels", expected, loki_labels)?;
        let default_labels = || vec![("container_name".to_owned(), "{{.Name}}".to_owned())];
        self.number("loki-retries")?;
        self.flag("no-file")?;
        self.flag("keep-file")?;
        tuning.first_retry = self.duration("loki-min-backoff")?;
        tuning.longest_retry = self.duration("loki-max-backoff")?;
        tuning.timeout = self.duration("loki-timeout")?;
        tuning.batch_wait = self.duration("loki-batch-wait")?;
        tuning.batch_bytes = self.number("loki-batch-size")?.map(|bytes| bytes as usize);
        let address = match url.is_https {
            true => with_tls(url.endpoint.clone(), tls),
            false => Address::Tcp(url.endpoint.clone()),
        };
        let loki = Loki {
            url,
            proxy,
            tenant,
            labels: labels.unwrap_or_else(default_labels),
        };
        Ok((Protocol::Loki(Box::new(loki)), address))
    }

    /// Reads the options with these names, which are paths of PEM files.
    fn tls_files(&self, ca: &str, certificate: &str, key: &str) -> Result<Tls, LogOptionError> {
        let path = |name| self.check(name, "expected an absolute path on the host", absolute_path);
        let tls = Tls {
            ca_file: path(ca)?,
            certificate_file: path(certificate)?,
            key_file: path(key)?,
            ..Tls::default()
        };
        let (given, missing) = match (&tls.certificate_file, &tls.key_file) {
            (Some(_), None) => (certificate, key),
            (None, Some(_)) => (key, certificate),
            _ => return Ok(tls),
        };
        let reason = format!("also needs `{missing}`");
        Err(LogOptionError::of_name(given, &reason))
    }

    /// Returns the value of an option that the driver cannot work without.
    fn require<T>(
        &self,
        option: &str,
        expected: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, LogOptionError> {
        let missing = || LogOptionError::of_name(option, &format!("is required; {expected}"));
        self.check(option, expected, read)?.ok_or_else(missing)
    }

    fn number(&self, option: &str) -> Result<Option<u32>, LogOptionError> {
        self.check(option, "expected a whole number", |text| text.parse().ok())
    }

    /// Reads a duration. As in Docker, zero is the same as no value.
    fn duration(&self, option: &str) -> Result<Option<Duration>, LogOptionError> {
        let nanos = self.check(option, "expected a duration such as `5s`", |text| {
            u64::try_from(units::parse_duration(text).ok()?).ok()
        })?;
        Ok(nanos.filter(|nanos| *nanos > 0).map(Duration::from_nanos))
    }
}

fn with_tls(endpoint: Endpoint, tls: Tls) -> Address {
    let tls = Box::new(tls);
    Address::Tls { endpoint, tls }
}

fn absolute_path(text: &str) -> Option<String> {
    text.starts_with('/').then(|| text.to_owned())
}

/// Parses the name or number of a facility.
fn facility(text: &str) -> Option<u8> {
    let named = FACILITIES.iter().position(|name| *name == text);
    let number = named.or_else(|| text.parse().ok())?;
    u8::try_from(number)
        .ok()
        .filter(|_| number < FACILITIES.len())
}

/// Parses `NAME=TEMPLATE,NAME=TEMPLATE`.
fn loki_labels(text: &str) -> Option<Vec<(String, String)>> {
    let label = |pair: &str| {
        let (name, template) = pair.trim().split_once('=')?;
        TemplateValues::default().expand(template)?;
        let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_valid.then(|| (name.to_owned(), template.to_owned()))
    };
    text.split(',').map(label).collect()
}
