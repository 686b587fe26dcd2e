//! Routing rules, which choose another table than the main one for some packets (`include/uapi/linux/fib_rules.h`).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{DelRule, GetRule, NewRule};
use netlink_packet_route::route::RouteProtocol;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::Links;
use super::requests::Requests;
use crate::netlink::{CREATE, DUMP, EXCL, Message, attrs};
use crate::nft::Names;
use crate::nft::names::ENGINE_BITS;
use crate::{Error, Result};

const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_TABLE: u16 = 15;
/// Bytes of `struct fib_rule_hdr`.
const RULE_BODY: usize = 12;
const MAIN_TABLE: u32 = 254;
/// The priority of the first kind of rule. Those of VPN programs come later.
const FIRST: u32 = 90;

/// A routing rule of this engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Policy {
    /// Packets from other nodes use the main table, whatever their mark is.
    Arriving { v6: bool },
    /// Packets with this mark use the table with the same number.
    Answer { v6: bool, mark: u32 },
    /// Packets from this address use [`wireguard_table`].
    Encrypt(Ipv4Addr),
    /// They are dropped if that table is empty, because its device is down.
    Block(Ipv4Addr),
}

/// Returns the routing table that leads into WireGuard.
pub(crate) fn wireguard_table(names: &Names) -> u32 {
    names.marks() | !ENGINE_BITS
}

impl Policy {
    fn message(self, names: &Names) -> RuleMessage {
        let from = |address: Ipv4Addr| RuleAttribute::Source(address.into());
        let (rank, v6, table, selector) = match self {
            Policy::Arriving { v6 } => (0, v6, MAIN_TABLE, RuleAttribute::IifName(names.overlay())),
            Policy::Answer { v6, mark } => (1, v6, mark, RuleAttribute::FwMark(mark)),
            Policy::Encrypt(address) => (2, false, wireguard_table(names), from(address)),
            Policy::Block(address) => (3, false, wireguard_table(names), from(address)),
        };
        let mut message = RuleMessage::default();
        message.header.family = if v6 {
            AddressFamily::Inet6
        } else {
            AddressFamily::Inet
        };
        message.header.src_len = if matches!(selector, RuleAttribute::Source(_)) {
            32
        } else {
            0
        };
        message.header.action = match self {
            Policy::Block(_) => RuleAction::BlackHole,
            _ => RuleAction::ToTable,
        };
        message.attributes = vec![
            RuleAttribute::Priority(FIRST + rank),
            RuleAttribute::Table(table),
            selector,
        ];
        message
    }

    /// Parses a rule, if it belongs to this engine.
    fn parse(payload: &[u8], names: &Names) -> Option<Policy> {
        let (v6, rule) = (
            i32::from(*payload.first()?) == libc::AF_INET6,
            attrs(payload.get(RULE_BODY..)?),
        );
        let table = rule
            .u32(FRA_TABLE)
            .filter(|table| table & ENGINE_BITS == names.marks());
        let from = || table.and(rule.be32(FRA_SRC)).map(Ipv4Addr::from);
        match rule.u32(FRA_PRIORITY)?.checked_sub(FIRST)? {
            0 if rule.text(FRA_IIFNAME)? == names.overlay() => Some(Policy::Arriving { v6 }),
            1 => table.map(|mark| Policy::Answer { v6, mark }),
            2 => from().map(Policy::Encrypt),
            3 => from().map(Policy::Block),
            _ => None,
        }
    }
}

impl Links {
    /// Returns the routing rules of an engine.
    pub(crate) fn policies(&mut self, names: &Names) -> Result<BTreeSet<Policy>> {
        let (mut found, request) = (
            BTreeSet::new(),
            Message::route(&GetRule(Default::default()), DUMP),
        );
        self.socket
            .dump(request, |_, payload| {
                found.extend(Policy::parse(payload, names))
            })
            .map_err(|source| Error::system("list the routing rules", source))?;
        Ok(found)
    }

    pub(crate) fn remove_policies<'a>(
        &mut self,
        names: &Names,
        policies: impl IntoIterator<Item = &'a Policy>,
    ) -> Result<()> {
        let mut requests = Requests::default();
        for policy in policies {
            requests.push(
                &DelRule(policy.message(names)),
                0,
                "remove a routing rule".to_owned(),
            );
        }
        self.apply_unless(rustix::io::Errno::NOENT, requests)
    }
}

impl Requests {
    pub(crate) fn policy(&mut self, names: &Names, policy: Policy) {
        let mut message = policy.message(names);
        // systemd-networkd removes all rules that it does not know, except the kernel's. Removals name no
        // protocol, so that they also match the rules of earlier releases.
        let protocol = RuleAttribute::Protocol(RouteProtocol::Kernel);
        message.attributes.push(protocol);
        self.push(
            &NewRule(message),
            CREATE | EXCL,
            "add a routing rule".to_owned(),
        );
    }
}
