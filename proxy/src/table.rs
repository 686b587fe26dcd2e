//! Everything that the engine tells a proxy. These types travel on the link to a proxy of another release, so their JSON has a version.
//!
//! Unknown fields are errors, because an ignored field could be a restriction. Values are in `Arc`s, so that tables share their
//! unchanged parts and compare them by address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The whole configuration of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Table {
    pub settings: Settings,
    /// The routes, by an id of the engine's choice. Counters and waiting requests follow the id from table to table.
    pub routes: BTreeMap<String, Arc<Route>>,
    /// The ready addresses of each service. A missing service has none.
    pub services: BTreeMap<String, Arc<[Backend]>>,
    /// The certificates, by a host name or a wildcard such as `*.example.org`.
    pub certificates: BTreeMap<String, Arc<Certificate>>,
    /// The answers to HTTP-01 challenges, by their token.
    pub challenges: BTreeMap<String, Arc<str>>,
    /// The HTML pages for errors, by an id of the engine's choice. This and the following fields need version 3 of the link.
    #[serde(skip_serializing_if = "is_default")]
    pub pages: BTreeMap<String, Arc<str>>,
    /// The maintenance modes, by an id of the engine's choice.
    #[serde(skip_serializing_if = "is_default")]
    pub maintenance: BTreeMap<String, Arc<Maintenance>>,
    /// The services that were stopped on purpose. No request waits for them.
    #[serde(skip_serializing_if = "is_default")]
    pub stopped: BTreeSet<String>,
}

/// The answer of routes that serve only a few clients for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Maintenance {
    /// Plain text for the other clients; empty means the proxy's own.
    pub message: String,
    /// The clients that are served, as far as the route itself admits them.
    pub allow: Vec<IpNet>,
    pub retry_after_seconds: u64,
}

/// The settings for all routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The peers whose `X-Forwarded-*` and `Forwarded` headers count.
    pub trusted_proxies: Vec<IpNet>,
    pub access_log: bool,
    /// The port at which clients reach HTTPS, if it is not 443.
    pub https_port: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    pub front: Front,
}

/// The settings for a load balancer or a router in front of the proxy. They need version 2 of the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Front {
    /// The peers whose connections begin with a header of the PROXY protocol.
    pub proxy_protocol: Vec<IpNet>,
    /// Whether a client that asks for port 80 came through a router, which also forwards port 443.
    pub forwards_standard_ports: bool,
    /// The time between two requests of a connection.
    pub idle_timeout: Option<Duration>,
    /// The time for which a request may transfer nothing.
    pub request_timeout: Option<Duration>,
    /// The same for an upgraded connection.
    pub websocket_timeout: Option<Duration>,
}

/// Leaves a field out of the JSON, so that a table without it is one of version 1.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The treatment of the requests for a host and a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Route {
    /// A host name, or a wildcard for one label. A request that matches no route of its name tries the wildcard's routes.
    pub host: String,
    /// The leading segments of the path. The longest match wins, and an empty path matches all.
    pub path: String,
    /// Whether those segments are removed before the action.
    pub strip_path: bool,
    pub action: Action,
    /// The clients that may use the route. `None` allows all.
    pub allow: Option<Vec<IpNet>>,
    pub auth: Option<Auth>,
    /// Headers to set on requests. An empty value removes the header.
    pub request_headers: BTreeMap<String, String>,
    /// The same for responses.
    pub response_headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    /// A key of [`Table::pages`].
    #[serde(skip_serializing_if = "is_default")]
    pub page: Option<String>,
    /// A key of [`Table::maintenance`].
    #[serde(skip_serializing_if = "is_default")]
    pub maintenance: Option<String>,
    /// Whether open responses and WebSockets end once the login service no longer admits their requests.
    #[serde(skip_serializing_if = "is_default")]
    pub rechecks_login: bool,
}

/// The settings of a route that need version 2 of the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Whether requests over plain HTTP are served instead of redirected.
    pub is_plain: bool,
    /// Whether the path must be the whole path, including its final slash. A redirect then appends only the query.
    pub is_exact: bool,
    /// Whether a cookie keeps each client with one backend.
    pub is_sticky: bool,
    pub max_body_bytes: Option<u64>,
    pub cors: Option<Cors>,
    /// Whether text responses are compressed for clients that accept it.
    pub compresses: bool,
    pub rate_limit: Option<RateLimit>,
    /// The first rule that matches applies, after authentication and before the action.
    pub rewrites: Vec<Rewrite>,
}

/// The rate at which each client may send requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    /// The average number of requests per period.
    pub requests: u32,
    pub period: Duration,
    /// The number of requests that may arrive at once.
    pub burst: u32,
}

/// A rule that replaces the paths that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rewrite {
    /// A regular expression for the path, with its percent-escapes.
    pub pattern: String,
    /// The new path with an optional query, or the URL of a redirect. `${1}` stands for the first capture group.
    pub to: String,
    /// The status, if the rule redirects the client.
    pub redirect_status: Option<u16>,
}

/// The access that scripts of other origins get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cors {
    /// Origins in lower case, or `*`.
    pub origins: Vec<String>,
    /// `None` allows each method that a client asks for.
    pub methods: Option<Vec<String>>,
    /// The same for the headers of requests.
    pub headers: Option<Vec<String>>,
    /// The headers of responses that scripts may read.
    pub expose_headers: Vec<String>,
    pub credentials: bool,
    pub max_age_seconds: Option<u64>,
}

/// The source of a route's responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Shares the requests between services. The share of a service without a ready address goes to the other services.
    Forward(Vec<Target>),
    /// Redirects to a URL, followed by the request's path and query. Without a scheme, the request's scheme and port stay.
    Redirect(String),
}

impl Default for Action {
    fn default() -> Self {
        Self::Forward(Vec::new())
    }
}

/// A port of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// A key of [`Table::services`].
    pub service: String,
    pub port: u16,
    pub protocol: Protocol,
    /// The share of requests, relative to the route's other targets. With 0, the target gets none.
    pub share: u32,
}

/// The protocol that a service speaks. WebSockets always use HTTP/1.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    Http1,
    /// HTTP/2 without TLS.
    H2c,
    /// HTTP/1.1 over TLS, with any certificate. It needs version 2 of the link.
    Https,
}

/// A ready address of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backend {
    pub address: IpAddr,
    /// The share of requests, relative to the service's other addresses. With 0, the address gets none.
    pub weight: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica: Replica,
}

/// The container behind an address. It needs version 2 of the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Replica {
    /// Its name, for logs.
    pub name: String,
    /// The time for which it may still run after it has left the table.
    pub stop_time: Option<Duration>,
}

/// The way in which a route authenticates its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Auth {
    /// Holds the bcrypt hash of each user's password. The service gets `X-Forwarded-User` instead of `Authorization`.
    Basic(BTreeMap<String, String>),
    /// Asks a login service about each request. A status 2xx admits the request, and any other response goes to the client.
    Forward {
        service: String,
        port: u16,
        /// The path and query of the question.
        path: String,
        /// The headers of the answer that are copied to the request. Clients cannot send them to any route of the host.
        headers: Vec<String>,
    },
}

/// A certificate chain and its private key, both as PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    pub chain: String,
    pub key: String,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The key must not reach a log.
        formatter.write_str("Certificate { .. }")
    }
}

impl Table {
    /// Returns the table for a proxy with version 2 of the link. In maintenance mode, it answers visitors with status 403.
    pub(crate) fn for_version_2(&self) -> Self {
        let mut table = self.clone();
        (table.pages, table.maintenance, table.stopped) = Default::default();
        for route in table.routes.values_mut() {
            if let Some(mode) = self.maintenance_of(route) {
                let allow = match &route.allow {
                    Some(allow) => intersection(allow, &mode.allow),
                    None => mode.allow.clone(),
                };
                Arc::make_mut(route).allow = Some(allow);
            }
            if route.page.is_some() || route.maintenance.is_some() || route.rechecks_login {
                let route = Arc::make_mut(route);
                (route.page, route.maintenance) = (None, None);
                route.rechecks_login = false;
            }
        }
        table
    }

    pub(crate) fn maintenance_of(&self, route: &Route) -> Option<&Arc<Maintenance>> {
        self.maintenance.get(route.maintenance.as_ref()?)
    }

    /// Returns the table for a proxy with version 1 of the link. A route that needs more refuses all clients.
    pub(crate) fn for_version_1(&self) -> Self {
        let mut table = self.for_version_2();
        table.settings.front = Front::default();
        for backends in table.services.values_mut() {
            let plain = |backend: &Backend| Backend {
                replica: Replica::default(),
                ..*backend
            };
            *backends = backends.iter().map(plain).collect();
        }
        // As a prefix, an exact path would close the paths below it, too.
        let is_dispensable =
            |route: &Route| route.options.is_exact && route.allow.is_none() && route.auth.is_none();
        table.routes.retain(|_, route| !is_dispensable(route));
        for route in table.routes.values_mut() {
            let uses_https = matches!(&route.action, Action::Forward(targets)
                if targets.iter().any(|target| target.protocol == Protocol::Https));
            if uses_https || !is_default(&route.options) {
                *route = Arc::new(Route {
                    host: route.host.clone(),
                    path: route.path.clone(),
                    allow: Some(Vec::new()),
                    ..Route::default()
                });
            }
        }
        table
    }
}

/// Returns the subnets of each list that are inside the other list.
fn intersection(one: &[IpNet], other: &[IpNet]) -> Vec<IpNet> {
    let is_in = |list: &[IpNet], subnet: &IpNet| list.iter().any(|outer| outer.contains(subnet));
    let both = one.iter().chain(other).copied();
    both.filter(|subnet| is_in(one, subnet) && is_in(other, subnet))
        .collect()
}

/// The new value of each changed entry, or `None` for a removed entry.
type Entries<T> = BTreeMap<String, Option<T>>;

/// The difference between two tables.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    settings: Settings,
    routes: Entries<Arc<Route>>,
    services: Entries<Arc<[Backend]>>,
    certificates: Entries<Arc<Certificate>>,
    challenges: Entries<Arc<str>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pages: Entries<Arc<str>>,
    #[serde(default, skip_serializing_if = "is_default")]
    maintenance: Entries<Arc<Maintenance>>,
    #[serde(default, skip_serializing_if = "is_default")]
    stopped: BTreeSet<String>,
}

impl Change {
    pub(crate) fn between(old: &Table, new: &Table) -> Self {
        Self {
            settings: new.settings.clone(),
            routes: difference(&old.routes, &new.routes),
            services: difference(&old.services, &new.services),
            certificates: difference(&old.certificates, &new.certificates),
            challenges: difference(&old.challenges, &new.challenges),
            pages: difference(&old.pages, &new.pages),
            maintenance: difference(&old.maintenance, &new.maintenance),
            stopped: new.stopped.clone(),
        }
    }

    pub(crate) fn apply(self, old: &Table) -> Table {
        Table {
            settings: self.settings,
            routes: patched(&old.routes, self.routes),
            services: patched(&old.services, self.services),
            certificates: patched(&old.certificates, self.certificates),
            challenges: patched(&old.challenges, self.challenges),
            pages: patched(&old.pages, self.pages),
            maintenance: patched(&old.maintenance, self.maintenance),
            stopped: self.stopped,
        }
    }
}

fn difference<T: Clone + Eq>(old: &BTreeMap<String, T>, new: &BTreeMap<String, T>) -> Entries<T> {
    let removed = old.keys().filter(|key| !new.contains_key(*key));
    let changed = new.keys().filter(|key| old.get(*key) != new.get(*key));
    let entry = |key: &String| (key.clone(), new.get(key).cloned());
    removed.chain(changed).map(entry).collect()
}

fn patched<T: Clone>(old: &BTreeMap<String, T>, entries: Entries<T>) -> BTreeMap<String, T> {
    let mut new = old.clone();
    for (key, value) in entries {
        match value {
            Some(value) => new.insert(key, value),
            None => new.remove(&key),
        };
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_holds_only_the_difference_and_restores_the_table() {
        let table = |entries: &[(&str, &str)]| Table {
            challenges: BTreeMap::from_iter(entries.iter().map(|&(k, v)| (k.into(), v.into()))),
            ..Table::default()
        };
        let old = table(&[("kept", "1"), ("changed", "1"), ("removed", "1")]);
        let new = table(&[("kept", "1"), ("changed", "2"), ("added", "1")]);
        let change = Change::between(&old, &new);
        let keys = Vec::from_iter(change.challenges.keys());
        assert_eq!(keys, ["added", "changed", "removed"]);
        assert_eq!(change.apply(&old), new);
    }
}
