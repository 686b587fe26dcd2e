//! Decides which containers names and published ports lead to. The manager's view of services is
//! corrected by what this agent knows about its own tasks at this moment.
//!
//! As in Compose, names, published ports and virtual addresses lead to the ready tasks of a
//! service, or to all running ones if none is ready. `tasks.NAME` always means all running tasks. On a cluster, virtual
//! addresses prefer the ready tasks on this node; names and published ports lead to those of all nodes. So do the virtual
//! addresses of a service with weights. The ports of the proxy prefer the one on this node.

mod dns_view;
mod names;
mod overlay;
pub(super) mod routes;
pub(super) mod sync;
mod weights;

use std::collections::{BTreeMap, BTreeSet};

use ::core::net::IpAddr;
use cluster::view::{Assignments, PublishedPort, ServiceEndpoints, TaskEndpoint};
use cluster::{Network, NetworkName, NodeId, ServiceKey, TaskId};
use overlay_net::limits::MAX_BACKENDS;
use overlay_net::{BalancerSpec, PortForward, Vip};

use super::translate::protocol;
pub(super) use dns_view::dns_view;

/// Whether a task on this node can get connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalStatus {
    /// Whether its container runs and is not being stopped.
    pub running: bool,
    /// Whether new connections may be sent to it.
    pub ready: bool,
}

/// The services as this node sees them.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeView<'a> {
    /// The manager's view.
    pub assigned: &'a Assignments,
    /// This node. The agent's own status replaces the manager's view of its tasks.
    pub node: NodeId,
    /// The status of this node's tasks. Those that are missing do not run.
    pub local: &'a BTreeMap<TaskId, LocalStatus>,
    /// Nodes that do not answer while no manager can say so.
    pub unreachable: &'a BTreeSet<NodeId>,
    /// See [`cluster::load::Steering::weights`].
    pub weights: &'a cluster::load::Weights,
    /// The networks that exist on this node.
    pub networks: &'a BTreeSet<NetworkName>,
}

impl NodeView<'_> {
    fn status_of(&self, id: TaskId, endpoint: &TaskEndpoint) -> LocalStatus {
        if endpoint.is_withheld {
            return LocalStatus::default();
        }
        if endpoint.node == self.node {
            return self.local.get(&id).copied().unwrap_or_default();
        }
        LocalStatus {
            running: endpoint.running,
            ready: endpoint.ready && !self.unreachable.contains(&endpoint.node),
        }
    }

    /// Returns the tasks that get new connections.
    fn targets<'s>(&self, service: &'s ServiceEndpoints) -> Vec<(TaskId, &'s TaskEndpoint)> {
        self.ready_or_running(service.tasks.iter())
    }

    /// Returns the ready tasks among these, or all running ones if none is ready.
    fn ready_or_running<'s>(
        &self,
        tasks: impl Iterator<Item = (&'s TaskId, &'s TaskEndpoint)> + Clone,
    ) -> Vec<(TaskId, &'s TaskEndpoint)> {
        let chosen = |accepts: fn(LocalStatus) -> bool| -> Vec<_> {
            let tasks = tasks.clone().map(|(id, endpoint)| (*id, endpoint));
            tasks
                .filter(|(id, endpoint)| accepts(self.status_of(*id, endpoint)))
                .collect()
        };
        let ready = chosen(|task| task.ready);
        if !ready.is_empty() {
            return ready;
        }
        let mut running = chosen(|task| task.running);
        let answers =
            |(_, endpoint): &(TaskId, &TaskEndpoint)| !self.unreachable.contains(&endpoint.node);
        if running.iter().any(answers) {
            running.retain(answers);
        }
        running
    }

    /// Returns whether another task of the service is ready.
    #[must_use]
    pub(super) fn has_ready_peers(&self, service: &ServiceKey, task: TaskId) -> bool {
        let Some(service) = self.assigned.services.get(service) else {
            return false;
        };
        service
            .tasks
            .iter()
            .any(|(id, endpoint)| *id != task && self.status_of(*id, endpoint).ready)
    }

    /// Returns the load balancer's virtual addresses and published ports on this node, and its connection to other
    /// nodes.
    #[must_use]
    pub(super) fn balancer(&self) -> BalancerSpec {
        let mut balancer = BalancerSpec::default();
        for (key, service) in &self.assigned.services {
            let cached = service
                .cached_addresses
                .iter()
                .map(|(network, ip)| (network, ip));
            let vips = Vec::from_iter(service.vips.iter().chain(cached));
            if vips.is_empty() && service.ports.is_empty() {
                continue;
            }
            let targets = self.targets(service);
            let weighted = weights::repeat(&targets, self.weights);
            let nearest = weighted.clone().unwrap_or_else(|| self.nearest(&targets));
            let targets = match key.is_proxy() {
                true => nearest.clone(),
                false => weighted.unwrap_or(targets),
            };
            for (network, address) in vips {
                if !self.networks.contains(network) || self.is_lan(network) {
                    continue;
                }
                let all = nearest
                    .iter()
                    .flat_map(|(_, endpoint)| addresses(endpoint, network));
                let mut backends: Vec<IpAddr> = all
                    .filter(|backend| backend.is_ipv4() == address.is_ipv4())
                    .collect();
                backends.truncate(MAX_BACKENDS);
                balancer.vips.insert(
                    *address,
                    Vip {
                        network: crate::core::translate::network_id(network),
                        backends,
                    },
                );
            }
            let published = service
                .ports
                .iter()
                .filter_map(|port| self.published(port, service, &targets));
            balancer.published.extend(published);
        }
        remove_duplicates(&mut balancer.published);
        self.reserve(&mut balancer);
        self.open_routed_ports(&mut balancer);
        balancer.overlay = self.overlay();
        balancer
    }

    /// Returns the ready tasks on this node, or all of these tasks if there are none.
    fn nearest<'s>(
        &self,
        targets: &[(TaskId, &'s TaskEndpoint)],
    ) -> Vec<(TaskId, &'s TaskEndpoint)> {
        let is_near = |(id, endpoint): &&(TaskId, &TaskEndpoint)| {
            endpoint.node == self.node && self.status_of(*id, endpoint).ready
        };
        let near: Vec<_> = targets.iter().filter(is_near).copied().collect();
        if near.is_empty() {
            targets.to_vec()
        } else {
            near
        }
    }

    /// Reserves the ports that services will publish, unless another service still has them. They
    /// have no backends yet.
    fn reserve(&self, balancer: &mut BalancerSpec) {
        let mut taken: BTreeSet<_> = balancer
            .published
            .iter()
            .map(|port| (port.host_port, port.protocol))
            .collect();
        for port in self
            .assigned
            .services
            .values()
            .flat_map(|service| &service.reserved_ports)
        {
            let Some(protocol) = protocol(&port.protocol) else {
                continue;
            };
            if taken.insert((port.host_port, protocol)) {
                balancer.published.push(PortForward {
                    host_ip: port.host_ip,
                    host_port: port.host_port,
                    protocol,
                    target_port: port.target,
                    backends: Vec::new(),
                });
            }
        }
    }

    fn published(
        &self,
        port: &PublishedPort,
        service: &ServiceEndpoints,
        targets: &[(TaskId, &TaskEndpoint)],
    ) -> Option<PortForward> {
        let protocol = protocol(&port.protocol)?;
        // A port that belongs to one slot never leads to another one.
        let of_slot: Vec<(TaskId, &TaskEndpoint)> = match port.slot {
            None => targets.to_vec(),
            Some(slot) => self.ready_or_running(
                service
                    .tasks
                    .iter()
                    .filter(|(_, endpoint)| endpoint.slot == slot),
            ),
        };
        let mut backends: Vec<IpAddr> = of_slot
            .iter()
            .flat_map(|(_, endpoint)| self.public_addresses(endpoint))
            .collect();
        backends.truncate(MAX_BACKENDS);
        Some(PortForward {
            host_ip: port.host_ip,
            host_port: port.host_port,
            protocol,
            target_port: port.target,
            backends,
        })
    }

    /// Returns a task's addresses in its first bridge network that is not `internal`. Encrypted ones come first.
    fn public_addresses(&self, endpoint: &TaskEndpoint) -> Vec<IpAddr> {
        let is_external = |network: &&NetworkName| {
            !self.network(network).is_some_and(is_internal) && !endpoint.lans.contains(network)
        };
        let encrypted = endpoint
            .encrypted
            .iter()
            .filter(|network| endpoint.addresses.contains_key(*network));
        let network = encrypted.chain(endpoint.addresses.keys()).find(is_external);
        network
            .map(|network| addresses(endpoint, network))
            .unwrap_or_default()
    }

    /// Returns whether a network has no load balancer, because its packets do not pass through the host.
    fn is_lan(&self, name: &NetworkName) -> bool {
        self.network(name)
            .is_some_and(|network| network.spec.is_lan())
    }

    fn network(&self, name: &NetworkName) -> Option<&Network> {
        self.assigned.networks.get(name)
    }
}

/// Removes duplicate ports. While a host port moves from one service to another, both publish it,
/// and it leads to the one that runs.
fn remove_duplicates(published: &mut Vec<PortForward>) {
    let key = |port: &PortForward| (port.host_ip, port.host_port, port.protocol);
    let with_backends: BTreeSet<_> = published
        .iter()
        .filter(|port| !port.backends.is_empty())
        .map(key)
        .collect();
    let mut seen = BTreeSet::new();
    published.retain(|port| {
        (!port.backends.is_empty() || !with_backends.contains(&key(port))) && seen.insert(key(port))
    });
}

fn is_internal(network: &Network) -> bool {
    network.spec.compose.internal
}

fn addresses(endpoint: &TaskEndpoint, network: &NetworkName) -> Vec<IpAddr> {
    endpoint
        .addresses
        .get(network)
        .into_iter()
        .flat_map(cluster::Addresses::each)
        .collect()
}
