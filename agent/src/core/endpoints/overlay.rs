//! Decides how this node reaches the tasks on the other nodes of its cluster.

use std::collections::{BTreeMap, BTreeSet};

use ::core::net::{IpAddr, Ipv4Addr, SocketAddr};
use cluster::view::NodeAddresses;
use cluster::{NetworkName, TaskId};
use overlay_net::wireguard::PublicKey;
use overlay_net::{OverlaySpec, Protocol, RemoteNode, RemoteTask};

use super::{NodeView, addresses, protocol};

/// A task that uses an address, or will use it.
#[derive(Clone, Copy)]
struct Claim<'a> {
    running: bool,
    is_local: bool,
    id: TaskId,
    network: &'a NetworkName,
    /// The address of the task's node inside the overlay.
    node: Ipv4Addr,
    is_encrypted: bool,
}

impl Claim<'_> {
    /// While a slot moves, its old and its new task have the same address. The running task gets the packets. If
    /// neither runs, this node's own task gets them, because it would notice the change last.
    fn rank(&self) -> (bool, bool, TaskId) {
        (self.running, self.is_local, self.id)
    }
}

impl NodeView<'_> {
    /// Returns the connection to the other nodes, or `None` if there are none.
    pub(super) fn overlay(&self) -> Option<OverlaySpec> {
        let nodes = &self.assigned.nodes;
        let own = nodes.get(&self.node)?;
        let others = nodes.iter().filter(|(id, _)| **id != self.node);
        let others: BTreeMap<_, _> = others
            .map(|(_, node)| (node.overlay, remote_node(node)))
            .collect();
        if others.is_empty() {
            return None;
        }
        let claims = self.claims();
        let encrypted = claims
            .iter()
            .filter(|(_, claim)| claim.is_encrypted)
            .map(|(address, _)| *address)
            .collect();
        let remote = claims.into_iter().filter(|(_, claim)| !claim.is_local);
        Some(OverlaySpec {
            address: own.overlay,
            underlay: own.data.ip(),
            port: own.data.port(),
            nodes: others,
            targets: self.published_targets(),
            encrypted,
            encrypts_all: own.link.as_ref().is_some_and(|link| link.encrypts_all),
            tasks: remote
                .map(|(address, claim)| (address, self.remote_task(&claim)))
                .collect(),
        })
    }

    /// Returns the published ports of this node's tasks, ready or not. So a replica still gets connections while it drains.
    fn published_targets(&self) -> BTreeSet<(Protocol, SocketAddr)> {
        let mut targets = BTreeSet::new();
        let services = self.assigned.services.values();
        for service in services.filter(|service| !service.ports.is_empty()) {
            let own = service.tasks.values().filter(|task| task.node == self.node);
            for address in own.flat_map(|task| self.public_addresses(task)) {
                targets.extend(service.ports.iter().filter_map(|port| {
                    Some((protocol(&port.protocol)?, (address, port.target).into()))
                }));
            }
        }
        targets
    }

    fn remote_task(&self, claim: &Claim<'_>) -> RemoteTask {
        let is_here = self.networks.contains(claim.network);
        RemoteTask {
            node: claim.node,
            network: is_here.then(|| crate::core::translate::network_id(claim.network)),
        }
    }

    /// Returns the task behind each address. Tasks on unknown nodes cannot be reached.
    fn claims(&self) -> BTreeMap<IpAddr, Claim<'_>> {
        let mut claims = BTreeMap::new();
        let services = self.assigned.services.values();
        for (id, endpoint) in services.flat_map(|service| &service.tasks) {
            let Some(node) = self.assigned.nodes.get(&endpoint.node) else {
                continue;
            };
            // The LAN itself carries the packets of `macvlan` and `ipvlan` networks.
            let networks = endpoint.addresses.keys();
            for network in networks.filter(|name| !endpoint.lans.contains(name)) {
                let claim = Claim {
                    running: self.status_of(*id, endpoint).running,
                    is_local: endpoint.node == self.node,
                    id: *id,
                    network,
                    node: node.overlay,
                    is_encrypted: endpoint.encrypted.contains(network),
                };
                for address in addresses(endpoint, network) {
                    let best = claims.entry(address).or_insert(claim);
                    if claim.rank() > best.rank() {
                        *best = claim;
                    }
                }
            }
        }
        claims
    }
}

fn remote_node(node: &NodeAddresses) -> RemoteNode {
    let link = node.link.clone().unwrap_or_default();
    RemoteNode {
        underlay: node.data.ip(),
        key: link.key.as_deref().and_then(PublicKey::parse),
        addresses: link.addresses,
    }
}
