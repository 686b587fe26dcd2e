//! Decides which containers the proxy of this node sends requests to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::core::net::{IpAddr, SocketAddr};
use ::core::time::Duration;
use cluster::ServiceKey;
use cluster::load::TOP_WEIGHT;
use cluster::routes::Orders;
use cluster::view::{Assignments, ServiceEndpoints, TaskEndpoint};
use ipnet::IpNet;
use overlay_net::BalancerSpec;
use proxy::table::Replica;

use super::NodeView;
use crate::limits::{ROUTED_DRAIN_MS, STOP_GRACE_MS};

/// The orders for the proxy, and the addresses of their services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutePlan {
    /// See [`Assignments::routes`].
    pub orders: Arc<Orders>,
    /// The addresses under which programs on this host appear to the proxy.
    pub local_clients: Vec<IpNet>,
    /// The ready replicas of each service, with their weights.
    pub backends: BTreeMap<ServiceKey, Vec<(IpAddr, u8)>>,
    /// The container at each of these addresses.
    pub replicas: BTreeMap<IpAddr, Replica>,
}

/// Returns the addresses of the proxy's containers on all nodes, or on one.
pub(crate) fn proxy_addresses(
    assigned: &Assignments,
    node: Option<cluster::NodeId>,
) -> BTreeSet<IpAddr> {
    let tasks = (assigned.services.get(&ServiceKey::proxy()).into_iter())
        .flat_map(|own| own.tasks.values());
    let tasks = tasks.filter(|task| node.is_none_or(|node| task.node == node));
    tasks
        .flat_map(|task| task.addresses.values())
        .flat_map(cluster::Addresses::each)
        .collect()
}

impl NodeView<'_> {
    /// Opens the routed ports of all tasks, ready or not. So a way exists before a replica is used, and while it drains.
    pub(super) fn open_routed_ports(&self, balancer: &mut BalancerSpec) {
        balancer.proxies = proxy_addresses(self.assigned, Some(self.node));
        for (_, service) in self.routed_services() {
            for address in service
                .tasks
                .values()
                .filter_map(|task| self.routed_address(task))
            {
                (balancer.routed).extend(
                    service
                        .routed
                        .iter()
                        .map(|port| SocketAddr::new(address, *port)),
                );
            }
        }
    }

    pub(super) fn route_plan(&self) -> RoutePlan {
        let orders = self.assigned.routes.clone();
        let services = || self.routed_services().filter(|_| !orders.routes.is_empty());
        let own = self
            .assigned
            .networks
            .values()
            .filter(|network| network.stack.is_proxy());
        let gateways = own.flat_map(|network| {
            [
                network.gateway4.map(IpAddr::V4),
                network.gateway6.map(IpAddr::V6),
            ]
        });
        RoutePlan {
            replicas: services()
                .flat_map(|(_, service)| self.replicas(service))
                .collect(),
            backends: services()
                .map(|(key, service)| (key.clone(), self.backends(service)))
                .collect(),
            local_clients: gateways.flatten().map(IpNet::from).collect(),
            orders,
        }
    }

    fn replicas(&self, service: &ServiceEndpoints) -> impl Iterator<Item = (IpAddr, Replica)> {
        let grace_ms = service.routed_grace_ms.unwrap_or(STOP_GRACE_MS);
        let stop_ms = ROUTED_DRAIN_MS.saturating_add(grace_ms);
        service.tasks.values().filter_map(move |task| {
            let replica = Replica {
                name: task.container_name.clone(),
                stop_time: Some(Duration::from_millis(stop_ms)),
            };
            Some((self.routed_address(task)?, replica))
        })
    }

    fn routed_services(&self) -> impl Iterator<Item = (&ServiceKey, &ServiceEndpoints)> {
        self.assigned
            .services
            .iter()
            .filter(|(_, service)| !service.routed.is_empty())
    }

    fn routed_address(&self, task: &TaskEndpoint) -> Option<IpAddr> {
        self.public_addresses(task).first().copied()
    }

    /// Unlike a published port, a route never leads to a replica that is starting: its requests can wait. Without a ready
    /// replica, they try those whose node is merely silent.
    fn backends(&self, service: &ServiceEndpoints) -> Vec<(IpAddr, u8)> {
        let tasks = || service.tasks.iter();
        let mut chosen =
            Vec::from_iter(tasks().filter(|(id, task)| self.status_of(**id, task).ready));
        if chosen.is_empty() {
            chosen.extend(
                tasks()
                    .filter(|(_, task)| task.node != self.node && (task.ready || task.is_doubted)),
            );
        }
        let known = Vec::from_iter(
            chosen
                .iter()
                .filter_map(|(id, _)| Some(usize::from(*self.weights.get(id)?))),
        );
        let mean = known.iter().sum::<usize>().checked_div(known.len());
        let mean = mean
            .and_then(|mean| u8::try_from(mean).ok())
            .unwrap_or(TOP_WEIGHT);
        let backend = |(id, task)| {
            Some((
                self.routed_address(task)?,
                *self.weights.get(id).unwrap_or(&mean),
            ))
        };
        chosen.into_iter().filter_map(backend).collect()
    }
}
