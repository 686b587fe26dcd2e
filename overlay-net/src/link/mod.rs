//! Links, addresses, routes and neighbours over rtnetlink (`include/uapi/linux/{if_link,rtnetlink}.h`).
//!
//! A [`Links`] uses the network namespace of the thread that opened it. Each method sends one request, or one batch of
//! requests in a single system call.
//!
//! Requests use the types of `netlink-packet-route`. Answers are searched for the few attributes that matter, because
//! that crate rejects a whole message if a newer kernel has changed any attribute.

pub(crate) mod child;
pub(crate) mod netns;
pub(crate) mod policy;
mod port_filter;
pub(crate) mod requests;
pub(crate) mod sysctl;
pub(crate) mod tunnel;
pub(crate) mod watch;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_route::RouteNetlinkMessage::{DelLink, GetLink, NewLink};
use netlink_packet_route::link::{
    InfoBridge, InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};

use crate::link::requests::Requests;
use crate::netlink::{ACK, CREATE, DUMP, EXCL, Family, Message, Socket, attrs};
use crate::{Error, Result};

const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_IFALIAS: u16 = 20;
const IFF_UP: u32 = 1;

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// The description that the engine sets when the link is complete.
    pub(crate) alias: Option<String>,
    /// The index of the bridge to which this port belongs.
    pub(crate) master: Option<u32>,
    /// Whether the link is set up. It may still have no carrier.
    pub(crate) up: bool,
    pub(crate) is_bridge: bool,
    /// The largest packet in bytes.
    pub(crate) mtu: u32,
}

/// The container's end of a veth pair, which is created directly in its namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer<'a> {
    pub(crate) name: &'a str,
    pub(crate) mac: [u8; 6],
    pub(crate) netns: BorrowedFd<'a>,
}

/// The links of one network namespace.
#[derive(Debug)]
pub(crate) struct Links {
    socket: Socket,
}

impl Links {
    /// Opens a socket in the calling thread's network namespace.
    pub(crate) fn open() -> io::Result<Links> {
        Ok(Links {
            socket: Socket::open(Family::Route, 0)?,
        })
    }

    /// Returns the number by which the kernel names the socket.
    pub(crate) fn port(&self) -> io::Result<u32> {
        self.socket.port()
    }

    /// Returns every link.
    pub(crate) fn list(&mut self) -> Result<Vec<Link>> {
        let mut links = Vec::new();
        self.socket
            .dump(
                Message::route(&GetLink(LinkMessage::default()), DUMP),
                |_, payload| {
                    links.extend(parse_link(payload));
                },
            )
            .map_err(|source| Error::system("list the network interfaces", source))?;
        Ok(links)
    }

    /// Returns a link by its name.
    pub(crate) fn get(&mut self, name: &str) -> Result<Link> {
        let mut found = None;
        let message = Message::route(&GetLink(named(name, [])), ACK);
        self.socket
            .dump(message, |_, payload| found = parse_link(payload))
            .map_err(|source| Error::system(format!("query the interface {name}"), source))?;
        found.ok_or_else(|| {
            Error::Invalid(format!(
                "the kernel did not respond to the query about the interface {name}"
            ))
        })
    }

    /// Waits until the link has a carrier. The kernel detects a new carrier with a delay of up to a second, and drops
    /// packets until then. A query about the link makes the kernel detect it at once.
    pub(crate) fn wait_for_carrier(&mut self, name: &str) -> Result<()> {
        self.get(name).map(|_| ())
    }

    /// Creates a bridge that is not up yet. It has a fixed MAC address, because otherwise the address would change with
    /// the ports.
    pub(crate) fn add_bridge(&mut self, name: &str, mac: [u8; 6], mtu: Option<u32>) -> Result<()> {
        let settings = InfoData::Bridge(vec![InfoBridge::MulticastSnooping(false)]);
        let mut bridge = named(
            name,
            [
                LinkAttribute::Address(mac.into()),
                link_info(InfoKind::Bridge, settings),
            ],
        );
        bridge.attributes.extend(mtu.map(LinkAttribute::Mtu));
        self.create(bridge, format!("create the bridge {name}"))
    }

    /// Creates a veth pair in one request: the host's end is up and a port of the bridge, if there is one; the other end is in its
    /// namespace.
    pub(crate) fn add_port(
        &mut self,
        name: &str,
        bridge: Option<u32>,
        mtu: Option<u32>,
        peer: &Peer,
    ) -> Result<()> {
        let mut inner = named(
            peer.name,
            [
                LinkAttribute::Address(peer.mac.into()),
                LinkAttribute::NetNsFd(peer.netns.as_raw_fd()),
            ],
        );
        inner.attributes.extend(mtu.map(LinkAttribute::Mtu));
        let pair = link_info(InfoKind::Veth, InfoData::Veth(vec![InfoVeth::Peer(inner)]));
        let mut port = named(name, [pair]);
        port.attributes
            .extend(bridge.map(LinkAttribute::Controller));
        port.attributes.extend(mtu.map(LinkAttribute::Mtu));
        self.create(
            set_up(port),
            format!("create the interface {} and its port {name}", peer.name),
        )
    }

    /// Removes links, and ignores missing ones. Each removal waits until all processors have released the link. So
    /// several links are put into a group, which the kernel removes with a single wait.
    pub(crate) fn remove(&mut self, names: &[&str], group: u32) -> Result<()> {
        let what = || format!("remove the interfaces {}", names.join(", "));
        let group = || [LinkAttribute::Group(group)];
        let messages = match names {
            [] => return Ok(()),
            [name] => vec![DelLink(named(name, []))],
            _ => names
                .iter()
                .map(|name| NewLink(named(name, group())))
                .chain([DelLink(link_message(0, group()))])
                .collect(),
        };
        let messages = messages
            .iter()
            .map(|message| Message::route(message, ACK))
            .collect();
        let gone = rustix::io::Errno::NODEV.raw_os_error();
        self.socket
            .request(messages, Some(gone))
            .map_err(|(_, source)| Error::system(what(), source))
    }

    /// Sends the requests. Objects that already exist are not an error.
    pub(crate) fn apply(&mut self, requests: Requests) -> Result<()> {
        self.apply_unless(rustix::io::Errno::EXIST, requests)
    }

    /// Sends the requests, and ignores the error `tolerated`.
    pub(crate) fn apply_unless(
        &mut self,
        tolerated: rustix::io::Errno,
        requests: Requests,
    ) -> Result<()> {
        let purposes = requests.purposes;
        self.socket
            .request(requests.messages, Some(tolerated.raw_os_error()))
            .map_err(|(index, source)| {
                Error::system(purposes.get(index).cloned().unwrap_or_default(), source)
            })
    }

    fn create(&mut self, link: LinkMessage, purpose: String) -> Result<()> {
        let message = Message::route(&NewLink(link), ACK | CREATE | EXCL);
        self.socket
            .request(vec![message], None)
            .map_err(|(_, source)| Error::system(purpose, source))
    }
}

/// Describes a link. With index 0, the attributes select it.
fn link_message(index: u32, attributes: impl Into<Vec<LinkAttribute>>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.header.index = index;
    message.attributes = attributes.into();
    message
}

fn named(name: &str, attributes: impl Into<Vec<LinkAttribute>>) -> LinkMessage {
    let mut message = link_message(0, attributes);
    message
        .attributes
        .push(LinkAttribute::IfName(name.to_owned()));
    message
}

fn set_up(mut link: LinkMessage) -> LinkMessage {
    (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    link
}

fn link_info(kind: InfoKind, settings: InfoData) -> LinkAttribute {
    LinkAttribute::LinkInfo(vec![LinkInfo::Kind(kind), LinkInfo::Data(settings)])
}

/// Parses a message about a link.
pub(crate) fn parse_link(payload: &[u8]) -> Option<Link> {
    let index = u32::from_ne_bytes(payload.get(4..8)?.try_into().ok()?);
    let flags = u32::from_ne_bytes(payload.get(8..12)?.try_into().ok()?);
    let attributes = attrs(payload.get(16..)?);
    Some(Link {
        index,
        name: attributes.text(IFLA_IFNAME)?.to_owned(),
        alias: attributes.text(IFLA_IFALIAS).map(str::to_owned),
        master: attributes.u32(IFLA_MASTER),
        up: flags & IFF_UP != 0,
        // IFLA_INFO_KIND
        is_bridge: attributes
            .get(IFLA_LINKINFO)
            .and_then(|info| attrs(info).text(1))
            == Some("bridge"),
        mtu: attributes.u32(IFLA_MTU).unwrap_or_default(),
    })
}
