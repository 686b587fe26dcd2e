//! Requests to the kernel that change links, addresses, routes and neighbours.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_route::RouteNetlinkMessage::{
    self, NewAddress, NewLink, NewNeighbour, NewRoute, NewRule,
};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    InfoBridgePort, InfoPortData, InfoPortKind, LinkAttribute, LinkInfo,
};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::{link_message, set_up};
use crate::netlink::{ACK, CREATE, EXCL, Message};

pub(super) const CREATE_OR_REPLACE: u16 = CREATE | netlink_packet_core::NLM_F_REPLACE;

/// Higher than the default metrics, which are 0 for IPv4 and 1,024 for IPv6.
const FALLBACK_METRIC: u32 = 2_048;

/// Requests that are sent together, each with a description for errors.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(super) messages: Vec<Message>,
    pub(super) purposes: Vec<String>,
}

impl Requests {
    pub(super) fn push(&mut self, message: &RouteNetlinkMessage, flags: u16, purpose: String) {
        self.messages.push(Message::route(message, ACK | flags));
        self.purposes.push(purpose);
    }

    pub(super) fn change_link(&mut self, index: u32, attribute: LinkAttribute, purpose: String) {
        self.push(&NewLink(link_message(index, [attribute])), 0, purpose);
    }

    /// Sets the link up.
    pub(crate) fn up(&mut self, index: u32) {
        self.push(
            &NewLink(set_up(link_message(index, []))),
            0,
            format!("set link {index} up"),
        );
    }

    /// Adds an address to the link. `on_link` adds the kernel's route to the whole subnet. Link-local addresses get
    /// link scope, so that they are not used for other destinations.
    pub(crate) fn address(&mut self, index: u32, address: IpNet, on_link: bool) {
        // Duplicate address detection would delay the use of an IPv6 address by one or two seconds.
        let mut flags = AddressFlags::NoDad;
        flags.set(AddressFlags::NoPrefixRoute, !on_link);
        let (ip, mut message) = (address.addr(), AddressMessage::default());
        message.header.family = ip.into();
        message.header.prefix_len = address.prefix_len();
        message.header.scope = address_scope(ip);
        message.header.index = index;
        message.attributes = vec![
            AddressAttribute::Address(ip),
            AddressAttribute::Local(ip),
            AddressAttribute::Flags(flags),
        ];
        // A subnet with one or two addresses does not have a broadcast address (RFC 3021).
        if let IpNet::V4(net) = address
            && net.prefix_len() <= 30
        {
            message
                .attributes
                .push(AddressAttribute::Broadcast(net.broadcast()));
        }
        let purpose = format!("add an address to link {index}: {address}");
        self.push(&NewAddress(message), CREATE_OR_REPLACE, purpose);
    }

    /// Adds a route to `to` through the link, by way of `via` or directly, in a routing table (`None` is the main one).
    pub(crate) fn route(&mut self, to: IpNet, via: Option<IpAddr>, index: u32, table: Option<u32>) {
        let mut message = route_message(to, index);
        message.attributes.extend(table.map(RouteAttribute::Table));
        if let Some(via) = via {
            message.header.scope = RouteScope::Universe;
            message.attributes.push(RouteAttribute::Gateway(via.into()));
        }
        let purpose = format!("route {to} through link {index}");
        self.push(&NewRoute(message), CREATE_OR_REPLACE, purpose);
    }

    /// Adds a direct route to a subnet that looks like the kernel's own, but ranks behind routes without a metric.
    pub(crate) fn fallback_route(&mut self, to: IpNet, source: IpAddr, index: u32) {
        let mut message = route_message(to, index);
        message.header.protocol = RouteProtocol::Kernel;
        message.attributes.extend([
            RouteAttribute::PrefSource(source.into()),
            RouteAttribute::Priority(FALLBACK_METRIC),
        ]);
        let purpose = format!("route {to} directly through link {index}");
        self.push(&NewRoute(message), CREATE_OR_REPLACE, purpose);
    }

    /// Delivers packets to these addresses to the namespace itself, unless a narrower route applies.
    pub(crate) fn local_route(&mut self, to: IpNet) {
        let mut message = route_message(to, super::netns::LOOPBACK);
        (message.header.kind, message.header.scope) = (RouteType::Local, RouteScope::Host);
        self.push(
            &NewRoute(message),
            CREATE_OR_REPLACE,
            format!("make {to} local"),
        );
    }

    /// Adds a rule: packets from this address use this routing table.
    pub(crate) fn rule(&mut self, from: IpAddr, table: u32) {
        let mut message = RuleMessage::default();
        message.header.family = from.into();
        message.header.src_len = IpNet::from(from).prefix_len();
        message.header.action = RuleAction::ToTable;
        message.attributes = vec![
            RuleAttribute::Source(from),
            RuleAttribute::Priority(table),
            RuleAttribute::Table(table),
        ];
        let purpose = format!("let packets from {from} use routing table {table}");
        self.push(&NewRule(message), CREATE | EXCL, purpose);
    }

    /// Sets a permanent neighbour entry, so that the MAC address is never requested and cannot be spoofed.
    pub(crate) fn neighbour(&mut self, index: u32, ip: IpAddr, mac: [u8; 6]) {
        let mut message = NeighbourMessage::default();
        message.header.family = ip.into();
        message.header.ifindex = index;
        message.header.state = NeighbourState::Permanent;
        message.attributes = vec![
            NeighbourAttribute::Destination(ip.into()),
            NeighbourAttribute::LinkLayerAddress(mac.into()),
        ];
        let purpose = format!("set the MAC address of {ip}");
        self.push(&NewNeighbour(message), CREATE_OR_REPLACE, purpose);
    }

    /// Adds a link to a bridge, sets its alias, and allows frames to leave through the port they came from. This is
    /// needed for a container that connects to itself through a published port, if the packet filter sees bridged
    /// packets.
    pub(crate) fn port(&mut self, index: u32, bridge: u32, alias: &str) {
        let attributes = [
            LinkAttribute::Controller(bridge),
            LinkAttribute::IfAlias(alias.to_owned()),
        ];
        self.push(
            &NewLink(set_up(link_message(index, attributes))),
            0,
            format!("attach link {index} to bridge {bridge}"),
        );
        let purpose = format!("enable hairpin mode for port {index}");
        self.change_port(index, vec![InfoBridgePort::HairpinMode(true)], purpose);
    }

    /// Makes the bridge forget the MAC addresses behind a port for good. Unlike the removal of the port, this does not wait.
    pub(crate) fn bypass_port(&mut self, index: u32) {
        use InfoBridgePort::{Flush, Learning, UnicastFlood};
        let settings = vec![Learning(false), UnicastFlood(false), Flush];
        self.change_port(index, settings, format!("bypass port {index}"));
    }

    fn change_port(&mut self, index: u32, settings: Vec<InfoBridgePort>, purpose: String) {
        let info = vec![
            LinkInfo::PortKind(InfoPortKind::Bridge),
            LinkInfo::PortData(InfoPortData::BridgePort(settings)),
        ];
        self.change_link(index, LinkAttribute::LinkInfo(info), purpose);
    }

    /// Adds the link to a device group, which rules can match.
    pub(crate) fn group(&mut self, index: u32, group: u32) {
        self.change_link(
            index,
            LinkAttribute::Group(group),
            format!("put link {index} into group {group}"),
        );
    }

    /// Sets the alias, which describes the link.
    pub(crate) fn alias(&mut self, index: u32, alias: &str) {
        self.change_link(
            index,
            LinkAttribute::IfAlias(alias.to_owned()),
            format!("set the alias of link {index}"),
        );
    }
}

fn address_scope(ip: IpAddr) -> AddressScope {
    let link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if link_local {
        AddressScope::Link
    } else {
        AddressScope::Universe
    }
}

/// Describes a direct route through a link, in the main table.
pub(super) fn route_message(to: IpNet, index: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = to.addr().into();
    header.destination_prefix_length = to.prefix_len();
    header.table = RouteHeader::RT_TABLE_MAIN;
    header.protocol = RouteProtocol::Static;
    header.scope = RouteScope::Link;
    header.kind = RouteType::Unicast;
    message.attributes.push(RouteAttribute::Oif(index));
    if to.prefix_len() > 0 {
        message
            .attributes
            .push(RouteAttribute::Destination(to.addr().into()));
    }
    message
}

pub(crate) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}
