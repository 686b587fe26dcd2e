//! Computes the routes to other nodes. Pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::probe::forwarded_address;
use crate::limits::ANSWERED_NODES;
use crate::link::policy::Policy;
use crate::link::tunnel::{Destination, Tunnel};
use crate::nft::names::ENCRYPTED_BIT;
use crate::spec::{BalancerSpec, OverlaySpec};
use crate::wireguard::{self, inner_address};

/// Bytes that the outer headers add to a packet: IP, UDP (8) and VXLAN (8).
pub(super) const OVERHEAD: (u32, u32) = (36, 56);
/// The first 96 bits of a node's IPv6 address in the overlay. The others are its IPv4 address. The range is for private
/// networks (RFC 4193), and contains the letters "orc".
const PREFIX6: [u16; 6] = [0xfd6f, 0x7263, 0, 0, 0, 0];

/// The VXLAN device of this engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Device {
    pub(crate) port: u16,
    /// The address of this node inside the overlay.
    pub(crate) address: Ipv4Addr,
    pub(crate) underlay: IpAddr,
    /// Whether the device also has an IPv6 address, because tasks have one.
    pub(crate) v6: bool,
    pub(crate) encrypts_all: bool,
}

impl Device {
    /// Returns the alias. The device is created again if it changes.
    pub(crate) fn alias(&self) -> String {
        format!("orc overlay {} {}", self.port, self.address)
    }

    /// Returns the addresses of this node inside the overlay.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let v6 = self.v6.then(|| node_v6(self.address).into());
        [IpAddr::V4(self.address)].into_iter().chain(v6)
    }

    /// Returns the address for connections of this host to `destination`.
    pub(crate) fn source(&self, destination: IpAddr) -> IpAddr {
        if destination.is_ipv4() {
            self.address.into()
        } else {
            node_v6(self.address).into()
        }
    }

    /// Returns the largest packet for the device, if the link below has this limit.
    pub(crate) fn mtu(&self, link: u32) -> u32 {
        if self.encrypts_all {
            return encrypted_mtu(wireguard::mtu(link));
        }
        let (v4, v6) = OVERHEAD;
        link.saturating_sub(if self.underlay.is_ipv4() { v4 } else { v6 })
    }
}

/// Returns the largest packet of a container that fits through a WireGuard device with this limit. IPv6 needs 1,280 bytes.
pub(crate) fn encrypted_mtu(wireguard: u32) -> u32 {
    wireguard.saturating_sub(OVERHEAD.0).max(1_280)
}

/// The devices and their routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tunnels {
    pub(crate) device: Device,
    /// A route to each node, to each task on another node, and for the answers through each node.
    pub(crate) routes: BTreeMap<Destination, Tunnel>,
    pub(crate) policies: BTreeSet<Policy>,
    /// `None` while nothing is encrypted.
    pub(crate) wireguard: Option<wireguard::Config>,
}

impl Tunnels {
    /// Returns the devices and routes for a specification, if it has other nodes. `marks` are those of the engine. IPv6 tasks are left
    /// out if this host does not support IPv6.
    pub(crate) fn new(
        wanted: &BalancerSpec,
        marks: u32,
        has_ipv6: impl FnOnce() -> bool,
    ) -> Option<Tunnels> {
        let spec = wanted.overlay.as_ref()?;
        let backends = wanted.published.iter().flat_map(|port| &port.backends);
        let v6 = spec.tasks.keys().chain(backends).any(IpAddr::is_ipv6) && has_ipv6();
        let families = || [false].into_iter().chain(v6.then_some(true));
        let mut routes = BTreeMap::new();
        for (ip, task) in spec.tasks.iter().filter(|(ip, _)| ip.is_ipv4() || v6) {
            let tunnel = spec.tunnel(task.node, spec.encrypted.contains(ip));
            routes.extend(tunnel.map(|tunnel| (Destination::Address(*ip), tunnel)));
        }
        let mut policies = BTreeSet::from_iter(families().map(|v6| Policy::Arriving { v6 }));
        for (node, v6) in spec
            .nodes
            .keys()
            .flat_map(|node| families().map(|v6| (*node, v6)))
        {
            let address = if v6 {
                node_v6(node).into()
            } else {
                node.into()
            };
            routes.extend(
                spec.tunnel(node, false)
                    .map(|tunnel| (Destination::Address(address), tunnel)),
            );
            for is_encrypted in [false, true]
                .into_iter()
                .filter(|is_encrypted| spec.routes_answers(*is_encrypted))
            {
                let mark = mark(marks, node, is_encrypted);
                policies.insert(Policy::Answer { v6, mark });
                routes.extend(
                    spec.tunnel(node, is_encrypted)
                        .map(|tunnel| (Destination::Answer { v6, mark }, tunnel)),
                );
            }
        }
        for node in spec.nodes.keys() {
            let probed = Destination::Address(forwarded_address(*node).into());
            routes.extend(spec.tunnel(*node, false).map(|tunnel| (probed, tunnel)));
        }
        let wireguard = spec.wireguard();
        policies.extend(
            wireguard
                .iter()
                .flat_map(|own| [Policy::Encrypt(own.address), Policy::Block(own.address)]),
        );
        let device = Device {
            port: spec.port,
            address: spec.address,
            underlay: spec.underlay,
            v6,
            encrypts_all: spec.encrypts_all,
        };
        Some(Tunnels {
            device,
            routes,
            policies,
            wireguard,
        })
    }

    /// Replaces the address that other nodes know by the one that a router translates into it.
    pub(crate) fn send_from(&mut self, own: IpAddr) {
        let public = std::mem::replace(&mut self.device.underlay, own);
        let tunnels = self.routes.values_mut();
        (tunnels.filter(|tunnel| tunnel.from == public)).for_each(|tunnel| tunnel.from = own);
    }
}

impl OverlaySpec {
    /// Returns the UDP port for encrypted packets.
    #[must_use]
    pub fn encrypted_port(&self) -> u16 {
        self.port.checked_add(1).unwrap_or(self.port - 1)
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.encrypts_all || !self.encrypted.is_empty()
    }

    /// Returns whether tasks can see the addresses of their clients.
    pub(crate) fn keeps_addresses(&self) -> bool {
        self.nodes.len() <= ANSWERED_NODES
    }

    /// Returns whether answers have routes of their own. Otherwise they follow those to the nodes' addresses, which are in the clear
    /// unless all are encrypted.
    fn routes_answers(&self, is_encrypted: bool) -> bool {
        match is_encrypted {
            true => self.encrypts() && (self.keeps_addresses() || !self.encrypts_all),
            false => self.keeps_addresses(),
        }
    }

    /// Returns the way to a node. One without a key gets no encrypted packets, because WireGuard has no peer for them.
    fn tunnel(&self, node: Ipv4Addr, is_encrypted: bool) -> Option<Tunnel> {
        let to = self.nodes.get(&node)?.underlay;
        Some(match is_encrypted || self.encrypts_all {
            true => Tunnel {
                from: inner_address(self.address).into(),
                to: inner_address(node).into(),
            },
            false => Tunnel {
                from: self.underlay,
                to,
            },
        })
    }

    fn wireguard(&self) -> Option<wireguard::Config> {
        let port = self.encrypted_port();
        let peers = self.nodes.iter().filter_map(|(address, node)| {
            let (address, endpoint) = (
                inner_address(*address),
                SocketAddr::new(node.underlay, port),
            );
            Some((node.key?, wireguard::Peer { address, endpoint }))
        });
        self.encrypts().then(|| wireguard::Config {
            address: inner_address(self.address),
            port,
            peers: peers.collect(),
        })
    }
}

/// Returns the mark of packets from a node. The subnet of the nodes has at most 14 bits.
pub(crate) fn mark(marks: u32, node: Ipv4Addr, is_encrypted: bool) -> u32 {
    marks | (node.to_bits() & 0x3fff) << 1 | if is_encrypted { ENCRYPTED_BIT } else { 0 }
}

/// Returns the IPv6 address of a node inside the overlay.
pub(crate) fn node_v6(address: Ipv4Addr) -> Ipv6Addr {
    let [a, b, c, d, e, f] = PREFIX6;
    let [g, h, i, j] = address.octets();
    let last = [[g, h], [i, j]].map(u16::from_be_bytes);
    Ipv6Addr::new(a, b, c, d, e, f, last[0], last[1])
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::spec::{PortForward, Protocol, RemoteNode, RemoteTask, Vip};
    use crate::wireguard::PublicKey;

    pub(crate) fn wanted() -> BalancerSpec {
        let [here, there] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let task = |network: &str| RemoteTask {
            node: [10, 255, 0, 2].into(),
            network: Some(network.into()),
        };
        let backends = ["10.1.0.10", "10.1.0.11"].map(|ip| ip.parse().unwrap());
        BalancerSpec {
            vips: [(
                "10.1.0.200".parse().unwrap(),
                Vip {
                    network: "front".into(),
                    backends: backends.into(),
                },
            )]
            .into(),
            published: vec![PortForward {
                host_ip: None,
                host_port: 8080,
                protocol: Protocol::Tcp,
                target_port: 80,
                backends: backends.into(),
            }],
            overlay: Some(OverlaySpec {
                address: [10, 255, 0, 1].into(),
                underlay: here,
                port: 4790,
                nodes: [(
                    [10, 255, 0, 2].into(),
                    RemoteNode {
                        underlay: there,
                        key: Some(PublicKey([2; 32])),
                        addresses: vec![there],
                    },
                )]
                .into(),
                targets: backends.map(|ip| (Protocol::Tcp, (ip, 80).into())).into(),
                encrypted: BTreeSet::new(),
                encrypts_all: false,
                tasks: [
                    (backends[1], task("front")),
                    ("fd10:2::12".parse().unwrap(), task("missing")),
                ]
                .into(),
            }),
            ..BalancerSpec::default()
        }
    }

    #[test]
    fn each_node_and_task_has_a_route_and_answers_take_the_way_of_their_question() {
        type Change = fn(&mut OverlaySpec);
        let task: Change = |spec| _ = spec.encrypted.insert([10, 1, 0, 11].into());
        let large: Change = |spec| {
            let node = spec.nodes.values().next().unwrap().clone();
            spec.nodes
                .extend((0..=255).map(|last| ([10, 255, 1, last].into(), node.clone())));
        };
        let all: Change = |spec| spec.encrypts_all = true;
        for (changes, has_ipv6, expect) in [
            (&[][..], false, "10.1.0.11 10.255.0.2 251.255.0.2 #4"),
            (
                &[],
                true,
                "10.1.0.11 10.255.0.2 251.255.0.2 fd10:2::12 fd6f:7263::aff:2 #4 #4",
            ),
            (&[task], false, "10.1.0.11* 10.255.0.2 251.255.0.2 #4 #5*"),
            (&[all], false, "10.1.0.11* 10.255.0.2* 251.255.0.2* #4* #5*"),
            (&[large], false, "10.1.0.11 10.255.0.2 251.255.0.2"),
            (
                &[large, task],
                false,
                "10.1.0.11* 10.255.0.2 251.255.0.2 #5*",
            ),
            (&[large, all], false, "10.1.0.11* 10.255.0.2* 251.255.0.2*"),
        ] {
            let mut wanted = wanted();
            changes
                .iter()
                .for_each(|change| change(wanted.overlay.as_mut().unwrap()));
            let routes = Tunnels::new(&wanted, 0, || has_ipv6).unwrap().routes;
            let texts = routes.iter().map(|(destination, tunnel)| {
                let star = if tunnel.to == IpAddr::from([192, 0, 2, 2]) {
                    ""
                } else {
                    "*"
                };
                match destination {
                    Destination::Address(ip) => format!("{ip}{star}"),
                    Destination::Answer { mark, .. } => format!("#{mark}{star}"),
                }
            });
            let of_second = |text: &String| {
                !text.contains(".255.1.") && (text.len() < 4 || !text.starts_with('#'))
            };
            assert_eq!(Vec::from_iter(texts.filter(of_second)).join(" "), expect);
        }
    }
}
