//! The chains for bridged frames, which keep containers from using each other's addresses.

use super::chains::in_set;
use super::names::{Names, ROUTERS, V4, V6};
use super::rule::{Field, Statement};
use super::table::{Chain, Hook, base, rule};

use Field::{ArpSenderIp, ArpSenderMac, EtherSource, Iifname, NeighborTarget, Saddr4, Saddr6};
use Statement::{Accept, Drop, Icmpv6Type, IsEthertype, IsL4Proto, IsLoopback4};

const IPV4: Statement = IsEthertype(0x0800);
const ARP: Statement = IsEthertype(0x0806);
const IPV6: Statement = IsEthertype(0x86dd);
const ICMPV6: Statement = IsL4Proto(58);
const SOLICITATION: Statement = Icmpv6Type(135, 135);
const ADVERTISEMENT: Statement = Icmpv6Type(136, 136);
/// All messages of neighbor discovery, including router advertisements and redirects.
const DISCOVERY: Statement = Icmpv6Type(133, 137);

pub(super) fn chains(names: &Names) -> Vec<Chain> {
    vec![own_addresses(names), between_ports(names)]
}

/// Returns the chain that drops frames from a container unless they come from its own port with its own MAC and IP
/// address. A router may also use IP addresses that are not taken.
fn own_addresses(names: &Names) -> Chain {
    let own = |mac, address, set| in_set(&[Iifname, mac, address], set);
    base(
        "own-addresses",
        ("filter", Hook::Prerouting, -300),
        vec![
            rule([not_a_port(names), Accept]),
            rule([IPV4, own(EtherSource, Saddr4, V4.allowed_sources), Accept]),
            rule([
                ARP,
                own(EtherSource, ArpSenderIp, V4.allowed_sources),
                own(ArpSenderMac, ArpSenderIp, V4.allowed_sources),
                Accept,
            ]),
            rule([IPV6, own(EtherSource, Saddr6, V6.allowed_sources), Accept]),
            rule([IPV4, IsLoopback4(Saddr4), Drop]),
            rule([IPV4, in_set(&[Saddr4], V4.taken), Drop]),
            rule([ARP, in_set(&[ArpSenderIp], V4.taken), Drop]),
            rule([IPV6, in_set(&[Saddr6], V6.taken), Drop]),
            rule([IPV4, router(EtherSource), Accept]),
            rule([ARP, router(EtherSource), router(ArpSenderMac), Accept]),
            rule([IPV6, router(EtherSource), Accept]),
            rule([Drop]),
        ],
    )
}

/// Returns the chain for frames between containers. The host routes their packets, so they only look each other up
/// for link-local addresses, and for routes that lead through a neighbor.
fn between_ports(names: &Names) -> Chain {
    let own = |address, set| in_set(&[Iifname, EtherSource, address], set);
    base(
        "between-ports",
        ("filter", Hook::Forward, -200),
        vec![
            rule([not_a_port(names), Accept]),
            rule([ARP, own(ArpSenderIp, V4.link), Accept]),
            rule([ARP, router(EtherSource), Accept]),
            rule([ARP, Drop]),
            rule([IPV6, ICMPV6, SOLICITATION, own(Saddr6, V6.link), Accept]),
            rule([IPV6, ICMPV6, SOLICITATION, router(EtherSource), Accept]),
            // An advertisement claims its target address, which need not be its source address.
            rule([
                IPV6,
                ICMPV6,
                ADVERTISEMENT,
                own(NeighborTarget, V6.link),
                Accept,
            ]),
            rule([
                IPV6,
                ICMPV6,
                ADVERTISEMENT,
                in_set(&[NeighborTarget], V6.taken),
                Drop,
            ]),
            rule([IPV6, ICMPV6, ADVERTISEMENT, router(EtherSource), Accept]),
            rule([IPV6, ICMPV6, DISCOVERY, Drop]),
        ],
    )
}

fn router(mac: Field) -> Statement {
    in_set(&[Iifname, mac], ROUTERS)
}

fn not_a_port(names: &Names) -> Statement {
    Statement::NameBegins {
        field: Iifname,
        prefix: names.port_prefix(),
        not: true,
    }
}
