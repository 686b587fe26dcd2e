//! Sends requests to the route of the application, and reports their results as the proxies do.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster::NodeId;
use cluster::routes::{Errors, ProxyStatus, Responses};

use super::apps::{Kind, PORT};
use super::key;
use crate::machine::Container;
use crate::sabotage::Sabotage;
use crate::world::{World, host_of, node_of};

/// What the proxies have seen.
#[derive(Default)]
pub(crate) struct Visits {
    /// The results of each host's proxy, with the backend of its last request.
    proxies: BTreeMap<usize, (Responses, IpAddr)>,
    /// Whether the last request has failed.
    pub(super) has_failed: bool,
}

impl Visits {
    /// Lets a proxy start anew.
    pub(super) fn forget(&mut self, host: usize) {
        self.proxies.remove(&host);
    }
}

impl World {
    /// Sends a request to any node, now and in the future.
    pub(super) fn visit(&mut self) {
        self.within(1_000, Self::visit);
        let host = self.rng.index(self.agents.len());
        let plan = self.agents[host].routes.clone();
        let Some(route) = plan.orders.routes.values().find(|route| !route.is_alias) else {
            return;
        };
        let backends = plan
            .backends
            .get(&route.owner)
            .map_or(&[][..], Vec::as_slice);
        self.checks.visits.has_failed = true;
        let Some(&(address, _)) = backends.get(self.rng.index(backends.len().max(1))) else {
            return;
        };
        let answers = |container: &Container| {
            container.serves(self.now)
                && container
                    .app()
                    .is_some_and(|app| app.kind != Kind::Erroring)
        };
        let works =
            route.targets[0].port == PORT && self.container_at(host, address).is_some_and(answers);

        let (now, visits) = (self.now, &mut self.checks.visits);
        visits.has_failed = !works;
        let (responses, backend) = visits
            .proxies
            .entry(host)
            .or_insert((Responses::default(), address));
        responses
            .errors
            .take_if(|_| !plan.replicas.contains_key(backend));
        *backend = address;
        responses.errors = (!works).then(|| Errors {
            count: responses.errors.map_or(0, |errors| errors.count) + 1,
            first_at: responses.errors.map_or(now, |errors| errors.first_at),
            last_at: now,
        });
        responses.worked_at = works.then_some(now).or(responses.worked_at);
    }

    /// Returns the container that a host reaches at an address.
    fn container_at(&self, from: usize, address: IpAddr) -> Option<&Container> {
        let hosts = (0..self.agents.len()).filter(|host| self.are_connected(from, *host));
        hosts
            .map(|host| &self.agents[host].machine)
            .find_map(|machine| {
                let mut namespaces = machine.namespaces.iter();
                let (task, _) = namespaces.find(|(_, addresses)| addresses.contains(&address))?;
                machine.containers.get(task)
            })
    }

    /// Returns the reports of the engines that run.
    pub(crate) fn proxy_reports(&self) -> BTreeMap<NodeId, ProxyStatus> {
        let report = |(host, (responses, backend)): (&usize, &(Responses, IpAddr))| {
            let plan = &self.agents[*host].routes;
            let (id, route) = plan
                .orders
                .routes
                .iter()
                .find(|(_, route)| !route.is_alias)?;
            let mut responses = *responses;
            responses
                .errors
                .take_if(|_| !plan.replicas.contains_key(backend));
            let mut status = ProxyStatus {
                responses: [(id.clone(), responses)].into(),
                ..ProxyStatus::default()
            };
            self.check_port(*host, route.targets[0].port, &mut status);
            Some((node_of(*host), status))
        };
        self.checks
            .visits
            .proxies
            .iter()
            .filter_map(report)
            .collect()
    }

    /// Reports whether the routed port is open, if a host has a ready replica.
    fn check_port(&self, host: usize, port: u16, status: &mut ProxyStatus) {
        let app = key("app");
        let has_replica = self.leader_state().is_ok_and(|state| {
            let mut tasks = state.tasks_of(&app);
            tasks.any(|task| task.is_ready() && host_of(task.node.0) == host)
        });
        let endpoint = format!("{app}:{port}");
        if has_replica && port == PORT {
            status.open_ports.insert(endpoint);
        } else if has_replica {
            let reason = format!("`app` listens on {PORT}");
            status.closed_ports.insert(endpoint, reason);
        }
    }

    /// Lets the leader judge revisions by the reports, now and in the future.
    pub(super) fn judge_routes(&mut self) {
        self.later(2_000, Self::judge_routes);
        let Some((host, core)) = self
            .leader()
            .filter(|_| !self.has(Sabotage::UnjudgedRoutes))
        else {
            return;
        };
        for change in core
            .state()
            .judge_routes(&self.proxy_reports(), self.clock(host))
        {
            self.submit(&change);
        }
    }
}
