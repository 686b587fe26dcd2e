//! Nodes, which run tasks, and the networks that tasks share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::{
    HostNeed, Lease, Member, NetworkName, NetworkSpec, NodeId, Role, StackName, Timestamp, Version,
    VolumeName,
};

/// A machine that runs tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The agent's report about the machine.
    pub description: NodeDescription,
    /// Whether the node can run tasks.
    pub state: NodeState,
    /// The lease of its exclusive tasks.
    #[serde(default)]
    pub lease: Lease,
    /// The cluster's decisions about the node; the default on a single machine.
    #[serde(default)]
    pub member: Member,
    /// The last change to the node.
    pub version: Version,
}

/// The description of a machine, reported by its agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The host name.
    pub name: String,
    /// Billionths of a processor core.
    pub cpu_nanos: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// `linux`.
    pub os: String,
    /// The processor architecture as in image indexes: `amd64`, `arm64`.
    pub architecture: String,
    /// Labels for placement.
    pub labels: BTreeMap<String, String>,
    /// The machine's own addresses.
    pub addresses: Vec<IpAddr>,
    /// Subnets that the machine already routes elsewhere. New networks avoid them.
    pub routes: Vec<IpNet>,
    /// The address at which other nodes reach the engine over TCP; `None` on a single machine.
    #[serde(default)]
    pub control: Option<SocketAddr>,
    /// The address at which other nodes deliver the packets of containers over UDP; `None` on a single machine.
    #[serde(default)]
    pub data: Option<SocketAddr>,
    /// The version of orc.
    #[serde(default)]
    pub program: String,
    /// Published ports that only the other nodes of the cluster serve, with the reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub port_problems: Vec<String>,
    /// The needs of the cluster's services, and whether the machine meets each of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub provides: Vec<(HostNeed, bool)>,
    /// The node's public key for WireGuard, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wireguard_key: Option<String>,
}

/// Whether a node can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node's agent has a session.
    Ready,
    /// The node has missed heartbeats. It keeps its tasks, but gets no new ones.
    Suspect {
        /// The time of the last contact.
        since: Timestamp,
        /// Whether its port answers, so that the machine is alive.
        port_answers: bool,
    },
    /// The machine does not answer, or its engine has been silent for too long. Its tasks are replaced.
    Down {
        /// The time of the last contact.
        since: Timestamp,
    },
}

/// A network and its subnets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// The network as its stack declares it.
    pub spec: NetworkSpec,
    /// The stack that created the network and removes it.
    pub stack: StackName,
    /// The IPv4 subnet, unless IPv4 is disabled.
    pub subnet4: Option<Ipv4Net>,
    /// The IPv4 subnets that the network got when it was full. They use the same gateway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further_subnets: Vec<Ipv4Net>,
    /// The IPv4 gateway: the address of the bridge.
    pub gateway4: Option<Ipv4Addr>,
    /// The IPv6 subnet, if IPv6 is enabled.
    pub subnet6: Option<Ipv6Net>,
    /// The IPv6 gateway.
    pub gateway6: Option<Ipv6Addr>,
    /// The nodes that may have a bridge for the network: they were assigned a task in it and have not reported its
    /// removal.
    pub nodes: BTreeSet<NodeId>,
    /// Whether to remove the network once no task uses it and every agent has removed its bridge.
    pub removing: bool,
    /// When the network got its subnets.
    #[serde(default)]
    pub created_at: Timestamp,
    /// The last change to the network.
    pub version: Version,
}

/// A task's interface in a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The network's name.
    pub network: NetworkName,
    /// The IPv4 address, if the network has IPv4.
    pub v4: Option<Ipv4Addr>,
    /// The IPv6 address, if the network has IPv6.
    pub v6: Option<Ipv6Addr>,
}

/// Networks and volumes that an agent has removed, and volumes that it has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedResources {
    /// Networks that no longer exist on the node.
    pub networks: Vec<NetworkName>,
    /// Volumes whose data was deleted.
    pub volumes: Vec<VolumeName>,
    /// Volumes on the node's disk that its assignments lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<crate::FoundVolume>,
    /// The ids of assigned volumes for which the state has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_ids: Vec<(VolumeName, String)>,
    /// The tasks without a health check that have opened one of their published or routed ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listening: Vec<crate::TaskId>,
    /// The directories that started tasks have found at host paths; see [`crate::DataCheck::shared`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<(crate::TaskId, String, crate::Directory)>,
}

impl NodeState {
    /// Returns whether the node is down.
    #[must_use]
    pub fn is_down(self) -> bool {
        matches!(self, Self::Down { .. })
    }
}

impl Node {
    /// Returns the node's name: the one that it joined with, or else its host name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self.member.name.as_str() {
            "" => &self.description.name,
            name => name,
        }
    }

    /// Returns the value of a label, unless only a worker itself says that it has the label.
    #[must_use]
    pub fn label(&self, name: &str) -> Option<&str> {
        let own = self.description.labels.get(name);
        let own = own.filter(|_| self.member.role == Role::Manager);
        self.member.labels.get(name).or(own).map(String::as_str)
    }

    /// Returns the value of a label, whoever has set it. It can keep services away, but must attract none.
    #[must_use]
    pub fn claimed_label(&self, name: &str) -> Option<&str> {
        let own = self.description.labels.get(name);
        self.label(name).or(own.map(String::as_str))
    }

    /// Returns the labels that wait for a manager's word.
    #[must_use]
    pub fn unconfirmed_labels(&self) -> BTreeMap<&String, &String> {
        let all = self.description.labels.iter();
        all.filter(|(name, _)| self.label(name).is_none()).collect()
    }
}

impl Network {
    /// Returns the subnets as text for users.
    #[must_use]
    pub fn subnets_text(&self) -> String {
        self.subnets()
            .map(|subnet| subnet.to_string())
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Returns the subnets: IPv4, IPv6, and then the further ones.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> + use<> {
        [self.subnet4.map(IpNet::V4), self.subnet6.map(IpNet::V6)]
            .into_iter()
            .flatten()
            .chain(self.further_subnets.clone().into_iter().map(IpNet::V4))
    }

    /// Returns the addresses of the gateway, IPv4 first.
    pub fn gateways(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [self.gateway4.map(IpAddr::V4), self.gateway6.map(IpAddr::V6)]
            .into_iter()
            .flatten()
    }

    /// Returns whether a container can have the address: it is in a subnet, and is neither the gateway's nor a
    /// network or broadcast address.
    #[must_use]
    pub fn is_usable_address(&self, address: IpAddr) -> bool {
        let is_reserved = |subnet: IpNet| {
            address == subnet.network() || address.is_ipv4() && address == subnet.broadcast()
        };
        self.subnets()
            .any(|subnet| subnet.contains(&address) && !is_reserved(subnet))
            && self.gateways().all(|gateway| gateway != address)
    }

    /// Returns the network's subnet that overlaps with `subnet`.
    #[must_use]
    pub fn overlap(&self, subnet: IpNet) -> Option<IpNet> {
        self.subnets().find(|own| overlap(*own, subnet))
    }
}

/// Returns whether two subnets have an address in common.
#[must_use]
pub fn overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

/// Returns the names of nodes for a message: `n2, n3`. A long list ends with the number of the others.
pub fn names<'a>(nodes: impl Iterator<Item = &'a Node>) -> String {
    const SHOWN: usize = 20;
    let mut names: Vec<&str> = nodes.map(Node::name).collect();
    names.sort_unstable();
    match names.split_at_checked(SHOWN) {
        Some((shown, others @ [_, ..])) => {
            format!("{} and {} more", shown.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
