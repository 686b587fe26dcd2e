//! Joins the leader's view of routes with the reports of the proxies, and explains what is wrong with each.

use std::collections::BTreeMap;

use api::control::RoutesRequest;
use api::convert::from_json;
use api::node::ProxyRequest;
use cluster::convergence::{self, Goal};
use cluster::health::StackHealth;
use cluster::routes::{Action, Overview, ProxyStatus, RouteView, Traffic};
use cluster::view::ServiceView;
use cluster::{FileKind, NodeId, ResourceAction, ServiceKey, Timestamp, Version, age};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::failure::{Failure, Outcome};
use crate::limits::{NODE_ANSWER, PROXY_ANSWER};
use crate::{Client, Reply, incompatible_reply};

/// All routes, as they are served now.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    /// The routes with their settings and certificates.
    pub overview: Overview,
    /// The problems that concern all routes.
    pub problems: Vec<String>,
    statuses: BTreeMap<NodeId, ProxyStatus>,
}

impl Client {
    /// Returns the routes without asking the nodes.
    pub async fn routes_overview(&mut self) -> Outcome<Overview> {
        self.ask_for_routes(RoutesRequest::default()).await
    }

    /// Returns the settings of the reverse proxy.
    pub async fn route_settings(&mut self) -> Outcome<cluster::routes::Settings> {
        let request = RoutesRequest {
            only_settings: true,
        };
        Ok(self.ask_for_routes(request).await?.settings)
    }

    async fn ask_for_routes(&mut self, request: RoutesRequest) -> Outcome<Overview> {
        let doing = "cannot list the routes";
        match self.monitor.routes(request).await.or_refused(doing) {
            Ok(reply) => from_json(&reply.overview_json, "the routes")
                .map_err(|status| incompatible_reply(&status)),
            Err(failure) => Err(self.explain_refusal(doing, failure).await),
        }
    }

    /// Returns all routes. With `waits`, each proxy gets a few seconds to take the newest change.
    pub async fn routes(&mut self, waits: bool) -> Outcome<Routes> {
        let overview = self.routes_overview().await?;
        let version = if waits {
            overview.version
        } else {
            Version::default()
        };
        let statuses = self
            .proxy_statuses(overview.proxies.keys().copied(), version)
            .await;
        let mut problems = Vec::new();
        for (node, name) in &overview.proxies {
            problems.extend(match statuses.get(node) {
                None => Some(format!(
                    "node {name} does not respond, so its proxy may have older routes"
                )),
                Some(status) if status.version < version => {
                    Some(format!("the proxy on {name} still has older routes"))
                }
                Some(_) => None,
            });
        }
        if !overview.routes.is_empty() {
            problems.extend(self.problems_of_proxy().await?);
        }
        Ok(Routes {
            overview,
            problems,
            statuses,
        })
    }

    /// Returns why containers of the proxy do not run, and which nodes cannot publish its ports.
    async fn problems_of_proxy(&mut self) -> Outcome<Vec<String>> {
        let key = ServiceKey::proxy();
        let Some(view) = self.stack(&key.stack.0).await? else {
            return Ok(Vec::new());
        };
        let messages = crate::report::Messages::default();
        crate::ops::up::warn_of_ports(self, [&view], &messages).await?;
        let progress = |service| {
            convergence::progress(
                &StackHealth::of(&view),
                service,
                Goal::Healthy,
                Timestamp(crate::now_ms()),
            )
            .step("")
        };
        // A lost node is reported as such.
        let is_whole = |own: &&ServiceView| !own.tasks.values().any(|task| task.is_node_down);
        let step = view
            .services
            .get(&key.service)
            .filter(is_whole)
            .map(progress);
        let step = step.filter(|step| step.status != crate::report::progress::Status::Done);
        let text = step.map(|step| {
            let text = format!("the proxy is not ready ({}): {}", step.text, step.note);
            text.trim_end_matches([':', ' ']).to_owned()
        });
        Ok(text.into_iter().chain(messages.into_texts()).collect())
    }

    /// Returns the reports of those nodes that answer. Each first waits a few seconds for orders with this version.
    pub async fn proxy_statuses(
        &mut self,
        nodes: impl Iterator<Item = NodeId>,
        version: Version,
    ) -> BTreeMap<NodeId, ProxyStatus> {
        let ask = |node| {
            let mut client = self.on(node);
            async move { Some((node, client.proxy_status(version).await?)) }
        };
        JoinSet::from_iter(nodes.map(ask))
            .join_all()
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    pub(crate) async fn proxy_status(&mut self, version: Version) -> Option<ProxyStatus> {
        let limit = if version == Version::default() {
            NODE_ANSWER
        } else {
            PROXY_ANSWER
        };
        let request = self.request(ProxyRequest { version: version.0 });
        let reply = timeout(limit, self.node.proxy(request)).await.ok()?.ok()?;
        from_json(&reply.into_inner().status_json, "the proxy").ok()
    }

    /// Refuses a new content for an external secret if a route could not use it.
    pub async fn check_route_secret(&mut self, name: &str, content: &[u8]) -> Outcome {
        let (key, stacks) = (FileKind::Secret.key(name), self.list(None).await?);
        let services = stacks.iter().flat_map(|stack| stack.services.values());
        let content = |file: &String| (*file == key).then_some((name, content));
        let mut routes = services.flat_map(|service| service.spec.routes());
        match routes.find_map(|route| secret_problem(&route, content)) {
            Some(text) => Err(Failure::new(text).hint("nothing was changed")),
            None => Ok(()),
        }
    }

    /// Changes the settings or the certificates of routes.
    pub async fn change_routing(&mut self, action: Action) -> Outcome {
        let action = ResourceAction::Routes(Box::new(action));
        self.set_resource(&action, "cannot change the settings of routes")
            .await
            .map(drop)
    }
}

/// Returns why a route cannot use one of its secrets. `content` gives the names and the bytes of those that are known.
pub(crate) fn secret_problem<'a>(
    route: &compose_spec::Route,
    content: impl Fn(&String) -> Option<(&'a str, &'a [u8])>,
) -> Option<String> {
    let users = route
        .users
        .as_ref()
        .and_then(&content)
        .and_then(|(name, text)| {
            let problem = cluster::routes::parse_users(&String::from_utf8_lossy(text)).err()?;
            Some(format!(
                "secret `{name}` {problem}; `htpasswd -nB USER` prints such a line"
            ))
        });
    let certificate = route
        .certificate
        .as_ref()
        .and_then(&content)
        .and_then(|(name, pem)| {
            let problem = api::x509::check_for_host(pem, &route.host).err()?;
            Some(format!(
                "secret `{name}` {problem}; it needs the chain and the key in one file"
            ))
        });
    Some(format!(
        "route `{}`: {}",
        route.id(),
        users.or(certificate)?
    ))
}

impl Routes {
    /// Returns whether every proxy serves the newest change.
    #[must_use]
    pub fn are_confirmed(&self) -> bool {
        let is_current = |status: &ProxyStatus| status.version >= self.overview.version;
        (self.overview.proxies.keys()).all(|node| self.statuses.get(node).is_some_and(is_current))
    }

    /// Returns the routes that files declare, by their host and path.
    pub fn declared(&self) -> impl Iterator<Item = (&String, &RouteView)> {
        self.overview
            .routes
            .iter()
            .filter(|(_, route)| !route.is_alias)
    }

    /// Returns the requests for a route on all nodes.
    #[must_use]
    pub fn traffic(&self, id: &str) -> Traffic {
        let of_nodes = self
            .statuses
            .values()
            .filter_map(|status| status.traffic.get(id));
        of_nodes.fold(Traffic::default(), |sum, own| Traffic {
            requests: sum.requests + own.requests,
            errors: sum.errors + own.errors,
        })
    }

    /// Returns the end of the certificate that clients get for a host.
    #[must_use]
    pub fn expiry(&self, host: &str) -> Option<Timestamp> {
        let served = |name: &str| {
            let statuses = self.statuses.values();
            statuses
                .filter_map(|status| status.expiries.get(name))
                .min()
                .copied()
        };
        let issued = || {
            Some(
                self.overview
                    .certificate_of(host)?
                    .issued
                    .as_ref()?
                    .expires_at,
            )
        };
        served(host)
            .or_else(|| served(&cluster::routes::wildcard_of(host)?))
            .or_else(issued)
            .filter(|_| !self.is_plain(host))
    }

    /// Returns whether all routes of a host have `tls: false`.
    fn is_plain(&self, host: &str) -> bool {
        let mut routes = self
            .overview
            .routes
            .values()
            .filter(|route| route.host == host);
        !routes.any(RouteView::can_use_tls)
    }

    /// Returns the state of a host's certificate in a few words: `61d left`. It is empty for plain HTTP.
    #[must_use]
    pub fn certificate_text(&self, host: &str, now: Timestamp) -> String {
        match (self.expiry(host), self.overview.certificate_of(host)) {
            _ if self.is_plain(host) => String::new(),
            (Some(end), _) if end <= now => "expired".to_owned(),
            (Some(end), _) => format!("{} left", age(end.ms_since(now) / 1_000)),
            (None, Some(own)) if own.error.is_empty() => "ordering".to_owned(),
            (None, _) if cluster::routes::is_local(host) => String::new(),
            (None, _) => "missing".to_owned(),
        }
    }

    /// Returns where a route leads: `web:8000 3/3`.
    #[must_use]
    pub fn targets_text(route: &RouteView) -> String {
        let text = |own: &cluster::routes::TargetView| {
            let share = (route.targets.len() > 1).then(|| format!(" ({}%)", own.target.share));
            let (name, port) = (&own.target.service.service, own.target.port);
            format!(
                "{name}:{port} {}/{}{}",
                own.ready,
                own.wanted,
                share.unwrap_or_default()
            )
        };
        let redirect = route.redirect.iter().map(|to| format!("redirect to {to}"));
        let mode = route.is_in_maintenance.then(|| "in maintenance".to_owned());
        Vec::from_iter(redirect.chain(route.targets.iter().map(text)).chain(mode)).join(", ")
    }

    /// Returns the problems of a route that `orc ps` does not show.
    #[must_use]
    pub fn problems_of(&self, id: &str, route: &RouteView, now: Timestamp) -> Vec<String> {
        cluster::problems::route_faults(id, route, &self.overview, &self.statuses, now)
    }

    /// Returns all that keeps a route from answering, for listings of routes.
    #[must_use]
    pub fn faults_of(&self, id: &str, route: &RouteView, now: Timestamp) -> Vec<String> {
        let mut faults = self.problems_of(id, route, now);
        for view in &route.targets {
            if view.ready == 0 && view.target.share > 0 {
                faults.push(format!(
                    "`{}` has no ready replica",
                    view.target.service.service
                ));
            }
        }
        faults
    }

    /// Returns the problems of the routes of some services, each with its URL, and then those of the proxy.
    #[must_use]
    pub fn problems_for(&self, services: &[ServiceKey], now: Timestamp) -> Vec<String> {
        let own = self
            .declared()
            .filter(|(_, route)| services.iter().any(|key| route.concerns(key)));
        let own = Vec::from_iter(own);
        let with_url = |&(id, route): &(&String, &RouteView)| {
            let url = route.url.clone();
            self.problems_of(id, route, now)
                .into_iter()
                .map(move |text| format!("{url}: {text}"))
        };
        let common = self.problems.iter().filter(|_| !own.is_empty()).cloned();
        own.iter().flat_map(with_url).chain(common).collect()
    }
}
