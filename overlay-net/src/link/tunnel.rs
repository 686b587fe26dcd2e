//! The VXLAN device that connects this host to other nodes, and its routes (`include/uapi/linux/{if_link,lwtunnel}.h`).
//!
//! Each route contains the address of the node that gets the packets. So the device needs neither ARP nor a forwarding
//! database.

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_core::DefaultNla;
use netlink_packet_route::RouteNetlinkMessage::{DelRoute, GetAddress, GetRoute, NewRoute};
use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo};
use netlink_packet_route::route::{RouteAttribute, RouteLwEnCapType, RouteLwTunnelEncap};

use super::requests::{CREATE_OR_REPLACE, Requests, octets, route_message};
use super::{Links, link_info, link_message, named};
use crate::netlink::{DUMP, Message, attrs};
use crate::{Error, Result};

const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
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

/// Returns whether the kernel has VXLAN devices.
#[must_use]
pub fn has_vxlan() -> bool {
    has_link_kind("vxlan")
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
            InfoVxlan::UDPZeroCsumRX(true),
            InfoVxlan::CollectMetadata(true),
            InfoVxlan::Gpe(true),
        ];
        let info = link_info(InfoKind::Vxlan, InfoData::Vxlan(settings));
        self.create(named(name, [info]), format!("create the device {name}"))
    }

    /// Returns the routes of a VXLAN device to other nodes, by destination.
    pub(crate) fn tunnel_routes(&mut self, index: u32) -> Result<BTreeMap<IpAddr, Tunnel>> {
        let mut routes = BTreeMap::new();
        self.socket
            .dump(
                Message::route(&GetRoute(Default::default()), DUMP),
                |_, payload| routes.extend(parse_route(payload, index)),
            )
            .map_err(|source| Error::system("list the routes", source))?;
        Ok(routes)
    }

    /// Returns the index of the link that has this address.
    pub(crate) fn with_address(&mut self, address: IpAddr) -> Result<Option<u32>> {
        let mut found = None;
        let wanted = octets(address);
        self.socket
            .dump(
                Message::route(&GetAddress(Default::default()), DUMP),
                |_, payload| {
                    let Some(index) = payload.get(4..8).and_then(|bytes| bytes.try_into().ok())
                    else {
                        return;
                    };
                    // IFA_LOCAL differs from IFA_ADDRESS on point-to-point links, and is missing for IPv6.
                    let attributes = attrs(payload.get(8..).unwrap_or(&[]));
                    if attributes.get(2).or(attributes.get(1)) == Some(&wanted) {
                        found = Some(u32::from_ne_bytes(index));
                    }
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

    /// Adds a route to one address through another node, or moves it there. `source` is the address for connections of
    /// this host.
    pub(crate) fn tunnel_route(
        &mut self,
        destination: IpAddr,
        tunnel: Tunnel,
        index: u32,
        source: IpAddr,
    ) {
        let kind = if tunnel.to.is_ipv4() {
            RouteLwEnCapType::Ip
        } else {
            RouteLwEnCapType::Ip6
        };
        let end = |kind, ip| RouteLwTunnelEncap::Other(DefaultNla::new(kind, octets(ip)));
        let mut message = route_message(destination.into(), index);
        message.attributes.extend([
            RouteAttribute::PrefSource(source.into()),
            RouteAttribute::EncapType(kind),
            RouteAttribute::Encap(vec![
                end(TUNNEL_TO, tunnel.to),
                end(TUNNEL_FROM, tunnel.from),
            ]),
        ]);
        let purpose = format!("route {destination} through the node at {}", tunnel.to);
        self.push(&NewRoute(message), CREATE_OR_REPLACE, purpose);
    }

    /// Removes the route to one address.
    pub(crate) fn remove_tunnel_route(&mut self, destination: IpAddr, index: u32) {
        let message = DelRoute(route_message(destination.into(), index));
        self.push(&message, 0, format!("remove the route to {destination}"));
    }
}

/// Returns whether a message is about a route to another node.
pub(crate) fn is_tunnel_route(payload: &[u8]) -> bool {
    attrs(payload.get(ROUTE_BODY..).unwrap_or(&[]))
        .get(RTA_ENCAP)
        .is_some()
}

/// Parses a route through this device.
fn parse_route(payload: &[u8], index: u32) -> Option<(IpAddr, Tunnel)> {
    let route = attrs(payload.get(ROUTE_BODY..)?);
    (route.u32(RTA_OIF) == Some(index)).then_some(())?;
    let encap = attrs(route.get(RTA_ENCAP)?);
    let tunnel = Tunnel {
        from: address(encap.get(TUNNEL_FROM)?)?,
        to: address(encap.get(TUNNEL_TO)?)?,
    };
    Some((address(route.get(RTA_DST)?)?, tunnel))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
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
