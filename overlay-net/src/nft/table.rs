//! The two tables of an engine: all chains, rules, sets and maps that never change. Pure functions.
//!
//! Only elements change. A key of a `*_be*` map ends in a backend number. The chain for the lookup is named after the
//! number of backends (`any4-3`). It draws a random number below that, so that each backend is equally likely. These
//! chains are created when they are first needed.

use super::chains::{base_chains, family_chains};
use super::names::{
    DATA_PORT, FamilyNames, GUARDED, KEPT_FROM, KEPT_FROM6, KEPT_OUT, KEPT_OUT6, Names, OPEN,
    ROUTED, ROUTERS, SAME, V4, V6, WITHIN,
};
use super::rule::{Family, Field, Rule, Statement};

use Field::{DestPort, EtherSource, Iifname, L4Proto, NfProto, Oifname, Random, Saddr4, Saddr6};

/// `NF_INET_*` hooks; those of the bridge family have the same numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

/// A chain; with a hook it is a base chain whose policy is to accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: String,
    /// Type, hook and priority.
    pub(crate) hook: Option<(&'static str, Hook, i32)>,
    pub(crate) rules: Vec<Rule>,
}

/// The type of a map's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gives {
    /// It is a set.
    Nothing,
    Verdict,
    Mark,
    Address(Family),
    AddressAndPort(Family),
}

/// A set or map, without its elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Set {
    pub(crate) name: &'static str,
    pub(crate) key: Vec<Field>,
    pub(crate) gives: Gives,
}

/// A table without its elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) name: String,
    pub(crate) sets: Vec<Set>,
    pub(crate) chains: Vec<Chain>,
}

/// Returns the chain that sends a connection to one of `slots` backends, where `map` is one of the `*_be*` maps.
pub(crate) fn balance_chain(names: &FamilyNames, map: &'static str, slots: usize) -> Chain {
    let mut fields = match map {
        _ if map == names.vip_be => vec![names.daddr],
        _ if map == names.any_be => vec![L4Proto, DestPort],
        _ => vec![names.daddr, L4Proto, DestPort],
    };
    fields.push(Random(slots as u32));
    let dnat = Statement::Dnat {
        family: names.family,
        fields,
        map,
        port: map != names.vip_be,
    };
    Chain {
        name: balance_chain_name(map, slots),
        hook: None,
        rules: vec![Rule(vec![dnat])],
    }
}

/// Returns the name of this chain.
pub(crate) fn balance_chain_name(map: &str, slots: usize) -> String {
    format!("{}-{slots}", map.replace("_be", "-"))
}

/// Returns the tables of an engine, without elements.
pub(crate) fn skeleton(names: &Names) -> [Table; 2] {
    [inet(names), bridge(names)]
}

fn inet(names: &Names) -> Table {
    let mut sets = vec![
        set(SAME, vec![Iifname, Oifname]),
        set(OPEN, vec![Iifname]),
        set(WITHIN, vec![Iifname, Oifname]),
        set(KEPT_OUT, vec![Saddr4]),
        set(KEPT_OUT6, vec![Field::Saddr6]),
        set(KEPT_FROM, vec![Saddr4, Field::Daddr4]),
        set(KEPT_FROM6, vec![Field::Saddr6, Field::Daddr6]),
        set(GUARDED, vec![NfProto]),
        set(ROUTED, vec![Iifname]),
        set(DATA_PORT, vec![L4Proto, DestPort]),
    ];
    let mut chains = base_chains(names);
    for family in [V4, V6] {
        sets.extend(family_sets(&family));
        chains.extend(family_chains(names, &family));
    }
    Table {
        family: Family::Inet,
        name: names.table(),
        sets,
        chains,
    }
}

fn family_sets(names: &FamilyNames) -> Vec<Set> {
    let family = names.family;
    let slot = Random(0);
    let map = |name, key, gives| Set { name, key, gives };
    let any = vec![L4Proto, DestPort];
    let addr = vec![names.daddr, L4Proto, DestPort];
    let with_slot = |key: &[Field]| [key, &[slot]].concat();
    vec![
        set(names.masquerade, vec![names.saddr]),
        set(names.hairpin, vec![names.saddr, names.daddr]),
        set(names.unprotected, vec![names.daddr]),
        set(names.open_ports, addr.clone()),
        map(names.vip, vec![Iifname, names.daddr], Gives::Verdict),
        map(
            names.vip_be,
            vec![names.daddr, slot],
            Gives::Address(family),
        ),
        set(names.vip_none, vec![Iifname, names.daddr]),
        map(names.any, any.clone(), Gives::Verdict),
        map(names.any_be, with_slot(&any), Gives::AddressAndPort(family)),
        set(names.any_none, any),
        map(names.addr, addr.clone(), Gives::Verdict),
        map(
            names.addr_be,
            with_slot(&addr),
            Gives::AddressAndPort(family),
        ),
        set(names.addr_none, addr.clone()),
        set(names.remote, vec![Iifname, names.daddr]),
        set(names.node, vec![names.saddr]),
        set(names.proxy, vec![names.saddr]),
        set(names.routed, addr.clone()),
        set(names.target, addr),
        set(names.virtual_ip, vec![names.daddr]),
        set(names.underlay, vec![names.saddr]),
        map(names.origin, vec![names.saddr], Gives::Mark),
        set(names.host, vec![names.saddr]),
        set(names.kept_apart, vec![names.saddr]),
        set(names.direct, vec![names.daddr]),
        set(names.encrypted, vec![names.daddr]),
    ]
}

/// Returns the table for bridged frames.
fn bridge(names: &Names) -> Table {
    Table {
        family: Family::Bridge,
        name: names.table(),
        sets: vec![
            set(V4.allowed_sources, vec![Iifname, EtherSource, Saddr4]),
            set(V6.allowed_sources, vec![Iifname, EtherSource, Saddr6]),
            set(V4.link, vec![Iifname, EtherSource, Saddr4]),
            set(V6.link, vec![Iifname, EtherSource, Saddr6]),
            set(ROUTERS, vec![Iifname, EtherSource]),
            set(V4.taken, vec![Saddr4]),
            set(V6.taken, vec![Saddr6]),
        ],
        chains: super::bridge::chains(names),
    }
}

pub(super) fn bridge_name(names: &Names, field: Field, not: bool) -> Statement {
    Statement::NameBegins {
        field,
        prefix: names.bridge_prefix(),
        not,
    }
}

pub(super) fn rule<const N: usize>(statements: [Statement; N]) -> Rule {
    Rule(statements.into())
}

pub(super) fn goto(chain: &str) -> Statement {
    Statement::Goto(chain.to_owned())
}

pub(super) fn chain(name: &str, rules: Vec<Rule>) -> Chain {
    Chain {
        name: name.to_owned(),
        hook: None,
        rules,
    }
}

pub(super) fn base(name: &str, hook: (&'static str, Hook, i32), rules: Vec<Rule>) -> Chain {
    Chain {
        name: name.to_owned(),
        hook: Some(hook),
        rules,
    }
}

fn set(name: &'static str, key: Vec<Field>) -> Set {
    Set {
        name,
        key,
        gives: Gives::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_as_nft_would_print_them() {
        let [inet, bridge] = skeleton(&Names::new("0badcafe"));
        let text = format!("{inet}\n{bridge}");
        assert_eq!(
            text,
            include_str!("skeleton.nft"),
            "the new text is:\n{text}"
        );
    }

    #[test]
    fn a_chain_balances_over_its_slots() {
        let print = |chain: Chain| format!("{}: {}", chain.name, chain.rules[0]);
        assert_eq!(
            print(balance_chain(&V4, V4.vip_be, 3)),
            "vip-4-3: dnat ip to ip daddr . numgen random mod 3 map @vip_be4"
        );
        assert_eq!(
            print(balance_chain(&V6, V6.addr_be, 2)),
            "addr-6-2: dnat ip6 to ip6 daddr . meta l4proto . th dport . numgen random mod 2 map @addr_be6"
        );
    }
}
