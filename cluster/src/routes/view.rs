//! The routes as users see them. Nothing here is secret, so readers get the same.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Certificate, Served, Settings, Target};
use crate::{NodeId, RunState, ServiceKey, State, Timestamp, Version};

/// The leader's knowledge of all routes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// See [`super::Routing::version`].
    pub version: Version,
    /// The choices of the user.
    pub settings: Settings,
    /// The routes, by their host and path.
    pub routes: BTreeMap<String, RouteView>,
    /// The hosts that get their certificates from the authority.
    pub certificates: BTreeMap<String, Certificate>,
    /// The names of the nodes whose proxy is ready.
    pub proxies: BTreeMap<NodeId, String>,
}

/// A route.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteView {
    /// Its host.
    pub host: String,
    /// See [`Settings::url`].
    pub url: String,
    /// See [`Served::owner`].
    pub owner: ServiceKey,
    /// The host or URL to which clients are sent instead.
    pub redirect: Option<String>,
    /// The services that get its requests.
    pub targets: Vec<TargetView>,
    /// The service that admits them, if it has no ready replica.
    pub missing_login: Option<ServiceKey>,
    /// See [`Served::is_alias`].
    pub is_alias: bool,
    /// Whether its stack is in maintenance mode.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_in_maintenance: bool,
}

/// A service behind a route.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TargetView {
    /// The service with its port and share.
    pub target: Target,
    /// The replicas that get requests.
    pub ready: usize,
    /// The replicas that should.
    pub wanted: usize,
}

/// The report of a node about its proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyStatus {
    /// The orders that all new requests follow.
    pub version: Version,
    /// The requests of each route that has had any.
    pub traffic: BTreeMap<String, Traffic>,
    /// The latest results of these requests.
    pub responses: BTreeMap<String, super::Responses>,
    /// The reasons why the proxy cannot use a route or the certificate of a host.
    pub problems: BTreeMap<String, String>,
    /// The routed ports on which a ready replica does not listen, with the reason, by `STACK/SERVICE:PORT`.
    pub closed_ports: BTreeMap<String, String>,
    /// Those on which it does.
    pub open_ports: BTreeSet<String>,
    /// The end of each host's certificate.
    pub expiries: BTreeMap<String, Timestamp>,
    /// The lowest host port that the engine may publish.
    pub lowest_port: u16,
}

/// The counters of a route, since its proxies have started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// The requests.
    pub requests: u64,
    /// The responses with a status 5xx.
    pub errors: u64,
}

impl Overview {
    /// Returns the record of a host's certificate, which may be a wildcard certificate.
    #[must_use]
    pub fn certificate_of(&self, host: &str) -> Option<&Certificate> {
        let of_wildcard = || self.certificates.get(&super::wildcard_of(host)?);
        self.certificates.get(host).or_else(of_wildcard)
    }
}

impl RouteView {
    /// Returns whether a certificate matters to the route. A name in `.localhost` needs none, but can bring one.
    #[must_use]
    pub fn can_use_tls(&self) -> bool {
        self.url.starts_with("https:") || super::is_local(&self.host)
    }

    /// Returns whether a service has the route, or a share of it.
    #[must_use]
    pub fn concerns(&self, key: &ServiceKey) -> bool {
        self.owner == *key || self.targets.iter().any(|own| own.target.service == *key)
    }
}

impl State {
    /// Returns all routes.
    #[must_use]
    pub fn routes_overview(&self) -> Overview {
        let certificate = |host: String| {
            let known = self.certificates.get(&host).cloned();
            (host, known.unwrap_or_default())
        };
        let routes = self.served_routes().into_iter();
        Overview {
            version: self.routing.version,
            settings: self.routing.settings.clone(),
            routes: routes
                .map(|(id, served)| (id, self.route_view(served)))
                .collect(),
            certificates: self
                .certified_hosts()
                .into_iter()
                .map(certificate)
                .collect(),
            proxies: self.ready_proxies(),
        }
    }

    /// Returns the names of the nodes whose proxy is ready.
    #[must_use]
    pub fn ready_proxies(&self) -> BTreeMap<NodeId, String> {
        let key = ServiceKey::proxy();
        let ready = self
            .tasks_of(&key)
            .filter(|task| task.is_ready() && self.is_up(task.node));
        ready
            .map(|task| {
                (
                    task.node,
                    self.name_of_node(task.node).unwrap_or_default().to_owned(),
                )
            })
            .collect()
    }

    fn route_view(&self, served: Served) -> RouteView {
        let ready = |key: &ServiceKey| {
            let tasks = self
                .tasks_of(key)
                .filter(|task| task.is_ready() && self.is_up(task.node));
            BTreeSet::from_iter(tasks.map(|task| task.slot)).len()
        };
        let view = |target: Target| {
            let service = self
                .service(&target.service)
                .filter(|own| own.run == RunState::Started);
            TargetView {
                ready: ready(&target.service),
                wanted: service.map_or(0, |own| own.started_slots().count()),
                target,
            }
        };
        RouteView {
            url: self.routing.settings.url(&served.route),
            missing_login: served
                .owner
                .login_of(&served.route)
                .filter(|key| ready(key) == 0),
            targets: served.targets.into_iter().map(view).collect(),
            host: served.route.host,
            redirect: served.route.redirect,
            is_in_maintenance: self.maintenance_of(&served.owner.stack).is_some(),
            owner: served.owner,
            is_alias: served.is_alias,
        }
    }
}
