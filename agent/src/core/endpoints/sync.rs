//! Keeps names and published ports up to date.
//!
//! Each update is numbered. DNS changes at once; the load balancer changes by an action, one at a time, and whatever
//! happens meanwhile goes into the next update. Tasks wait for the number of the update that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::view::{PortChoice, PublishedPort, port_choice};
use cluster::{NetworkName, Problem, ServiceKey, Task, Timestamp};
use overlay_net::{BalancerSpec, Conflict, Names, Protocol, ZoneChanges};

use super::NodeView;
use super::routes::RoutePlan;
use crate::core::action::{Failure, Outcome};
use crate::limits::RETRY;

/// The last updates of names and ports.
#[derive(Clone, Debug, Default)]
pub(crate) struct EndpointSync {
    /// The number of the last update.
    last: u64,
    /// The number of the last update that was applied.
    applied: u64,
    /// Whether an action is applying the last update.
    is_applying: bool,
    balancer: Option<BalancerSpec>,
    names: BTreeMap<ServiceKey, BTreeMap<NetworkName, Names>>,
    routes: Arc<RoutePlan>,
    /// Whether the proxy has not got `routes` yet.
    has_new_routes: bool,
    is_stale: bool,
    stale_names: BTreeSet<ServiceKey>,
    conflicts: Vec<Conflict>,
    failures: u32,
    retry_at: Option<Timestamp>,
}

/// A host port of a service that is in use by something else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortProblem {
    pub(crate) problem: Problem,
    host_port: u16,
    /// Whether only the version that is being prepared needs the port.
    reserved: bool,
}

impl PortProblem {
    /// Returns whether a task of the service needs the port. A port of the former version does not hold up the next one,
    /// which may be the remedy.
    pub(crate) fn affects(&self, task: &Task) -> bool {
        let is_same = |choice| match choice {
            PortChoice::Fixed(port) => port == self.host_port,
            PortChoice::Range(from, to) => (from..=to).contains(&self.host_port),
            PortChoice::Any => true,
        };
        let mut ports = task.spec.compose.ports.iter().map(port_choice);
        self.reserved == task.is_successor() && ports.any(is_same)
    }
}

/// The changes of one update.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) zones: BTreeMap<NetworkName, ZoneChanges>,
    /// The new load balancer, if it differs.
    pub(crate) balancer: Option<BalancerSpec>,
}

impl EndpointSync {
    /// Requests an update of the load balancer, and of the names of these services.
    pub(crate) fn request_update<'a>(
        &mut self,
        services: impl IntoIterator<Item = &'a ServiceKey>,
    ) {
        self.is_stale = true;
        self.stale_names.extend(services.into_iter().cloned());
    }

    /// Requests an update of all names and ports.
    pub(crate) fn request_full_update(&mut self) {
        self.is_stale = true;
        self.stale_names.extend(self.names.keys().cloned());
    }

    /// Returns the number of the last applied update.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the number of the next update, which includes everything that happens now.
    pub(crate) fn next(&self) -> u64 {
        self.last + 1
    }

    /// Returns whether there was exactly one update so far.
    pub(crate) fn is_first(&self) -> bool {
        self.last == 1
    }

    /// Returns whether an update is needed, and none is in progress.
    pub(crate) fn is_due(&self) -> bool {
        self.is_stale && !self.is_applying
    }

    pub(crate) fn retry_at(&self) -> Option<Timestamp> {
        self.retry_at
    }

    /// Requests another attempt to change the load balancer.
    pub(crate) fn retry(&mut self) {
        (self.balancer, self.is_stale, self.retry_at) = (None, true, None);
    }

    /// Computes the next update. The caller applies the changes, and calls [`EndpointSync::finished`] after
    /// it has changed the load balancer.
    pub(crate) fn update(&mut self, view: &NodeView<'_>) -> Changes {
        self.last += 1;
        self.is_stale = false;
        let mut changes = Changes::default();
        for key in std::mem::take(&mut self.stale_names) {
            let (old, new) = (
                self.names.remove(&key).unwrap_or_default(),
                view.names(&key),
            );
            for network in old.keys().chain(new.keys()) {
                if old.get(network) != new.get(network) {
                    let zone = changes.zones.entry(network.clone()).or_default();
                    zone.insert(key.to_string(), new.get(network).cloned());
                }
            }
            if view.assigned.services.contains_key(&key) {
                self.names.insert(key, new);
            }
        }
        let routes = view.route_plan();
        if *self.routes != routes {
            (self.routes, self.has_new_routes) = (Arc::new(routes), true);
        }
        let balancer = view.balancer();
        if self.balancer.as_ref() == Some(&balancer) {
            self.applied = self.last;
        } else {
            self.balancer = Some(balancer.clone());
            self.is_applying = true;
            changes.balancer = Some(balancer);
        }
        changes
    }

    /// Returns a changed plan for the proxy, as soon as the firewall lets it reach the services.
    pub(crate) fn take_routes(&mut self) -> Option<Arc<RoutePlan>> {
        (!self.is_applying && std::mem::take(&mut self.has_new_routes)).then(|| self.routes.clone())
    }

    /// Handles the end of the action. An update counts as applied even if it failed, because containers that must
    /// stop cannot wait for it. The load balancer is changed again later.
    pub(crate) fn finished(&mut self, result: Result<Outcome, Failure>, now: Timestamp) {
        self.is_applying = false;
        self.applied = self.last;
        self.conflicts = match result {
            Ok(Outcome::Balanced(conflicts)) => conflicts,
            Err(failure) => {
                self.conflicts = self.rejected_ports(&failure);
                self.retry_later(now);
                return;
            }
            Ok(_) => {
                self.retry_later(now);
                return;
            }
        };
        if self.conflicts.is_empty() {
            (self.failures, self.retry_at) = (0, None);
        } else {
            self.retry_later(now);
        }
    }

    /// Reports a failed update on each published port, because the kernel does not say which one it rejected.
    fn rejected_ports(&self, failure: &Failure) -> Vec<Conflict> {
        let ports = self.balancer.iter().flat_map(|spec| &spec.published);
        ports
            .map(|port| Conflict {
                protocol: port.protocol,
                host_ip: port.host_ip,
                host_port: port.host_port,
                owner: None,
                reason: format!("{}; `orc doctor` checks the kernel", failure.message),
            })
            .collect()
    }

    fn retry_later(&mut self, now: Timestamp) {
        self.retry_at = Some(now.plus_ms(RETRY.delay_ms(self.failures)));
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns the published ports that this node of a cluster cannot serve, with the reasons.
    pub(crate) fn node_problems(&self) -> Vec<String> {
        // An address without an owner does not exist on this node. Another node may have it.
        let is_missing =
            |conflict: &&Conflict| conflict.host_ip.is_some() && conflict.owner.is_none();
        let overlay = self
            .balancer
            .as_ref()
            .and_then(|balancer| balancer.overlay.as_ref());
        let encrypted = overlay.map(|overlay| (Protocol::Udp, overlay.encrypted_port()));
        let text = |conflict: &Conflict| match Some((conflict.protocol, conflict.host_port))
            == encrypted
        {
            true => format!(
                "has stopped its encrypted traffic on UDP port {}: {}",
                conflict.host_port, conflict.reason
            ),
            false => message(conflict),
        };
        let conflicts = self.conflicts.iter();
        conflicts
            .filter(|conflict| !is_missing(conflict))
            .map(text)
            .collect()
    }

    /// Returns the port conflicts by service. On a cluster, they do not affect services, because the other nodes serve the
    /// ports.
    pub(crate) fn problems(&self, view: &NodeView<'_>) -> BTreeMap<ServiceKey, PortProblem> {
        let mut problems = BTreeMap::new();
        if view.assigned.nodes.len() > 1 {
            return problems;
        }
        for conflict in &self.conflicts {
            let protocol = conflict.protocol.to_string();
            let in_conflict = |port: &PublishedPort| {
                (port.host_port, port.host_ip) == (conflict.host_port, conflict.host_ip)
                    && port.protocol == protocol
            };
            let services = &view.assigned.services;
            let publisher = services
                .iter()
                .find(|(_, service)| service.ports.iter().any(in_conflict));
            let next_publisher = || {
                services
                    .iter()
                    .find(|(_, service)| service.reserved_ports.iter().any(in_conflict))
            };
            let reserved = publisher.is_none();
            if let Some((service, _)) = publisher.or_else(next_publisher) {
                let problem = Problem {
                    message: message(conflict),
                    retry_at: self.retry_at,
                };
                problems.entry(service.clone()).or_insert(PortProblem {
                    problem,
                    host_port: conflict.host_port,
                    reserved,
                });
            }
        }
        problems
    }
}

fn message(conflict: &Conflict) -> String {
    let port = format!("{}/{}", conflict.host_port, conflict.protocol);
    let reason = match &conflict.owner {
        Some(owner) => format!("it is used by {owner}"),
        None => conflict.reason.clone(),
    };
    cluster::problems::port_conflict_text(conflict.host_ip, &port, &reason)
}
