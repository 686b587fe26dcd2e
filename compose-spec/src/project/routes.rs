//! orc's own attribute `x-routes`: the host names and paths whose requests go to a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::fields::{AuthFields, HeaderFields, Protocol};
use super::fields::keyword;
use super::place::Place;
use super::{Project, RuleError, Service};
use crate::limits;

mod combinations;
mod cors;
mod fields;
mod headers;
mod rate_limit;
mod rewrite;

pub use cors::Cors;
pub(super) use fields::RouteFields;
pub use rate_limit::RateLimit;
pub use rewrite::Rewrite;

pub(crate) const ROUTES: &str = "x-routes";
/// The top-level attribute that names the config with the error page of all routes.
pub const ERROR_PAGE: &str = "x-error-page";
const HOST: &str = "an ASCII hostname, such as `shop.example.org` or `*.example.org`";
const PATH: &str = "a path prefix, such as `/admin`, without patterns or escapes";
const EXACT_PATH: &str = "a path, such as `/admin`, without patterns or escapes";
const DESTINATION: &str =
    "a hostname or a URL without a query; with `exact`, it can also be a path";
const HEADER: &str = "the name of a header";
const PORT: &str = "a port of the container";
const SECRET: &str = "the name of a secret";

/// An entry of `x-routes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// A name in lower case, or a wildcard for one label.
    pub host: String,
    /// The leading segments of the path, without a final slash. An empty path matches all.
    pub path: String,
    /// Whether `path` is the whole path instead. It then keeps its final slash.
    #[serde(skip_serializing_if = "super::is_default")]
    pub is_exact: bool,
    /// Whether the service gets the path without those segments.
    pub strip_path: bool,
    /// The port in the container; 0 for a redirect.
    pub port: u16,
    /// Whether the service speaks HTTP/2 without TLS.
    pub is_h2c: bool,
    /// Whether the service speaks HTTP/1.1 over TLS.
    #[serde(skip_serializing_if = "super::is_default")]
    pub is_https: bool,
    /// The percentage of requests that this service takes from another one with the same host and path.
    pub share: Option<u32>,
    /// The host or URL to which clients are sent instead.
    pub redirect: Option<String>,
    /// The clients that may use the route. `None` allows all.
    pub allow: Option<Vec<IpNet>>,
    /// The secret with the users and their passwords.
    pub users: Option<String>,
    /// The service that admits requests.
    pub login: Option<Login>,
    /// Headers to set on requests. An empty value removes the header.
    pub request_headers: BTreeMap<String, String>,
    /// The same for responses.
    pub response_headers: BTreeMap<String, String>,
    /// The secret with the host's certificate and its key.
    pub certificate: Option<String>,
    /// Whether clients use plain HTTP, so that the route needs no certificate.
    #[serde(skip_serializing_if = "super::is_default")]
    pub is_plain: bool,
    /// Whether a cookie keeps each client with one replica.
    #[serde(skip_serializing_if = "super::is_default")]
    pub is_sticky: bool,
    /// The largest body of a request.
    #[serde(skip_serializing_if = "super::is_default")]
    pub max_body_bytes: Option<u64>,
    /// Whether the route replaces another stack's route with the same host and path.
    #[serde(skip_serializing_if = "super::is_default")]
    pub takes_over: bool,
    /// The access for scripts of other origins.
    #[serde(skip_serializing_if = "super::is_default")]
    pub cors: Option<Cors>,
    /// Whether text responses are compressed.
    #[serde(skip_serializing_if = "super::is_default")]
    pub compresses: bool,
    /// The rate at which each client may send requests.
    #[serde(skip_serializing_if = "super::is_default")]
    pub rate_limit: Option<RateLimit>,
    /// The rules that replace or redirect paths. The first one that matches applies.
    #[serde(skip_serializing_if = "super::is_default")]
    pub rewrites: Vec<Rewrite>,
    /// The content of the stack's [`ERROR_PAGE`]. Only a stored spec has it, as a digest or the key of an external config.
    #[serde(skip_serializing_if = "super::is_default")]
    pub error_page: Option<String>,
}

/// The `auth` of a route with `forward`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Login {
    /// The stack of the service; `None` means that of the route.
    pub stack: Option<String>,
    /// The service.
    pub service: String,
    /// The port in its container.
    pub port: u16,
    /// The path and query of the question.
    pub path: String,
    /// The headers of the answer that are copied to the request.
    pub headers: Vec<String>,
}

impl Route {
    /// Returns the host and the path, which belong to one stack: `shop.example.org/admin`. An exact path has
    /// `=` in front of that.
    #[must_use]
    pub fn id(&self) -> String {
        let mark = if self.is_exact { "=" } else { "" };
        format!("{mark}{}{}", self.host, self.path)
    }

    /// Returns the secrets that the route needs, and its error page.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let secrets = self.users.iter().chain(&self.certificate);
        secrets.chain(&self.error_page)
    }
}

impl Project {
    /// Returns the config that [`ERROR_PAGE`] names.
    #[must_use]
    pub fn error_page(&self) -> Option<&str> {
        self.extensions.0.get(ERROR_PAGE)?.as_str()
    }
}

impl Service {
    /// Parses `x-routes`.
    ///
    /// # Errors
    /// An entry is invalid.
    pub fn routes(&self) -> Result<Vec<Route>, RuleError> {
        let list = Place::of(&[ROUTES], self.extensions.0.get(ROUTES));
        let read = |entry: &Place<'_>| match entry.value {
            Some(Value::Object(_)) => self.long_route(entry),
            _ => self.short_route(entry),
        };
        list.items(limits::ROUTES)?.iter().map(read).collect()
    }

    fn short_route(&self, entry: &Place<'_>) -> Result<Route, RuleError> {
        let expected = "`HOST:PORT/PATH` with the port of the container, such as `shop.example.org:8000`, or a mapping";
        let (host, port, path) = entry.read(&with_cause(expected, entry), |text| {
            let (name, port, rest) = split(text)?;
            Some((host(name)?, port, path(rest)?))
        })?;
        let port = port.map_or_else(|| self.only_port(entry), Ok)?;
        Ok(Route {
            host,
            port,
            path,
            ..Route::default()
        })
    }

    fn long_route(&self, entry: &Place<'_>) -> Result<Route, RuleError> {
        let fields = RouteFields::of(entry)?;
        let text = |text: &str| Some(text.to_owned());
        let percentage = |text: &str| {
            let share = text.strip_suffix('%')?.trim().parse().ok();
            share.filter(|share| *share <= 100)
        };
        let is_exact = fields.exact.flag()?;
        let protocol = (fields.protocol).optional("`http`, `https` or `h2c`", keyword)?;
        let mut route = Route {
            host: fields.host.read(&with_cause(HOST, &fields.host), host)?,
            path: match is_exact {
                true => fields.path.or("/".to_owned(), EXACT_PATH, exact_path)?,
                false => fields.path.or(String::new(), PATH, path)?,
            },
            is_exact,
            strip_path: fields.strip_path.flag()?,
            is_h2c: protocol == Some(Protocol::H2c),
            is_https: protocol == Some(Protocol::Https),
            share: (fields.share).optional("a percentage from `0%` to `100%`", percentage)?,
            redirect: fields.redirect.optional(DESTINATION, |text| {
                destination(text).or(exact_path(text).filter(|_| is_exact))
            })?,
            allow: networks(&fields.allow)?,
            certificate: fields.certificate.optional(SECRET, text)?,
            is_plain: fields.tls.value.is_some() && !fields.tls.flag()?,
            is_sticky: fields.sticky.flag()?,
            takes_over: fields.takeover.flag()?,
            max_body_bytes: (fields.max_body_size)
                .optional("a size, such as `10m`", |text| units::parse_size(text).ok())?,
            cors: Cors::read(&fields.cors)?,
            compresses: fields.compress.flag()?,
            rate_limit: RateLimit::read(&fields.rate_limit)?,
            rewrites: Rewrite::read_list(&fields.rewrite)?,
            ..Route::default()
        };
        (route.users, route.login) = auth(&fields.auth)?;
        if fields.headers.value.is_some() {
            let HeaderFields { request, response } = HeaderFields::of(&fields.headers)?;
            route.request_headers = headers::edits(&request)?;
            route.response_headers = headers::edits(&response)?;
        }
        combinations::check(&route, &fields)?;
        if route.redirect.is_none() {
            let port = fields.port.optional(PORT, port)?;
            route.port = port.map_or_else(|| self.only_port(entry), Ok)?;
        }
        Ok(route)
    }

    /// Returns the port for a route that names none: the only one in `ports` and `expose`, or 80 if those are empty.
    fn only_port(&self, entry: &Place<'_>) -> Result<u16, RuleError> {
        let published = self
            .ports
            .iter()
            .map(|port| u16::try_from(port.target).ok());
        let exposed = self
            .expose
            .iter()
            .map(|text| port(text.trim_end_matches("/tcp")));
        match Vec::from_iter(BTreeSet::from_iter(published.chain(exposed)))[..] {
            [] => Ok(80),
            [Some(port)] => Ok(port),
            _ => Err(entry.error("needs a port, because the service has several".to_owned())),
        }
    }
}

/// Returns whether a text is a DNS name in lower case, and not an IP address.
#[must_use]
pub fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed);
    text.len() <= 253 && text.split('.').all(is_label) && text.parse::<IpAddr>().is_err()
}

/// Adds to the description of a valid host why a URL or an IP address is not one.
fn with_cause(expected: &str, host: &Place<'_>) -> String {
    let text = host.value.and_then(Value::as_str).unwrap_or_default();
    let name = split(text).map_or(text, |(name, ..)| name);
    match text.split_once("://") {
        Some((scheme, _)) => format!("{expected}; remove `{scheme}://`"),
        None if name.parse::<IpAddr>().is_ok() => {
            format!("{expected}; to serve an IP address, publish a port with `ports` instead")
        }
        None => expected.to_owned(),
    }
}

/// Splits `NAME:PORT/REST`. The port and the rest may be missing.
fn split(text: &str) -> Option<(&str, Option<u16>, &str)> {
    let (address, rest) = text.split_at(text.find('/').unwrap_or(text.len()));
    match address.split_once(':') {
        Some((name, number)) => Some((name, Some(port(number)?), rest)),
        None => Some((address, None, rest)),
    }
}

fn host(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    is_host_name(name.strip_prefix("*.").unwrap_or(&name)).then_some(name)
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

fn path(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'+,=:@".contains(&byte);
    let is_segment = |part: &str| !["", ".", ".."].contains(&part) && part.bytes().all(is_plain);
    (text.is_empty() || text.strip_prefix('/')?.split('/').all(is_segment)).then(|| text.to_owned())
}

fn exact_path(text: &str) -> Option<String> {
    path(text)
        .filter(|_| !text.is_empty())
        .map(|_| text.to_owned())
}

fn destination(text: &str) -> Option<String> {
    let without_scheme = text
        .strip_prefix("https://")
        .or(text.strip_prefix("http://"));
    let (name, _, rest) = split(without_scheme.unwrap_or(text))?;
    let is_valid = is_host_name(&name.to_ascii_lowercase()) && path(rest).is_some();
    is_valid.then(|| text.to_owned())
}

/// Parses a subnet or a single IP address.
#[must_use]
pub fn parse_subnet(text: &str) -> Option<IpNet> {
    let address = text.parse::<IpAddr>().ok();
    // The proxy sees `::ffff:192.0.2.1` as an IPv4 address.
    let single = address.map(|address| address.to_canonical().into());
    single.or_else(|| text.parse().ok())
}

fn networks(list: &Place<'_>) -> Result<Option<Vec<IpNet>>, RuleError> {
    let items = list.items(limits::ROUTE_ENTRIES)?;
    let read = items
        .iter()
        .map(|item| item.read("an address, or a subnet such as `10.0.0.0/8`", parse_subnet));
    list.value.map(|_| read.collect()).transpose()
}

fn auth(place: &Place<'_>) -> Result<(Option<String>, Option<Login>), RuleError> {
    let text = |text: &str| Some(text.to_owned());
    if place.value.is_none() {
        return Ok((None, None));
    }
    let fields = AuthFields::of(place)?;
    if let Some(secret) = fields.basic.optional(SECRET, text)? {
        return place.allow(&["basic"]).map(|()| (Some(secret), None));
    }
    let expected = "`SERVICE:PORT/PATH`, such as `sso:9091/verify`";
    let mut login = fields.forward.read(expected, |text| {
        let (service, port, rest) = split(text)?;
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
        (!service.is_empty() && text.bytes().all(is_plain)).then_some(Login {
            service: service.to_owned(),
            port: port?,
            path: format!("/{}", rest.strip_prefix('/').unwrap_or(rest)),
            ..Login::default()
        })
    })?;
    login.stack = fields.stack.optional("the name of a stack", |name| {
        crate::is_project_name(name).then(|| name.to_owned())
    })?;
    login.headers = headers::names(&fields.headers, HEADER)?.unwrap_or_default();
    Ok((None, Some(login)))
}

#[cfg(test)]
mod tests;
