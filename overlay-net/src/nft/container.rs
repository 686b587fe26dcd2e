//! The table inside a container's network namespace. It leads port 53 of 127.0.0.11 to the ports that the engine's DNS
//! server listens on, so that the container can use port 53 itself.
//!
//! The rules rewrite packets without connection tracking, which would cost every packet of the container. The kernel
//! allows that only outside of user namespaces, so other users and stacks with a user namespace get address translation.

use std::fmt;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

use crate::netlink::{self, Socket};
use crate::spec::Protocol;
use crate::{Error, Result};

use super::rule::{Family, Rule, Statement};
use super::table::{Chain, Hook};
use super::transaction::Transaction;

/// Where containers find their DNS server: the address that Docker uses, which programs know.
pub(crate) const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const DNS_PORT: u16 = 53;
/// The server's port with address translation. The kernel remembers it for each client, so the next engine needs the same.
pub(crate) const TRANSLATED_PORT: u16 = 61_053;

const TABLE: &str = "orc-dns";
/// Before the raw table (-300) and connection tracking (-200).
const PRIORITY: i32 = -310;

/// The end of a packet that is the DNS server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Source,
    Destination,
}

/// Replaces the port of the DNS server in packets to it or from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rewrite {
    pub(super) protocol: Protocol,
    pub(super) end: End,
    pub(super) from: u16,
    pub(super) to: u16,
}

impl fmt::Display for Rewrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rewrite {
            protocol, from, to, ..
        } = self;
        let (address, port) = match self.end {
            End::Source => ("saddr", "sport"),
            End::Destination => ("daddr", "dport"),
        };
        write!(
            f,
            "ip {address} {DNS_ADDRESS} {protocol} {port} {from} notrack {protocol} {port} set {to}"
        )
    }
}

/// Leads port 53 of the DNS server's address to these ports, in the calling thread's network namespace.
///
/// The rules last as long as the returned descriptor is open. Until then `nft flush ruleset` in the container, which
/// many firewall scripts begin with, leaves them alone.
pub(crate) fn redirect_dns(udp: u16, tcp: u16, is_translated: bool) -> Result<OwnedFd> {
    let socket = Socket::open(netlink::Family::Netfilter, 0);
    let mut socket = socket.map_err(|source| Error::system("open nftables netlink", source))?;
    let chain = if is_translated {
        translating_chain(udp, tcp)
    } else {
        chain(udp, tcp)
    };
    let mut owned = Transaction::new();
    owned.add_owned_table(Family::V4, TABLE);
    owned.add_chain(Family::V4, TABLE, &chain);
    if let Err(error) = owned.commit(&mut socket) {
        tracing::debug!(
            "tables without an owner are used, because this kernel is older than 5.12: {error}"
        );
        let mut plain = Transaction::new();
        plain.remove_table(Family::V4, TABLE);
        plain.add_bare_table(Family::V4, TABLE);
        plain.add_chain(Family::V4, TABLE, &chain);
        plain.commit(&mut socket)?;
    }
    Ok(socket.into())
}

fn translating_chain(udp: u16, tcp: u16) -> Chain {
    let rules = [(Protocol::Udp, udp), (Protocol::Tcp, tcp)].map(|(protocol, port)| {
        Rule(vec![
            Statement::IsAddress {
                end: End::Destination,
                address: DNS_ADDRESS.into(),
            },
            Statement::IsL4Proto(super::data::protocol_number(protocol)),
            Statement::ToPort(DNS_PORT),
            Statement::DnatTo((DNS_ADDRESS, port).into()),
        ])
    });
    super::table::base("output", ("nat", Hook::Output, -110), rules.into())
}

fn chain(udp: u16, tcp: u16) -> Chain {
    let rules = [(Protocol::Udp, udp), (Protocol::Tcp, tcp)]
        .into_iter()
        .flat_map(|(protocol, port)| {
            let query = Rewrite {
                protocol,
                end: End::Destination,
                from: DNS_PORT,
                to: port,
            };
            let answer = Rewrite {
                protocol,
                end: End::Source,
                from: port,
                to: DNS_PORT,
            };
            [query, answer].map(|rewrite| Rule(vec![Statement::Rewrite(rewrite)]))
        });
    // Both directions are output: client and server are in the same namespace.
    Chain {
        name: "output".to_owned(),
        hook: Some(("filter", Hook::Output, PRIORITY)),
        rules: rules.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_and_answers_are_rewritten() {
        let rules: Vec<String> = chain(4001, 4002)
            .rules
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            rules,
            [
                "ip daddr 127.0.0.11 udp dport 53 notrack udp dport set 4001",
                "ip saddr 127.0.0.11 udp sport 4001 notrack udp sport set 53",
                "ip daddr 127.0.0.11 tcp dport 53 notrack tcp dport set 4002",
                "ip saddr 127.0.0.11 tcp sport 4002 notrack tcp sport set 53",
            ]
        );
    }
}
