//! The tables on both sides of the relay's cable.

use std::net::IpAddr;

use super::container::End;
use super::data::protocol_number;
use super::kernel::Lacks;
use super::rule::{Family, Field, Rule, Statement};
use super::table::{Chain, Hook, Table, base, rule};
use super::transaction::Transaction;
use crate::netlink::{self, Socket};
use crate::spec::Protocol;
use crate::{Error, Result};

pub(crate) const TABLE: &str = "relay";

/// Gives all connections to the relay's sockets at `port`.
pub(crate) fn intercept(port: u16) -> Result<()> {
    let rules = Vec::from_iter(protocols().map(|is| rule([is, Statement::Intercept(port)])));
    install(&[base(
        "prerouting",
        ("filter", Hook::Prerouting, -150),
        rules,
    )])
}

/// Leads connections of containers with their gateway to `host`, and shows those from there as coming from the gateway.
pub(crate) fn stand_in_for_host(cable: &str, host: &[IpAddr]) -> Result<()> {
    let family =
        |ip: &IpAddr| Statement::IsFamily(if ip.is_ipv4() { Family::V4 } else { Family::V6 });
    let (mut to_host, mut from_host) = (Vec::<Rule>::new(), Vec::new());
    for ip in host {
        to_host.extend(protocols().map(|is| {
            let from_network = Statement::NameBegins {
                field: Field::Iifname,
                prefix: cable.to_owned(),
                not: true,
            };
            rule([
                from_network,
                family(ip),
                is,
                Statement::ToLocal { not: false },
                Statement::DnatTo((*ip, 0).into()),
            ])
        }));
        from_host.push(rule([
            family(ip),
            Statement::IsAddress {
                end: End::Source,
                address: *ip,
            },
            Statement::Masquerade,
        ]));
    }
    // These come before the engine's chains, so that containers reach published ports only as the host offers them.
    install(&[
        base("prerouting", ("nat", Hook::Prerouting, -110), to_host),
        base("postrouting", ("nat", Hook::Postrouting, 90), from_host),
    ])
}

fn protocols() -> [Statement; 2] {
    [Protocol::Tcp, Protocol::Udp].map(|protocol| Statement::IsL4Proto(protocol_number(protocol)))
}

fn install(chains: &[Chain]) -> Result<()> {
    let socket = Socket::open(netlink::Family::Netfilter, 0);
    let mut socket = socket.map_err(|source| Error::system("open nftables netlink", source))?;
    let table = Table {
        family: Family::Inet,
        name: TABLE.to_owned(),
        sets: Vec::new(),
        chains: chains.to_vec(),
    };
    let add = |socket: &mut Socket, lacks: Lacks| {
        let mut transaction = Transaction::new();
        (lacks.adapt(table.clone()).iter()).for_each(|table| transaction.add_table(table));
        transaction.commit(socket)
    };
    add(&mut socket, Lacks::default()).or_else(|_| {
        let lacks = Lacks::probe(&mut socket, TABLE);
        add(&mut socket, lacks)
    })
}
