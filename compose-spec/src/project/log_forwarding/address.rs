//! The addresses of log collectors.

use std::fmt;
use std::net::Ipv6Addr;

/// The socket of a collector, as seen from the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    UnixDatagram(String),
    UnixStream(String),
    Udp(Endpoint),
    Tcp(Endpoint),
    Tls { endpoint: Endpoint, tls: Box<Tls> },
}

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

/// The TLS settings of a connection. Files are absolute paths on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    pub ca_file: Option<String>,
    /// Whether the system's certificate authorities are distrusted in favor of `ca_file`.
    pub trusts_only_ca_file: bool,
    pub certificate_file: Option<String>,
    pub key_file: Option<String>,
    /// The name that the server's certificate must have, if it is not the host.
    pub server_name: Option<String>,
    pub skips_verification: bool,
}

/// An `http` or `https` URL.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl {
    pub is_https: bool,
    pub endpoint: Endpoint,
    /// The host and port as written, for the `Host` header.
    pub authority: String,
    /// The path and the query.
    pub path: String,
    /// `USER:PASSWORD`, without percent-encoding.
    pub login: Option<Vec<u8>>,
}

impl Address {
    /// Returns whether each message is a datagram.
    #[must_use]
    pub fn is_datagram(&self) -> bool {
        matches!(self, Self::UnixDatagram(_) | Self::Udp(_))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnixDatagram(path) | Self::UnixStream(path) => f.write_str(path),
            Self::Udp(endpoint) | Self::Tcp(endpoint) | Self::Tls { endpoint, .. } => {
                write!(f, "{endpoint}")
            }
        }
    }
}

impl Endpoint {
    /// Parses `HOST` or `HOST:PORT`. As in Docker, an empty host means this machine.
    pub(super) fn parse(text: &str, default_port: Option<u16>) -> Option<Self> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => rest
                .split_once(']')
                .filter(|(host, _)| is_ipv6_address(host))?,
            None => {
                let (host, port) = text.split_at(text.find(':').unwrap_or(text.len()));
                let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
                host.chars().all(is_allowed).then_some((host, port))?
            }
        };
        let port = match port {
            "" if host.is_empty() => return None,
            "" => default_port?,
            _ => port.strip_prefix(':')?.parse().ok()?,
        };
        let host = if host.is_empty() { "127.0.0.1" } else { host };
        (port != 0).then(|| Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// Returns whether a text is an IPv6 address, which may have a zone such as `%eth0`.
fn is_ipv6_address(text: &str) -> bool {
    let address = text.split_once('%').map_or(text, |(address, _)| address);
    address.parse::<Ipv6Addr>().is_ok()
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl HttpUrl {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (is_https, default_port, rest) = match text.split_once("://")? {
            ("http", rest) => (false, 80, rest),
            ("https", rest) => (true, 443, rest),
            _ => return None,
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        // A password with a plain `/` would otherwise be taken for a port and a path, and be shown as such.
        let is_allowed = |c: char| c.is_ascii_graphic() && !"@#<>\"`".contains(c);
        if !path.chars().all(is_allowed) {
            return None;
        }
        let (login, authority) = match authority.rsplit_once('@') {
            Some((login, authority)) if login.contains(':') => (Some(decode(login)?), authority),
            Some((user, authority)) => (Some(decode(&format!("{user}:"))?), authority),
            None => (None, authority),
        };
        Some(Self {
            is_https,
            endpoint: Endpoint::parse(authority, Some(default_port))?,
            authority: authority.to_owned(),
            path: if path.is_empty() { "/" } else { path }.to_owned(),
            login,
        })
    }
}

impl fmt::Debug for HttpUrl {
    /// Leaves out the login and the query, which may contain credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.endpoint)
    }
}

/// Reverses percent-encoding. As in Docker, each `%` must begin an escape.
fn decode(text: &str) -> Option<Vec<u8>> {
    let bytes = Vec::from_iter(percent_encoding::percent_decode_str(text));
    let escapes = (text.len() - bytes.len()) / 2;
    (escapes == text.matches('%').count()).then_some(bytes)
}

/// Returns the value of an option with `***` instead of the login and the query of a URL. The URL may be invalid.
#[must_use]
pub fn conceal_credentials(option: &str, value: &str) -> String {
    if !option.ends_with("-url") && !option.ends_with("-address") {
        return value.to_owned();
    }
    let start = value.find("://").map_or(0, |index| index + "://".len());
    let (scheme, rest) = value.split_at(start);
    let (login, rest) = match rest.rsplit_once('@') {
        Some((_, rest)) => ("***@", rest),
        None => ("", rest),
    };
    match rest.split_once('?') {
        Some((rest, _)) => format!("{scheme}{login}{rest}?***"),
        None => format!("{scheme}{login}{rest}"),
    }
}
