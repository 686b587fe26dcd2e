//! The VXLAN device that connects this host to other nodes, and its routes (`include/uapi/linux/{if_link,lwtunnel}.h`).
//!
//! Each route contains the address of the node that gets the packets. So the device needs neither ARP nor a forwarding
//! database.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_core::DefaultNla;
use netlink_packet_route::RouteNetlinkMessage::{DelRoute, GetAddress, GetRoute, NewRoute};
use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo};
use netlink_packet_route::route::{
    RouteAttribute, RouteLwEncapType, RouteLwTunnelEncap, RouteMessage,
};

use super::requests::{CREATE_OR_REPLACE, Requests, octets, route_message};
use super::{Links, link_info, link_message, named};
use crate::netlink::{DUMP, Message, attrs};
use crate::{Error, Result};

const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_TABLE: u16 = 15;
const RTA_ENCAP: u16 = 22;
/// `LWTUNNEL_IP_DST` and `LWTUNNEL_IP_SRC`, which have the same numbers for IPv6.
const TUNNEL_TO: u16 = 2;
const TUNNEL_FROM: u16 = 3;
/// Bytes of `struct rtmsg`.
const ROUTE_BODY: usize = 12;

/// The outer addresses of packets to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tunnel {
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

/// The packets that a route is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Destination {
    Address(IpAddr),
    /// Answers to any client, in the table with the number of their mark.
    Answer {
        v6: bool,
        mark: u32,
    },
}

impl Destination {
    /// Returns an address of the same family.
    pub(crate) fn example(self) -> IpAddr {
        match self {
            Destination::Address(address) => address,
            Destination::Answer { v6: true, .. } => Ipv6Addr::UNSPECIFIED.into(),
            Destination::Answer { v6: false, .. } => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    fn message(self, index: u32) -> RouteMessage {
        let Destination::Answer { mark, .. } = self else {
            return route_message(self.example().into(), index);
        };
        let mut message = route_message(crate::apply::everywhere(self.example()), index);
        message.attributes.push(RouteAttribute::Table(mark));
        message
    }
}

/// Returns whether the kernel has VXLAN devices.
#[must_use]
pub fn has_vxlan() -> bool {
    has_link_kind("vxlan")
}

/// Returns the name of the interface that has an address.
#[must_use]
pub fn interface_of(address: IpAddr) -> Option<String> {
    let mut links = Links::open().ok()?;
    let index = links.with_address(address).ok()??;
    let mut all = links.list().ok()?.into_iter();
    all.find(|link| link.index == index).map(|link| link.name)
}

/// Returns the address from which this host reaches another one. Sends nothing.
///
/// # Errors
/// No route leads there.
pub fn source_towards(other: IpAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = match other {
        IpAddr::V4(_) => std::net::Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect((other, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Asks for a device without the settings that it needs. The error shows whether the kernel knows its kind.
fn has_link_kind(kind: &str) -> bool {
    let kind = LinkInfo::Kind(InfoKind::Other(kind.to_owned()));
    let message = link_message(0, [LinkAttribute::LinkInfo(vec![kind])]);
    let answer = Links::open().map(|mut links| links.create(message, String::new()));
    !matches!(answer, Ok(Err(Error::System { source, .. })) if source.kind() == std::io::ErrorKind::Unsupported)
}

impl Links {
    /// Creates a VXLAN device that gets the outer addresses of its packets from routes, and carries IP packets without
    /// Ethernet headers.
    pub(crate) fn add_tunnel_device(&mut self, name: &str, port: u16) -> Result<()> {
        let settings = vec![
            InfoVxlan::Learning(false),
            InfoVxlan::Port(port),
            InfoVxlan::UdpZeroCsumRx(true),
            InfoVxlan::CollectMetadata(true),
            InfoVxlan::Gpe,
        ];
        let info = link_info(InfoKind::Vxlan, InfoData::Vxlan(settings));
        self.create(named(name, [info]), format!("create the device {name}"))
    }

    /// Creates a device of the kernel's WireGuard. Returns whether the kernel has that.
    pub(crate) fn add_wireguard(&mut self, name: &str) -> Result<bool> {
        let info = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)]);
        match self.create(named(name, [info]), format!("create the device {name}")) {
            Err(Error::System { source, .. })
                if source.kind() == std::io::ErrorKind::Unsupported =>
            {
                Ok(false)
            }
            created => created.map(|()| true),
        }
    }

    /// Returns the routes of a VXLAN device to other nodes, by destination.
    pub(crate) fn tunnel_routes(&mut self, index: u32) -> Result<BTreeMap<Destination, Tunnel>> {
        let mut routes = BTreeMap::new();
        self.socket
            .dump(
                Message::route(&GetRoute(Default::default()), DUMP),
                |_, payload| routes.extend(parse_route(payload, index)),
            )
            .map_err(|source| Error::system("list the routes", source))?;
        Ok(routes)
    }

    /// Returns the link and the destination of each route in the main table.
    pub(crate) fn subnet_routes(&mut self) -> Result<BTreeSet<(u32, IpNet)>> {
        let parse = |payload: &[u8]| {
            let route = attrs(payload.get(ROUTE_BODY..)?);
            (route.u32(RTA_TABLE)? == u32::from(libc::RT_TABLE_MAIN)).then_some(())?;
            let subnet = IpNet::new(address(route.get(RTA_DST)?)?, payload[1]).ok()?;
            Some((route.u32(RTA_OIF)?, subnet))
        };
        let mut routes = BTreeSet::new();
        self.socket
            .dump(
                Message::route(&GetRoute(Default::default()), DUMP),
                |_, payload| routes.extend(parse(payload)),
            )
            .map_err(|source| Error::system("list the routes", source))?;
        Ok(routes)
    }

    /// Returns the index of the link that has this address.
    pub(crate) fn with_address(&mut self, address: IpAddr) -> Result<Option<u32>> {
        let found = self.addresses()?.into_iter().rfind(|own| own.1 == address);
        Ok(found.map(|(index, _)| index))
    }

    /// Returns all addresses, each with the index of its link.
    pub(crate) fn addresses(&mut self) -> Result<Vec<(u32, IpAddr)>> {
        let mut found = Vec::new();
        self.socket
            .dump(
                Message::route(&GetAddress(Default::default()), DUMP),
                |_, payload| {
                    let index = payload.get(4..8).and_then(|bytes| bytes.try_into().ok());
                    // IFA_LOCAL differs from IFA_ADDRESS on point-to-point links, and is missing for IPv6.
                    let attributes = attrs(payload.get(8..).unwrap_or(&[]));
                    let own = attributes.get(2).or(attributes.get(1)).and_then(address);
                    found.extend(index.map(u32::from_ne_bytes).zip(own));
                },
            )
            .map_err(|source| Error::system("list the addresses", source))?;
        Ok(found)
    }
}

impl Requests {
    /// Sets the largest packet size of a link.
    pub(crate) fn mtu(&mut self, index: u32, mtu: u32) {
        self.change_link(
            index,
            LinkAttribute::Mtu(mtu),
            format!("set the MTU of link {index} to {mtu}"),
        );
    }

    /// Adds a route through another node, or moves it there. `source` is the address for connections of
    /// this host.
    pub(crate) fn tunnel_route(
        &mut self,
        destination: Destination,
        tunnel: Tunnel,
        index: u32,
        source: IpAddr,
    ) {
        let kind = if tunnel.to.is_ipv4() {
            RouteLwEncapType::Ip
        } else {
            RouteLwEncapType::Ip6
        };
        let end = |kind, ip| RouteLwTunnelEncap::Other(DefaultNla::new(kind, octets(ip)));
        let mut message = destination.message(index);
        message.attributes.extend([
            RouteAttribute::PrefSource(source.into()),
            RouteAttribute::EncapType(kind),
            RouteAttribute::Encap(vec![
                end(TUNNEL_TO, tunnel.to),
                end(TUNNEL_FROM, tunnel.from),
            ]),
        ]);
        let purpose = format!(
            "route {} through the node at {}",
            destination.example(),
            tunnel.to
        );
        self.push(&NewRoute(message), CREATE_OR_REPLACE, purpose);
    }

    pub(crate) fn remove_tunnel_route(&mut self, destination: Destination, index: u32) {
        self.push(
            &DelRoute(destination.message(index)),
            0,
            format!("remove the route to {}", destination.example()),
        );
    }
}

/// Returns whether a message is about a route to another node.
pub(crate) fn is_tunnel_route(payload: &[u8]) -> bool {
    attrs(payload.get(ROUTE_BODY..).unwrap_or(&[]))
        .get(RTA_ENCAP)
        .is_some()
}

/// Parses a route through this device.
fn parse_route(payload: &[u8], index: u32) -> Option<(Destination, Tunnel)> {
    let route = attrs(payload.get(ROUTE_BODY..)?);
    (route.u32(RTA_OIF) == Some(index)).then_some(())?;
    let encap = attrs(route.get(RTA_ENCAP)?);
    let tunnel = Tunnel {
        from: address(encap.get(TUNNEL_FROM)?)?,
        to: address(encap.get(TUNNEL_TO)?)?,
    };
    let destination = match route.get(RTA_DST) {
        Some(bytes) => Destination::Address(address(bytes)?),
        None => Destination::Answer {
            v6: i32::from(payload[0]) == libc::AF_INET6,
            mark: route.u32(RTA_TABLE)?,
        },
    };
    Some((destination, tunnel))
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = || Some(IpAddr::V4(<[u8; 4]>::try_from(bytes).ok()?.into()));
    let v6 = || Some(IpAddr::V6(<[u8; 16]>::try_from(bytes).ok()?.into()));
    v4().or_else(v6)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_kind_of_device_is_noticed() {
        skip::unless_privileged();
        assert!(super::has_vxlan() && !super::has_link_kind("no-such-kind"));
    }
}
