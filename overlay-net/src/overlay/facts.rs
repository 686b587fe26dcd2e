//! Computes the elements of the packet filter that allow traffic between nodes, and from proxies to services. Pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::plan::{mark, node_v6};
use super::probe::forwarded_address;
use crate::balance::balancer::Bridges;
use crate::nft::names::{DATA_PORT, FamilyNames, V4, V6};
use crate::nft::{Datum, Element, Value};
use crate::spec::{BalancerSpec, NetworkId, OverlaySpec, Protocol};
use crate::tables::{Changes, Entry};
use crate::wireguard::inner_address;

/// Something that the packet filter must know about the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    /// The UDP port for traffic between nodes.
    DataPort(u16),
    /// Another node sends from this address.
    Underlay(IpAddr),
    /// Its packets from this address are accepted, and get this mark.
    Origin(IpAddr, u32),
    /// An address of its host.
    Host(IpAddr),
    /// A backend on another node sees the addresses of its clients.
    Direct(IpAddr),
    /// The packets of a task never travel in the clear.
    Encrypted(IpAddr),
    /// An address that stands for a node inside the overlay or inside WireGuard.
    Node(IpAddr),
    /// A task on another node is a member of this network.
    Member(Arc<str>, IpAddr),
    /// A container on this host serves a published port, or a route.
    Target(IpAddr, Protocol, u16),
    /// A proxy on this host has this address.
    Proxy(IpAddr),
    /// Those proxies may connect to this port.
    Routed(SocketAddr),
    /// A virtual address. Its clients keep their addresses.
    Virtual(IpAddr),
}

impl Fact {
    /// Returns all facts.
    pub(crate) fn all(wanted: &BalancerSpec, marks: u32, bridges: &Bridges) -> BTreeSet<Fact> {
        let routed = wanted.routed.iter().filter(|_| !wanted.proxies.is_empty());
        let of_proxies = (routed.copied().map(Fact::Routed))
            .chain(wanted.proxies.iter().copied().map(Fact::Proxy));
        let Some(spec) = &wanted.overlay else {
            return of_proxies.collect();
        };
        let networks: BTreeMap<&NetworkId, Arc<str>> =
            bridges.keys().map(|id| (id, id.as_str().into())).collect();
        let nodes = spec.nodes.iter().flat_map(|(address, node)| {
            let v6 = IpAddr::V6(node_v6(*address));
            [
                Fact::Underlay(node.underlay),
                Fact::Node((*address).into()),
                Fact::Node(v6),
                Fact::Node(forwarded_address(*address).into()),
            ]
        });
        let members = spec.tasks.iter().filter_map(|(ip, task)| {
            let network = networks.get(task.network.as_ref()?)?;
            Some(Fact::Member(network.clone(), *ip))
        });
        let routed = wanted.routed.iter().map(|own| (Protocol::Tcp, *own));
        let targets = (spec.targets.iter().copied().chain(routed))
            .filter(|(_, own)| !spec.tasks.contains_key(&own.ip()))
            .map(|(protocol, own)| Fact::Target(own.ip(), protocol, own.port()));
        let probed = Fact::Node(forwarded_address(spec.address).into());
        [Fact::DataPort(spec.port), probed]
            .into_iter()
            .chain(nodes)
            .chain(Fact::about_ways(wanted, spec, marks))
            .chain(members)
            .chain(targets)
            .chain(of_proxies)
            .chain(wanted.vips.keys().copied().map(Fact::Virtual))
            .collect()
    }

    /// Returns the facts about encryption and the addresses of clients.
    fn about_ways(wanted: &BalancerSpec, spec: &OverlaySpec, marks: u32) -> Vec<Fact> {
        // A node that is down may have the address of its successor.
        let (mut origins, mut facts) = (BTreeMap::new(), Vec::new());
        for (address, node) in &spec.nodes {
            if !spec.encrypts_all {
                origins.insert(node.underlay, mark(marks, *address, false));
            }
            if spec.encrypts() {
                origins.insert(inner_address(*address).into(), mark(marks, *address, true));
                facts.push(Fact::Node(inner_address(*address).into()));
            }
        }
        facts.extend(
            origins
                .into_iter()
                .map(|(address, mark)| Fact::Origin(address, mark)),
        );
        facts.extend(spec.encrypted.iter().copied().map(Fact::Encrypted));
        if spec.keeps_addresses() {
            let node_of = |ip: &IpAddr| spec.nodes.get(&spec.tasks.get(ip)?.node);
            let backends = wanted.published.iter().flat_map(|port| &port.backends);
            facts.extend(
                backends
                    .filter(|ip| node_of(ip).is_some_and(|node| node.key.is_some()))
                    .copied()
                    .map(Fact::Direct),
            );
        }
        facts.extend(
            spec.nodes
                .values()
                .flat_map(|node| node.addresses.iter().chain([&node.underlay]))
                // A router may translate it, so that it is not a local address.
                .chain([&spec.underlay])
                .copied()
                .map(Fact::Host),
        );
        facts
    }

    /// Returns the element for the packet filter, or `None` if the network has no bridge.
    fn element(&self, bridges: &Bridges) -> Option<Element> {
        let names = |ip: &IpAddr| -> &FamilyNames { if ip.is_ipv4() { &V4 } else { &V6 } };
        let (set, key) = match self {
            Fact::DataPort(port) => {
                let key = vec![Datum::Proto(Protocol::Udp), Datum::Port(*port)];
                (DATA_PORT, key)
            }
            Fact::Underlay(ip) => (names(ip).underlay, vec![Datum::ip(*ip)]),
            Fact::Origin(ip, mark) => {
                let mark = Value::Data(vec![Datum::Number(*mark)]);
                return Some(Element::new(names(ip).origin, vec![Datum::ip(*ip)], mark));
            }
            Fact::Host(ip) => (names(ip).host, vec![Datum::ip(*ip)]),
            Fact::Direct(ip) => (names(ip).direct, vec![Datum::ip(*ip)]),
            Fact::Encrypted(ip) => (names(ip).encrypted, vec![Datum::ip(*ip)]),
            Fact::Node(ip) => (names(ip).node, vec![Datum::ip(*ip)]),
            Fact::Member(network, ip) => {
                let bridge = Datum::Ifname(bridges.get(&**network)?.clone());
                (names(ip).remote, vec![bridge, Datum::ip(*ip)])
            }
            Fact::Target(ip, protocol, port) => {
                let key = vec![Datum::ip(*ip), Datum::Proto(*protocol), Datum::Port(*port)];
                (names(ip).target, key)
            }
            Fact::Proxy(ip) => (names(ip).proxy, vec![Datum::ip(*ip)]),
            Fact::Routed(own) => {
                let key = vec![
                    Datum::ip(own.ip()),
                    Datum::Proto(Protocol::Tcp),
                    Datum::Port(own.port()),
                ];
                (names(&own.ip()).routed, key)
            }
            Fact::Virtual(ip) => (names(ip).virtual_ip, vec![Datum::ip(*ip)]),
        };
        Some(Element::new(set, key, Value::None))
    }

    fn owner(&self) -> String {
        format!("overlay {self:?}")
    }
}

/// Returns the table entries of these facts.
pub(crate) fn entries<'a>(facts: impl IntoIterator<Item = &'a Fact>, bridges: &Bridges) -> Changes {
    let entry = |fact: &Fact| Entry {
        inet: fact.element(bridges).into_iter().collect(),
        ..Entry::default()
    };
    facts
        .into_iter()
        .map(|fact| (fact.owner(), Some(entry(fact))))
        .collect()
}

/// Returns the changed table entries.
pub(crate) fn changes(
    former: &BTreeSet<Fact>,
    wanted: &BTreeSet<Fact>,
    bridges: &Bridges,
) -> Changes {
    let mut changes = entries(wanted.difference(former), bridges);
    changes.extend(former.difference(wanted).map(|fact| (fact.owner(), None)));
    changes
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::wanted;
    use super::*;

    fn text(changes: &Changes) -> Vec<String> {
        let entries = changes.values().flatten();
        let elements = entries.flat_map(|entry| &entry.inet);
        let mut text: Vec<_> = elements.map(ToString::to_string).collect();
        text.sort();
        text
    }

    #[test]
    fn the_packet_filter_knows_nodes_and_tasks() {
        let bridges = [("front".to_owned(), "o1b".to_owned())].into();
        let mut wanted = wanted();
        let former = Fact::all(&wanted, 0, &bridges);
        let expect = [
            "data_port { udp . 4790 }",
            "direct4 { 10.1.0.11 }",
            "host4 { 192.0.2.1 }",
            "host4 { 192.0.2.2 }",
            "node4 { 10.255.0.2 }",
            "node4 { 251.255.0.1 }",
            "node4 { 251.255.0.2 }",
            "node6 { fd6f:7263::aff:2 }",
            "origin4 { 192.0.2.2 : 4 }",
            "remote4 { \"o1b\" . 10.1.0.11 }",
            "target4 { 10.1.0.10 . tcp . 80 }",
            "underlay4 { 192.0.2.2 }",
            "virtual4 { 10.1.0.200 }",
        ];
        assert_eq!(text(&changes(&BTreeSet::new(), &former, &bridges)), expect);
        // The task moves to this host.
        wanted.overlay.as_mut().unwrap().tasks.clear();
        let changed = changes(&former, &Fact::all(&wanted, 0, &bridges), &bridges);
        assert_eq!(text(&changed), ["target4 { 10.1.0.11 . tcp . 80 }"]);
        assert_eq!(changed.values().filter(|entry| entry.is_none()).count(), 2);
        // Packets in the clear are dropped now.
        wanted.overlay.as_mut().unwrap().encrypts_all = true;
        let origins = Vec::from_iter(
            Fact::all(&wanted, 0, &bridges)
                .into_iter()
                .filter(|fact| matches!(fact, Fact::Origin(..))),
        );
        assert_eq!(origins, [Fact::Origin([250, 255, 0, 2].into(), 5)]);
    }
}
