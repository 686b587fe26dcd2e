//! Rules as values. They print in the syntax of `nft`, so a whole table can be read and tested as text.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::container::{End, Rewrite};
use super::mark::Mark;

/// The protocol family of a table, or of an address translation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Inet,
    Bridge,
    V4,
    V6,
}

impl Family {
    /// `NFPROTO_*`.
    pub(crate) fn number(self) -> u8 {
        match self {
            Family::Inet => 1,
            Family::V4 => 2,
            Family::Bridge => 7,
            Family::V6 => 10,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::Inet => "inet",
            Family::Bridge => "bridge",
            Family::V4 => "ip",
            Family::V6 => "ip6",
        })
    }
}

/// Something of a packet that can be loaded into registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Iifname,
    Oifname,
    /// IPv4 or IPv6.
    NfProto,
    L4Proto,
    DestPort,
    Saddr4,
    Daddr4,
    Saddr6,
    Daddr6,
    /// The destination of the connection's first packet, before address translation.
    OriginalDaddr4,
    OriginalDaddr6,
    EtherSource,
    ArpSenderMac,
    ArpSenderIp,
    /// The address that an IPv6 neighbor advertisement claims.
    NeighborTarget,
    /// A number below this one, drawn with equal probability. `nft` cannot say this inside a key; the kernel can:
    /// every part of a key is just the next register.
    Random(u32),
}

impl Field {
    /// Bytes it occupies in a key, padded to whole registers.
    pub(crate) fn padded_len(self) -> usize {
        match self {
            Field::Iifname | Field::Oifname => 16,
            Field::Saddr6 | Field::Daddr6 | Field::OriginalDaddr6 | Field::NeighborTarget => 16,
            Field::EtherSource | Field::ArpSenderMac => 8,
            _ => 4,
        }
    }

    /// The number userspace gives to this type of data; only listings use it.
    pub(crate) fn datatype(self) -> u32 {
        match self {
            Field::Iifname | Field::Oifname => 41,
            Field::NfProto => 2,
            Field::L4Proto => 12,
            Field::DestPort => 13,
            Field::Saddr4 | Field::Daddr4 | Field::OriginalDaddr4 | Field::ArpSenderIp => 7,
            Field::Saddr6 | Field::Daddr6 | Field::OriginalDaddr6 | Field::NeighborTarget => 8,
            Field::EtherSource | Field::ArpSenderMac => 9,
            Field::Random(_) => 19,
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Field::Iifname => "iifname",
            Field::Oifname => "oifname",
            Field::NfProto => "meta nfproto",
            Field::L4Proto => "meta l4proto",
            Field::DestPort => "th dport",
            Field::Saddr4 => "ip saddr",
            Field::Daddr4 => "ip daddr",
            Field::Saddr6 => "ip6 saddr",
            Field::Daddr6 => "ip6 daddr",
            Field::OriginalDaddr4 => "ct original ip daddr",
            Field::OriginalDaddr6 => "ct original ip6 daddr",
            Field::EtherSource => "ether saddr",
            Field::ArpSenderMac => "arp saddr ether",
            Field::ArpSenderIp => "arp saddr ip",
            Field::NeighborTarget => "icmpv6 taddr",
            Field::Random(modulus) => return write!(f, "numgen random mod {modulus}"),
        })
    }
}

/// One condition or action of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Statement {
    /// The interface's name begins so.
    NameBegins {
        field: Field,
        prefix: String,
        not: bool,
    },
    /// The packet arrived on another interface than `lo`.
    NotFromLo,
    /// The interface, incoming or outgoing, is in this device group.
    InGroup {
        field: Field,
        group: u32,
    },
    /// The packet is IPv4 or IPv6 (in an `inet` table).
    IsFamily(Family),
    /// The frame carries this ethertype (in a `bridge` table).
    IsEthertype(u16),
    /// The transport protocol has this number.
    IsL4Proto(u8),
    /// ICMPv6 type is between these, both included.
    Icmpv6Type(u8, u8),
    /// An IPv4 address is in 127.0.0.0/8.
    IsLoopback4(Field),
    /// The IPv6 destination is `::1`.
    ToLoopback6,
    /// The destination is, or is not, an address of this machine.
    ToLocal {
        not: bool,
    },
    /// The source is an address of this machine.
    FromLocal,
    /// Tests or sets a mark.
    Mark(Mark),
    /// The packet belongs, or relates, to a connection that exists.
    Established,
    /// The connection's destination was translated.
    Translated,
    /// The concatenation of the fields is in the set.
    In {
        fields: Vec<Field>,
        set: &'static str,
    },
    /// Continues in the chain that the map contains for the key. Does nothing if the key is missing.
    Vmap {
        fields: Vec<Field>,
        map: &'static str,
    },
    /// Sends the connection to the address in the map.
    Dnat {
        family: Family,
        fields: Vec<Field>,
        map: &'static str,
        port: bool,
    },
    /// Gives the packet the address of the interface it leaves through.
    Masquerade,
    /// Changes the port of a container's DNS server.
    Rewrite(Rewrite),
    /// The source or the destination is this address.
    IsAddress {
        end: End,
        address: IpAddr,
    },
    /// The destination port has this number.
    ToPort(u16),
    /// Sends the connection to this address and, unless it is 0, to this port.
    DnatTo(SocketAddr),
    /// Gives the packet to the transparent socket of its connection, or else to the one that listens on this port.
    Intercept(u16),
    /// Answers with a TCP reset.
    RejectReset,
    /// Answers with ICMP port-unreachable.
    RejectPort,
    /// Answers with ICMP administratively-prohibited.
    RejectProhibited,
    Accept,
    Drop,
    Return,
    Goto(String),
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Statement::NameBegins { field, prefix, not } => {
                write!(f, "{field} {}\"{prefix}*\"", if *not { "!= " } else { "" })
            }
            Statement::NotFromLo => f.write_str("iifname != \"lo\""),
            Statement::InGroup {
                field: Field::Oifname,
                group,
            } => write!(f, "oifgroup {group}"),
            Statement::InGroup { group, .. } => write!(f, "iifgroup {group}"),
            Statement::IsFamily(Family::V4) => f.write_str("meta nfproto ipv4"),
            Statement::IsFamily(_) => f.write_str("meta nfproto ipv6"),
            Statement::IsEthertype(0x0800) => f.write_str("ether type ip"),
            Statement::IsEthertype(0x0806) => f.write_str("ether type arp"),
            Statement::IsEthertype(0x86dd) => f.write_str("ether type ip6"),
            Statement::IsEthertype(other) => write!(f, "ether type {other:#06x}"),
            Statement::IsL4Proto(6) => f.write_str("meta l4proto tcp"),
            Statement::IsL4Proto(17) => f.write_str("meta l4proto udp"),
            Statement::IsL4Proto(58) => f.write_str("meta l4proto icmpv6"),
            Statement::IsL4Proto(other) => write!(f, "meta l4proto {other}"),
            Statement::Icmpv6Type(from, to) if from == to => write!(f, "icmpv6 type {from}"),
            Statement::Icmpv6Type(from, to) => write!(f, "icmpv6 type {from}-{to}"),
            Statement::IsLoopback4(field) => write!(f, "{field} 127.0.0.0/8"),
            Statement::ToLoopback6 => f.write_str("ip6 daddr ::1"),
            Statement::ToLocal { not } => {
                write!(f, "fib daddr type {}local", if *not { "!= " } else { "" })
            }
            Statement::FromLocal => f.write_str("fib saddr type local"),
            Statement::Mark(mark) => mark.fmt(f),
            Statement::Established => f.write_str("ct state established,related"),
            Statement::Translated => f.write_str("ct status dnat"),
            Statement::In { fields, set } => write!(f, "{} @{set}", Concat(fields)),
            Statement::Vmap { fields, map } => write!(f, "{} vmap @{map}", Concat(fields)),
            Statement::Dnat {
                family,
                fields,
                map,
                ..
            } => {
                write!(f, "dnat {family} to {} map @{map}", Concat(fields))
            }
            Statement::Masquerade => f.write_str("masquerade"),
            Statement::Rewrite(rewrite) => rewrite.fmt(f),
            Statement::IsAddress { end, address } => write_address(f, *end, *address),
            Statement::ToPort(port) => write!(f, "th dport {port}"),
            Statement::DnatTo(to) if to.port() == 0 => write!(f, "dnat to {}", to.ip()),
            Statement::DnatTo(to) => write!(f, "dnat to {to}"),
            Statement::Intercept(port) => write!(f, "tproxy to :{port}"),
            Statement::RejectReset => f.write_str("reject with tcp reset"),
            Statement::RejectPort => f.write_str("reject with icmpx port-unreachable"),
            Statement::RejectProhibited => f.write_str("reject with icmpx admin-prohibited"),
            Statement::Accept => f.write_str("accept"),
            Statement::Drop => f.write_str("drop"),
            Statement::Return => f.write_str("return"),
            Statement::Goto(chain) => write!(f, "goto {chain}"),
        }
    }
}

fn write_address(f: &mut fmt::Formatter<'_>, end: End, address: IpAddr) -> fmt::Result {
    let family = if address.is_ipv4() { "ip" } else { "ip6" };
    let end = if end == End::Source { "saddr" } else { "daddr" };
    write!(f, "{family} {end} {address}")
}

struct Concat<'a>(&'a [Field]);

impl fmt::Display for Concat<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, field) in self.0.iter().enumerate() {
            write!(f, "{}{field}", if index == 0 { "" } else { " . " })?;
        }
        Ok(())
    }
}

/// Conditions and actions, from left to right; the first condition that fails ends the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule(pub(crate) Vec<Statement>);

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, statement) in self.0.iter().enumerate() {
            write!(f, "{}{statement}", if index == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}
