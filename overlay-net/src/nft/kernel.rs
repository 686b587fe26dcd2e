//! The parts of nftables that a kernel may lack. That of WSL2 has no tables for bridges, and before 6.6.114 no `fib` in `inet` tables.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::chains::in_set;
use super::names::{V4, V6};
use super::rule::{Family, Field, Rule, Statement};
use super::table::{Chain, Gives, Set, Table, chain, goto, rule, skeleton};
use super::{Datum, Element, Names, Transaction, Value};
use crate::netlink::Socket;

/// The sets with the addresses of the host, which stand in for `fib`.
const LOCAL: [&str; 2] = ["local4", "local6"];

/// The parts that orc can do without.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lacks {
    /// Each port gets a [filter](crate::link::port_filter) in place of that table.
    pub(crate) bridge_table: bool,
    pub(crate) fib: bool,
}

impl Lacks {
    /// Tries each part in a table that is removed in the same transaction. That takes time, so callers wait for a failure first.
    pub(crate) fn probe(socket: &mut Socket, name: &str) -> Lacks {
        let mut fails = |table| {
            let name = format!("{name}-probe");
            let table = Table { name, ..table };
            let mut transaction = Transaction::new();
            transaction.add_table(&table);
            transaction.remove_table(table.family, &table.name);
            transaction.commit(socket).is_err()
        };
        // A kernel may refuse the family, its hooks, or only one of its expressions.
        let [_, bridge] = skeleton(&Names::new("00000000"));
        let with_fib = Table {
            family: Family::Inet,
            chains: vec![chain("probe", vec![rule([Statement::FromLocal])])],
            ..bridge.clone()
        };
        Lacks {
            bridge_table: fails(bridge),
            fib: fails(with_fib),
        }
    }

    /// Returns a table as this kernel can have it.
    pub(crate) fn adapt(self, mut table: Table) -> Option<Table> {
        match table.family {
            Family::Bridge if self.bridge_table => return None,
            Family::Inet if self.fib => {
                let sets = LOCAL.into_iter().zip([V4.daddr, V6.daddr]);
                table.sets.extend(sets.map(|(name, field)| Set {
                    name,
                    key: vec![field],
                    gives: Gives::Nothing,
                }));
                table.chains = table.chains.into_iter().flat_map(without_fib).collect();
            }
            _ => {}
        }
        Some(table)
    }
}

/// Replaces the content of the sets that stand in for `fib` in a table.
pub(crate) fn set_local(transaction: &mut Transaction, table: &str, all: &BTreeSet<IpAddr>) {
    let element = |ip: &IpAddr| {
        let set = LOCAL[usize::from(ip.is_ipv6())];
        Element::new(set, vec![Datum::ip(*ip)], Value::None)
    };
    for set in LOCAL {
        transaction.flush_set(Family::Inet, table, set);
    }
    let elements = Vec::from_iter(all.iter().map(element));
    transaction.add_elements(Family::Inet, table, &elements);
}

/// Returns chains that look addresses up in sets. The rules after `fib daddr type != local return` move to a chain of their own.
fn without_fib(mut original: Chain) -> Vec<Chain> {
    let mut chains = Vec::new();
    let unless_local = rule([Statement::ToLocal { not: true }, Statement::Return]);
    if original.rules.first() == Some(&unless_local) {
        let name = format!("{}-local", original.name);
        chains.push(chain(&name, original.rules.split_off(1)));
        original.rules = vec![rule([Statement::ToLocal { not: false }, goto(&name)])];
    }
    original.rules = original.rules.into_iter().flat_map(lookups).collect();
    chains.push(original);
    chains
}

/// Returns a rule for each way in which an address can be local.
fn lookups(original: Rule) -> Vec<Rule> {
    let mut statements = original.0.iter().enumerate();
    let found = statements.find_map(|(at, statement)| match statement {
        Statement::ToLocal { not: false } => Some((at, [Field::Daddr4, V6.daddr])),
        Statement::FromLocal => Some((at, [Field::Saddr4, Field::Saddr6])),
        _ => None,
    });
    let Some((at, [v4, v6])) = found else {
        return vec![original];
    };
    let ways = [
        (Family::V4, in_set(&[v4], LOCAL[0])),
        (Family::V4, Statement::IsLoopback4(v4)),
        (Family::V6, in_set(&[v6], LOCAL[1])),
    ];
    Vec::from_iter(ways.map(|(family, lookup)| {
        let mut statements = original.0.clone();
        statements.splice(at..=at, [Statement::IsFamily(family), lookup]);
        Rule(statements)
    }))
}

/// Returns the options of the kernel's configuration that a refused request may need.
pub(crate) fn options_for(purpose: &str) -> Vec<&'static str> {
    let all = [
        ("nftables netlink", "CONFIG_NETFILTER_NETLINK"),
        ("add the table", "CONFIG_NF_TABLES_INET"),
        ("add the chain", "CONFIG_NFT_NAT"),
        ("nat ", "CONFIG_NFT_NAT"),
        ("`ct ", "CONFIG_NFT_CT"),
        (" ct ", "CONFIG_NFT_CT"),
        ("masquerade", "CONFIG_NFT_MASQ"),
        ("reject", "CONFIG_NFT_REJECT_INET"),
        ("numgen", "CONFIG_NFT_NUMGEN"),
        ("redirect", "CONFIG_NFT_REDIR"),
        ("tproxy", "CONFIG_NFT_TPROXY"),
        ("create the bridge", "CONFIG_BRIDGE"),
        ("and its port", "CONFIG_VETH"),
        ("macvlan interface", "CONFIG_MACVLAN"),
        ("ipvlan interface", "CONFIG_IPVLAN"),
        ("create the VLAN", "CONFIG_VLAN_8021Q"),
        ("queue of port", "CONFIG_NET_SCH_INGRESS"),
        ("frames of port", "CONFIG_NET_CLS_BPF"),
    ];
    let found = all.into_iter().filter(|(words, _)| purpose.contains(words));
    let mut options = Vec::from_iter(found.map(|(_, option)| option));
    options.dedup();
    options
}
