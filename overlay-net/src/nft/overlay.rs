//! The rules for traffic between the nodes of a cluster. Pure.
//!
//! The node of a connection's client decides whether the client may reach the task. The node of the task accepts members
//! of the task's network, and anyone for published ports.
//!
//! A packet from another node gets a mark that names the node, and says whether it was encrypted. The mark survives when the
//! kernel unwraps the packet. A connection to a published port keeps it, so that the answers are routed back to that node.

use super::chains::{by_family, in_set};
use super::mark::Mark;
use super::names::{DATA_PORT, ENCRYPTED_BIT, ENGINE_BITS, FamilyNames, Names, SAME, V4, V6};
use super::rule::{Field, Rule, Statement};
use super::table::{Chain, Hook, base, bridge_name, chain, goto, rule};

use Field::{DestPort, Iifname, L4Proto, Oifname};
use Statement::{
    Accept, Drop, Established, FromLocal, IsFamily, IsL4Proto, Masquerade, RejectProhibited,
    Return, Translated,
};

const UDP: u8 = 17;
/// The positions of the chains in [`FamilyNames::chains`].
const FROM_OVERLAY: usize = 5;
const OVERLAY_NAT: usize = 6;

/// Matches the device that connects this host to other nodes.
pub(super) fn name(names: &Names, field: Field) -> Statement {
    Statement::NameBegins {
        field,
        prefix: names.overlay_prefix(),
        not: false,
    }
}

/// Returns the rule for packets that other nodes send to this host. The first condition is fast, and excludes most
/// packets.
pub(super) fn to_data_port() -> Rule {
    rule([
        IsL4Proto(UDP),
        in_set(&[L4Proto, DestPort], DATA_PORT),
        goto("from-underlay"),
    ])
}

/// Returns the rule for containers that send packets to the data port of another node. They would leave with the address of
/// this host, so the other node would accept them, with any content and for any network.
pub(super) fn forged(family: &FamilyNames) -> Rule {
    rule([
        IsL4Proto(UDP),
        in_set(&[L4Proto, DestPort], DATA_PORT),
        IsFamily(family.family),
        in_set(&[family.daddr], family.underlay),
        RejectProhibited,
    ])
}

/// Returns the rule for members of internal networks, which only reach members on other nodes.
pub(super) fn within(names: &Names, family: &FamilyNames) -> Rule {
    rule([
        IsFamily(family.family),
        name(names, Oifname),
        in_set(&[Iifname, family.daddr], family.remote),
        goto("to-network"),
    ])
}

/// Returns the rule for members of a network that reach each other directly.
pub(super) fn to_member(family: &FamilyNames) -> Rule {
    rule([
        in_set(&[Iifname, family.daddr], family.remote),
        // The set contains the bridges of networks whose members reach each other.
        in_set(&[Iifname, Iifname], SAME),
        Accept,
    ])
}

/// Returns the rule for the source address of connections to other nodes.
pub(super) fn leaving(names: &Names, family: &FamilyNames) -> Rule {
    rule([name(names, Oifname), goto(family.chains[OVERLAY_NAT])])
}

/// Returns the rule for answers to clients that have connected to another node.
pub(super) fn answer(names: &Names) -> Rule {
    rule([has_mark(ENGINE_BITS, names.marks()), goto("to-origin")])
}

fn has_mark(mask: u32, value: u32) -> Statement {
    Statement::Mark(Mark::Is { mask, value })
}

fn is_not(field: Field, prefix: String) -> Statement {
    Statement::NameBegins {
        field,
        prefix,
        not: true,
    }
}

/// Returns the chains that carry marks from packets to their answers, and keep encrypted traffic from the clear.
fn mark_chains(names: &Names) -> Vec<Chain> {
    let restore = Mark::ConnectionIs {
        mask: ENGINE_BITS,
        value: names.marks(),
    };
    let (mut arrive, mut leave) = (Vec::new(), Vec::new());
    for family in [V4, V6] {
        let (is_family, encrypted) = (
            || IsFamily(family.family),
            |end| in_set(&[end], family.encrypted),
        );
        arrive.extend([family.saddr, family.daddr].map(|end| {
            rule([
                has_mark(ENCRYPTED_BIT, 0),
                is_family(),
                encrypted(end),
                Drop,
            ])
        }));
        arrive.push(rule([
            is_family(),
            in_set(&[family.daddr, L4Proto, DestPort], family.target),
            Statement::Mark(Mark::Save),
        ]));
        // Without its route, a packet would follow the default one.
        leave.push(rule([
            is_family(),
            encrypted(family.daddr),
            is_not(Oifname, names.prefix()),
            Drop,
        ]));
        // So would a VXLAN packet that is on its way into WireGuard, if another program removes the routing rules.
        leave.push(rule([
            is_family(),
            in_set(&[family.daddr], family.node),
            is_not(Oifname, names.overlay_prefix()),
            Drop,
        ]));
    }
    vec![
        // VPN programs overwrite marks at the priority -150, between these two.
        base(
            "arrive",
            ("filter", Hook::Prerouting, -190),
            vec![rule([name(names, Iifname), goto("from-node")])],
        ),
        base(
            "answer",
            ("filter", Hook::Prerouting, -90),
            vec![rule([
                Statement::Mark(restore),
                bridge_name(names, Iifname, false),
                Statement::Mark(Mark::Restore),
            ])],
        ),
        base("leave", ("filter", Hook::Postrouting, 0), leave),
        chain("from-node", arrive),
        // With the mark, the wrapped packet would be routed into the device again.
        chain(
            "to-origin",
            vec![
                rule([name(names, Oifname), Statement::Mark(Mark::Clear), Accept]),
                rule([Drop]),
            ],
        ),
    ]
}

/// Returns the chains of both address families.
pub(super) fn chains(names: &Names) -> Vec<Chain> {
    let from = |family: &FamilyNames| {
        rule([
            IsFamily(family.family),
            Statement::Mark(Mark::LookUp(family.saddr, family.origin)),
            goto("from-origin"),
        ])
    };
    let forged = rule([
        has_mark(ENCRYPTED_BIT, ENCRYPTED_BIT),
        is_not(Iifname, names.wireguard()),
        Drop,
    ]);
    let answer = || rule([Established, Accept]);
    // Other nodes find out from the refusal that their packets arrive.
    let from_node = rule([
        IsFamily(V4.family),
        in_set(&[V4.saddr], V4.node),
        goto("refuse"),
    ]);
    // A forwarded probe is refused only after the chains of all other programs have let it pass.
    let probe = |verdict| {
        rule([
            name(names, Iifname),
            name(names, Oifname),
            IsFamily(V4.family),
            in_set(&[V4.daddr], V4.node),
            verdict,
        ])
    };
    let chains = vec![
        chain("from-underlay", vec![from(&V4), from(&V6), rule([Drop])]),
        chain("from-origin", vec![forged, rule([Accept])]),
        chain("overlay-to-host", vec![answer(), from_node, rule([Drop])]),
        chain(
            "from-overlay",
            [vec![answer(), probe(Accept)], by_family(FROM_OVERLAY)].concat(),
        ),
        base(
            "probe",
            ("filter", Hook::Forward, 10_000),
            vec![probe(goto("refuse"))],
        ),
    ];
    [chains, mark_chains(names)].concat()
}

/// Returns the chains of one address family.
pub(super) fn family_chains(names: &Names, family: &FamilyNames) -> [Chain; 2] {
    let target = [family.daddr, L4Proto, DestPort];
    [
        chain(
            family.chains[FROM_OVERLAY],
            vec![
                rule([in_set(&[Oifname, family.saddr], family.remote), Accept]),
                rule([
                    bridge_name(names, Oifname, false),
                    in_set(&target, family.target),
                    Accept,
                ]),
                rule([Drop]),
            ],
        ),
        // Clients of virtual addresses are members of the network, which the task's node knows. Hosts and containers of the
        // cluster get this node's address, because theirs may belong to the task's node, too.
        chain(
            family.chains[OVERLAY_NAT],
            vec![
                rule([in_set(&[family.original_daddr], family.virtual_ip), Return]),
                rule([Translated, FromLocal, Masquerade]),
                rule([
                    Translated,
                    in_set(&[family.saddr, family.saddr], family.hairpin),
                    Masquerade,
                ]),
                rule([Translated, in_set(&[family.saddr], family.host), Masquerade]),
                rule([in_set(&[family.daddr], family.direct), Return]),
                rule([Translated, Masquerade]),
            ],
        ),
    ]
}
