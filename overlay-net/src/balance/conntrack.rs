//! Removes UDP flows that lead to the wrong place (`include/uapi/linux/netfilter/nfnetlink_conntrack.h`). The kernel
//! translates a flow by its first packet, and keeps it for as long as the client sends. TCP connections end by themselves.
//!
//! Flows are listed and then deleted one by one. Older kernels cannot delete by a filter, and their filters for IPv6
//! addresses select the opposite.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::link::Links;
use crate::link::tunnel::address;
use crate::netlink::{ACK, DUMP, Family, Message, REQUEST, Socket, attrs, u16_at};
use crate::{Error, Result};

/// Subsystem 1, messages `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE`.
const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_FILTER: u16 = 25;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_FILTER_F_CTA_PROTO_NUM: u32 = 1 << 3;
const UDP: u8 = 17;

/// Describes the UDP flows that a change of the balancer has made wrong.
#[derive(Debug, Default)]
pub(crate) struct StaleFlows {
    /// Backends that were removed.
    pub(crate) backends: BTreeSet<IpAddr>,
    /// Published UDP ports that had no backends. Flows that began then are not translated.
    pub(crate) ports: BTreeSet<u16>,
}

impl StaleFlows {
    /// Removes the flows in the calling thread's namespace, to which `links` must belong.
    pub(crate) fn forget(&self, links: &mut Links) -> Result<()> {
        let mut own = BTreeSet::new();
        if !self.ports.is_empty() {
            own.extend(links.addresses()?.into_iter().map(|(_, ip)| ip));
        }
        // An untranslated flow is answered by the address and port that it was sent to.
        let is_stale = |from: SocketAddr| {
            let is_own = from.ip().is_loopback() || own.contains(&from.ip());
            self.backends.contains(&from.ip()) || (is_own && self.ports.contains(&from.port()))
        };
        for (family, is_v4) in [(2, true), (10, false)] {
            if !self.ports.is_empty() || self.backends.iter().any(|ip| ip.is_ipv4() == is_v4) {
                forget_udp(family, &is_stale)
                    .map_err(|source| Error::system("forget UDP flows", source))?;
            }
        }
        Ok(())
    }
}

/// Removes the UDP flows of an address family for which `is_stale` accepts the source of the replies.
fn forget_udp(family: u8, is_stale: &dyn Fn(SocketAddr) -> bool) -> std::io::Result<()> {
    let mut list = Message::new(GET, REQUEST | DUMP, &[family, 0, 0, 0]);
    list.nest(CTA_TUPLE_ORIG, |m| {
        m.nest(CTA_TUPLE_PROTO, |m| {
            // CTA_PROTO_NUM
            m.attr(1, &[UDP]);
        });
    });
    list.nest(CTA_FILTER, |m| {
        // CTA_FILTER_ORIG_FLAGS, CTA_FILTER_REPLY_FLAGS
        m.attr_u32(1, CTA_FILTER_F_CTA_PROTO_NUM).attr_u32(2, 0);
    });
    let mut socket = Socket::open(Family::Netfilter, 0)?;
    let mut deletions = Vec::new();
    socket.dump(list, |_, flow| {
        if reply_source(flow).is_some_and(is_stale) {
            // The listed attributes identify the flow, with its zone.
            deletions.push(Message::new(DELETE, REQUEST | ACK, flow));
        }
    })?;
    let expired = rustix::io::Errno::NOENT.raw_os_error();
    socket
        .request(deletions, Some(expired))
        .map_err(|(_, error)| error)
}

/// Returns where the replies of a listed flow come from.
fn reply_source(flow: &[u8]) -> Option<SocketAddr> {
    let tuple = attrs(attrs(flow.get(4..)?).get(CTA_TUPLE_REPLY)?);
    let addresses = attrs(tuple.get(CTA_TUPLE_IP)?);
    // CTA_IP_V4_SRC, CTA_IP_V6_SRC
    let ip = address(addresses.get(1).or(addresses.get(3))?)?;
    // CTA_PROTO_SRC_PORT
    let port = u16_at(attrs(tuple.get(CTA_TUPLE_PROTO)?).get(2)?, 0)?;
    Some(SocketAddr::new(ip, u16::from_be(port)))
}
