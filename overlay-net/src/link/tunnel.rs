//! The VXLAN device that connects this host to other nodes, and its routes (`include/uapi/linux/{if_link,lwtunnel}.h`).
//!
//! Each route contains the address of the node that gets the packets. So the device needs neither ARP nor a forwarding
//! database.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::requests::{
    NEW_ROUTE, PROTOCOL_STATIC, REPLACE, ROUTE_UNICAST, Requests, SCOPE_LINK, TABLE_MAIN, family,
    octets,
};
use super::{IFLA_IFNAME, IFLA_LINKINFO, IFLA_MTU, Links, NEW_LINK, link_body};
use crate::netlink::{ACK, CREATE, DUMP, EXCL, Message, REQUEST, attrs};
use crate::{Error, Result};

const GET_ADDRESS: u16 = 22;
const DEL_ROUTE: u16 = 25;
const GET_ROUTE: u16 = 26;

const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
const RTA_TABLE: u16 = 15;
const RTA_ENCAP_TYPE: u16 = 21;
const RTA_ENCAP: u16 = 22;
/// `LWTUNNEL_ENCAP_IP` and `LWTUNNEL_ENCAP_IP6`.
const ENCAP: (u16, u16) = (2, 4);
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
    let mut message = Message::new(NEW_LINK, REQUEST | ACK | CREATE | EXCL, &link_body(0, 0, 0));
    message.nest(IFLA_LINKINFO, |m| _ = m.attr_str(1, kind));
    let answer = Links::open().map(|mut links| links.one(message, String::new()));
    !matches!(answer, Ok(Err(Error::System { source, .. })) if source.kind() == std::io::ErrorKind::Unsupported)
}

impl Links {
    /// Creates a VXLAN device that gets the outer addresses of its packets from routes, and carries IP packets without
    /// Ethernet headers.
    pub(crate) fn add_tunnel_device(&mut self, name: &str, port: u16) -> Result<()> {
        let mut message =
            Message::new(NEW_LINK, REQUEST | ACK | CREATE | EXCL, &link_body(0, 0, 0));
        message.attr_str(IFLA_IFNAME, name);
        message.nest(IFLA_LINKINFO, |m| {
            // IFLA_INFO_KIND, IFLA_INFO_DATA
            m.attr_str(1, "vxlan").nest(2, |m| {
                // IFLA_VXLAN_LEARNING, _PORT, _UDP_ZERO_CSUM6_RX, _COLLECT_METADATA, _GPE
                m.attr(7, &[0]).attr(15, &port.to_be_bytes());
                m.attr(20, &[1]).attr(25, &[1]).attr(27, &[]);
            });
        });
        self.one(message, format!("create the device {name}"))
    }

    /// Returns the routes of a VXLAN device to other nodes, by destination.
    pub(crate) fn tunnel_routes(&mut self, index: u32) -> Result<BTreeMap<IpAddr, Tunnel>> {
        let mut routes = BTreeMap::new();
        self.socket
            .dump(
                Message::new(GET_ROUTE, REQUEST | DUMP, &[0; ROUTE_BODY]),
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
                Message::new(GET_ADDRESS, REQUEST | DUMP, &[0; 8]),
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
        let mut message = Message::new(NEW_LINK, REQUEST | ACK, &link_body(index, 0, 0));
        message.attr_u32(IFLA_MTU, mtu);
        self.push(message, format!("set the MTU of link {index} to {mtu}"));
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
        let flags = REQUEST | ACK | CREATE | REPLACE;
        let mut message = route_message(NEW_ROUTE, flags, destination, index);
        message.attr(RTA_PREFSRC, &octets(source));
        let (v4, v6) = ENCAP;
        let encap = if tunnel.to.is_ipv4() { v4 } else { v6 };
        message.attr(RTA_ENCAP_TYPE, &encap.to_ne_bytes());
        message.nest(RTA_ENCAP, |m| {
            m.attr(TUNNEL_TO, &octets(tunnel.to))
                .attr(TUNNEL_FROM, &octets(tunnel.from));
        });
        self.push(
            message,
            format!("route {destination} through the node at {}", tunnel.to),
        );
    }

    /// Removes the route to one address.
    pub(crate) fn remove_tunnel_route(&mut self, destination: IpAddr, index: u32) {
        let message = route_message(DEL_ROUTE, REQUEST | ACK, destination, index);
        self.push(message, format!("remove the route to {destination}"));
    }
}

fn route_message(kind: u16, flags: u16, destination: IpAddr, index: u32) -> Message {
    let length = if destination.is_ipv4() { 32 } else { 128 };
    let mut body = [0; ROUTE_BODY];
    body[..2].copy_from_slice(&[family(destination), length]);
    body[5..8].copy_from_slice(&[PROTOCOL_STATIC, SCOPE_LINK, ROUTE_UNICAST]);
    let mut message = Message::new(kind, flags, &body);
    message
        .attr(RTA_DST, &octets(destination))
        .attr_u32(RTA_OIF, index)
        .attr_u32(RTA_TABLE, TABLE_MAIN);
    message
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
        assert!(super::has_vxlan() && !super::has_link_kind("no-such-kind"));
    }
}
