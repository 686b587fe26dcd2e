//! The chains and rules of an engine's table for IP packets.

use super::data::protocol_number;
use super::names::{
    FamilyNames, KEPT_FROM, KEPT_FROM6, KEPT_OUT, KEPT_OUT6, Names, OPEN, SAME, V4, V6, WITHIN,
};
use super::overlay;
use super::routing::{between_others, guard_rule};
use super::rule::{Family, Field, Rule, Statement};
use super::table::{Chain, Hook, base, bridge_name, chain, goto, rule};
use crate::spec::Protocol;

use Field::{Daddr4, DestPort, Iifname, L4Proto, Oifname, Saddr4};

/// Returns the chains of both families: first those for address translation and for traffic to the host.
pub(super) fn base_chains(names: &Names) -> Vec<Chain> {
    let mut chains = host_chains(names);
    chains.extend(forward_chains(names));
    chains.extend(overlay::chains(names));
    chains
}

/// Returns the chains for address translation and for traffic to the host.
fn host_chains(names: &Names) -> Vec<Chain> {
    use Statement::{Accept, Drop, Established, IsLoopback4, NotFromLo, RejectProhibited};
    vec![
        // Address translation comes before the kernel's own check that only this host sends to 127.0.0.0/8.
        base(
            "guard",
            ("filter", Hook::Prerouting, -300),
            vec![rule([
                NotFromLo,
                Statement::IsFamily(Family::V4),
                IsLoopback4(Daddr4),
                Drop,
            ])],
        ),
        base("prerouting", ("nat", Hook::Prerouting, -100), by_family(0)),
        base("output", ("nat", Hook::Output, -100), by_family(1)),
        base("postrouting", ("nat", Hook::Postrouting, 100), by_family(2)),
        // This precedes the host's firewall, which would drop the probes of other nodes. An accept here does not bypass it.
        base(
            "input",
            ("filter", Hook::Input, -300),
            vec![
                overlay::to_data_port(),
                rule([bridge_name(names, Iifname, false), goto("network-to-host")]),
                rule([overlay::name(names, Iifname), goto("overlay-to-host")]),
                rule([goto("to-host")]),
            ],
        ),
        chain(
            "network-to-host",
            vec![
                rule([Established, Accept]),
                rule([
                    Statement::IsFamily(Family::V4),
                    in_set(&[Saddr4], KEPT_OUT),
                    RejectProhibited,
                ]),
                rule([
                    Statement::IsFamily(Family::V6),
                    in_set(&[Field::Saddr6], KEPT_OUT6),
                    RejectProhibited,
                ]),
                rule([in_set(&[Iifname], OPEN), goto("to-host")]),
                rule([RejectProhibited]),
            ],
        ),
        chain("to-host", by_family(3)),
    ]
}

/// Returns the chains for forwarded traffic.
fn forward_chains(names: &Names) -> Vec<Chain> {
    use Statement::{Accept, Established, IsL4Proto, RejectPort, RejectProhibited, RejectReset};
    vec![
        base(
            "forward",
            ("filter", Hook::Forward, 0),
            vec![
                rule([bridge_name(names, Iifname, false), goto("from-network")]),
                rule([overlay::name(names, Iifname), goto("from-overlay")]),
                rule([bridge_name(names, Oifname, false), goto("to-network")]),
                rule([overlay::name(names, Oifname), goto("to-network")]),
                guard_rule(),
            ],
        ),
        chain(
            "from-network",
            vec![
                overlay::answer(names),
                rule([Established, Accept]),
                rule([in_set(&[Iifname], OPEN), goto("from-open-network")]),
                rule([in_set(&[Iifname, Oifname], WITHIN), goto("to-network")]),
                overlay::within(names, &V4),
                overlay::within(names, &V6),
                rule([RejectProhibited]),
            ],
        ),
        chain(
            "from-open-network",
            vec![
                rule([bridge_name(names, Oifname, false), goto("to-network")]),
                rule([overlay::name(names, Oifname), goto("to-network")]),
                rule([
                    Statement::IsFamily(Family::V4),
                    in_set(&[Saddr4, Daddr4], KEPT_FROM),
                    RejectProhibited,
                ]),
                rule([
                    Statement::IsFamily(Family::V6),
                    in_set(&[Field::Saddr6, Field::Daddr6], KEPT_FROM6),
                    RejectProhibited,
                ]),
                apart_from_nodes(&V4),
                apart_from_nodes(&V6),
                overlay::forged(&V4),
                overlay::forged(&V6),
                rule([Accept]),
            ],
        ),
        chain(
            "to-network",
            [vec![rule([Established, Accept])], by_family(4)].concat(),
        ),
        between_others(),
        chain(
            "refuse",
            vec![
                rule([IsL4Proto(protocol_number(Protocol::Tcp)), RejectReset]),
                rule([RejectPort]),
            ],
        ),
    ]
}

fn apart_from_nodes(family: &FamilyNames) -> Rule {
    rule([
        Statement::IsFamily(family.family),
        in_set(&[family.saddr], family.kept_apart),
        in_set(&[family.daddr], family.host),
        Statement::RejectProhibited,
    ])
}

/// Returns rules that continue in the chain of the packet's address family.
pub(super) fn by_family(index: usize) -> Vec<Rule> {
    vec![
        rule([Statement::IsFamily(Family::V4), goto(V4.chains[index])]),
        rule([Statement::IsFamily(Family::V6), goto(V6.chains[index])]),
    ]
}

pub(super) fn in_set(fields: &[Field], set: &'static str) -> Statement {
    Statement::In {
        fields: fields.to_vec(),
        set,
    }
}

/// Returns the chains of one address family.
pub(super) fn family_chains(names: &Names, family: &FamilyNames) -> Vec<Chain> {
    let [
        container_nat,
        host_nat,
        source_nat,
        no_backend,
        to_network,
        ..,
    ] = family.chains;
    let vip = Statement::Vmap {
        fields: vec![Iifname, family.daddr],
        map: family.vip,
    };
    let addr = [family.daddr, L4Proto, DestPort];
    // Without a translation, the packet is for the host, which rejects it.
    let apart = rule([
        in_set(&[family.saddr], family.kept_apart),
        Statement::Return,
    ]);
    let mut chains = vec![
        chain(
            container_nat,
            vec![rule([vip]), apart, rule([goto(host_nat)])],
        ),
        chain(host_nat, host_nat_rules(family)),
        chain(source_nat, source_nat_rules(names, family)),
        chain(
            no_backend,
            vec![
                rule([in_set(&addr, family.addr_none), goto("refuse")]),
                rule([
                    in_set(&[L4Proto, DestPort], family.any_none),
                    goto("refuse"),
                ]),
            ],
        ),
        chain(to_network, to_network_rules(names, family)),
    ];
    chains.extend(overlay::family_chains(names, family));
    chains
}

/// Returns the rules that translate the destination of packets to published ports.
fn host_nat_rules(family: &FamilyNames) -> Vec<Rule> {
    let mut rules = vec![rule([Statement::ToLocal { not: true }, Statement::Return])];
    if family.family != Family::V4 {
        // The kernel drops the reply to ::1 from another device; a proxy answers there.
        rules.push(rule([Statement::ToLoopback6, Statement::Return]));
    }
    rules.push(rule([Statement::Vmap {
        fields: vec![family.daddr, L4Proto, DestPort],
        map: family.addr,
    }]));
    rules.push(rule([Statement::Vmap {
        fields: vec![L4Proto, DestPort],
        map: family.any,
    }]));
    rules
}

/// Returns the rules that replace the source of packets with an address of the host.
fn source_nat_rules(names: &Names, family: &FamilyNames) -> Vec<Rule> {
    let mut rules = vec![
        overlay::leaving(names, family),
        rule([
            in_set(&[family.saddr, family.daddr], family.hairpin),
            Statement::Masquerade,
        ]),
        rule([
            in_set(&[family.saddr], family.masquerade),
            bridge_name(names, Oifname, true),
            Statement::Masquerade,
        ]),
    ];
    if family.family == Family::V4 {
        rules.push(rule([
            Statement::IsLoopback4(Saddr4),
            bridge_name(names, Oifname, false),
            Statement::Masquerade,
        ]));
    }
    rules
}

/// Returns the rules for packets to a container.
fn to_network_rules(names: &Names, family: &FamilyNames) -> Vec<Rule> {
    use Statement::{Accept, Drop, RejectProhibited, Translated};
    let addr = [family.daddr, L4Proto, DestPort];
    vec![
        rule([
            in_set(&[Iifname, family.daddr], family.vip_none),
            goto("refuse"),
        ]),
        rule([Translated, Accept]),
        rule([in_set(&[Iifname, Oifname], SAME), Accept]),
        overlay::to_member(family),
        // Only on a bridge is the source address checked.
        rule([
            bridge_name(names, Iifname, false),
            in_set(&[family.saddr], family.proxy),
            in_set(&addr, family.routed),
            Accept,
        ]),
        rule([bridge_name(names, Iifname, false), RejectProhibited]),
        rule([in_set(&[family.daddr], family.unprotected), Accept]),
        rule([in_set(&addr, family.open_ports), Accept]),
        rule([Drop]),
    ]
}
