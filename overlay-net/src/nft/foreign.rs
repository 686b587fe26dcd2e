//! Tables of other programs: forward chains that drop by default, the engine's rules in them, and tables of other
//! engines and users.
//!
//! An accept in the engine's own table does not override a drop in another table, because it only ends its own base
//! chain. So `iptables -P FORWARD DROP` (Docker, ufw) stops the engine's packets unless that chain accepts them. Chains
//! of `iptables-nft` are normal nftables chains and can be changed over netlink. Those of the legacy `ip_tables` module
//! cannot.

use std::collections::BTreeSet;
use std::io;

use crate::netlink::{DUMP, Message, REQUEST, Socket, attrs};

use super::names::{GUARDED, Names, TABLE_PREFIX};
use super::routing::{USER_CHAINS, USER_TABLE, user_table};
use super::rule::{Family, Field, Rule, Statement};
use super::transaction::{
    DEL_CHAIN, DEL_ELEMENTS, DEL_RULE, DEL_SET, DEL_TABLE, GET_CHAIN, GET_ELEMENTS, GET_RULE,
    GET_SET, GET_TABLE, NEW_CHAIN, NEW_RULE, Transaction, comment_bytes,
};

const FORWARD_HOOK: u32 = 2;
const POLICY_DROP: u32 = 0;
/// `NFPROTO_INET`, `NFPROTO_IPV4`, `NFPROTO_IPV6`: the families whose forward chains see routed packets.
const ROUTED: [u8; 3] = [1, 2, 10];

/// A base chain of the forward hook that belongs to another program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForeignChain {
    pub(crate) family: u8,
    pub(crate) table: String,
    pub(crate) chain: String,
    pub(crate) drops: bool,
}

/// All base chains of the forward hook in tables that are not an engine's or made for users' rules.
pub(crate) fn forward_chains(socket: &mut Socket, names: &Names) -> io::Result<Vec<ForeignChain>> {
    let mut found = Vec::new();
    let foreign = |table: &str| {
        table != USER_TABLE && table != names.table() && !is_table_of_another(table, names)
    };
    socket.dump(
        Message::new(GET_CHAIN, REQUEST | DUMP, &[0; 4]),
        |_, payload| {
            found.extend(parse_chain(payload).filter(|chain| foreign(&chain.table)));
        },
    )?;
    Ok(found)
}

fn parse_chain(payload: &[u8]) -> Option<ForeignChain> {
    let family = *payload.first()?;
    let chain = attrs(payload.get(4..)?);
    let hook = attrs(chain.get(4)?).be32(1)?;
    (hook == FORWARD_HOOK && ROUTED.contains(&family)).then_some(())?;
    Some(ForeignChain {
        family,
        table: chain.text(1)?.to_owned(),
        chain: chain.text(3)?.to_owned(),
        drops: chain.be32(5) == Some(POLICY_DROP),
    })
}

/// How a reported change affects the engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Damage {
    #[default]
    None,
    /// A rule may follow the engine's rules in another program's chain, or the host has a new address.
    Order,
    /// Something may be missing, so a check is needed.
    Perhaps,
    /// Part of the engine's tables was removed.
    Content,
}

/// Judges one report of `NFNLGRP_NFTABLES` about a change that somebody else made.
pub(crate) fn damage(kind: u16, payload: &[u8], names: &Names) -> Damage {
    let content = attrs(payload.get(4..).unwrap_or(&[]));
    // The table's name is the first attribute of all these messages.
    let ours = content.text(1) == Some(&names.table());
    let our_rule = kind == DEL_RULE && content.get(7) == Some(&comment_bytes(&names.table()));
    match kind {
        DEL_TABLE | DEL_CHAIN | DEL_RULE | DEL_SET | DEL_ELEMENTS if ours => Damage::Content,
        // A chain of others drops from now on.
        NEW_CHAIN if parse_chain(payload).is_some_and(|chain| chain.drops) => Damage::Perhaps,
        NEW_RULE if !is_of_an_engine(content.get(7)) => Damage::Order,
        // Our rule in such a chain is gone.
        _ if our_rule => Damage::Perhaps,
        _ => Damage::None,
    }
}

/// Returns how many of this engine's tables exist.
pub(crate) fn own_tables(socket: &mut Socket, names: &Names) -> io::Result<usize> {
    Ok(tables(socket)?
        .iter()
        .filter(|table| **table == names.table())
        .count())
}

/// The rules of a foreign chain in their order.
#[derive(Debug, Default)]
struct Rules {
    /// Handles of this engine's rules.
    own: Vec<u64>,
    /// Whether one of them precedes a rule of the administrator, or follows the start of the policy.
    is_misplaced: bool,
    /// The handle of the first of the rules at the end of the chain that only carry out its policy.
    policy_start: Option<u64>,
}

/// The chains with which ufw logs, rejects and tracks the packets that none of its rules has matched.
const UFW_POLICY_CHAINS: [&[u8]; 3] = [
    b"-after-logging-forward\0",
    b"-reject-forward\0",
    b"-track-forward\0",
];

fn carries_out_policy(expressions: &[u8]) -> bool {
    let contains = |text: &[u8]| expressions.windows(text.len()).any(|part| part == text);
    contains(b"ufw") && UFW_POLICY_CHAINS.into_iter().any(contains)
}

fn rules(socket: &mut Socket, chain: &ForeignChain, names: &Names) -> io::Result<Rules> {
    let mut request = Message::new(GET_RULE, REQUEST | DUMP, &[chain.family, 0, 0, 0]);
    request.attr_str(1, &chain.table).attr_str(2, &chain.chain);
    let comment = comment_bytes(&names.table());
    let mut found = Rules::default();
    socket.dump(request, |_, payload| {
        let rule = attrs(payload.get(4..).unwrap_or(&[]));
        if rule.text(1) != Some(&chain.table) || rule.text(2) != Some(&chain.chain) {
            return;
        }
        let handle = rule.get(3).and_then(|handle| handle.try_into().ok());
        let handle = handle.map(u64::from_be_bytes);
        if rule.get(7) == Some(&comment) {
            found.own.extend(handle);
            found.is_misplaced |= found.policy_start.is_some();
        } else if carries_out_policy(rule.get(4).unwrap_or(&[])) {
            found.policy_start = found.policy_start.or(handle);
        } else if !is_of_an_engine(rule.get(7)) {
            found.is_misplaced |= !found.own.is_empty();
            found.policy_start = None;
        }
    })?;
    Ok(found)
}

/// Whether a rule's comment is one that an engine writes.
pub(super) fn is_of_an_engine(comment: Option<&[u8]>) -> bool {
    // Two bytes of type and length come before the text.
    comment
        .and_then(|comment| comment.get(2..))
        .is_some_and(|text| text.starts_with(TABLE_PREFIX.as_bytes()))
}

/// The rules that let this engine's packets through a foreign chain; our own chains still judge them.
pub(crate) fn pass_rules(names: &Names) -> Vec<Rule> {
    let prefixes = [names.bridge_prefix(), names.overlay_prefix()];
    let ours = prefixes.into_iter().flat_map(|prefix| {
        [Field::Iifname, Field::Oifname].map(|field| Statement::NameBegins {
            field,
            prefix: prefix.clone(),
            not: false,
        })
    });
    ours.map(|ours| Rule(vec![ours, Statement::Accept]))
        .collect()
}

/// Overrides the policy of chains that drop by default: accepts our packets just before the policy, so that each explicit
/// `drop` of the administrator applies. Returns how many chains were changed.
pub(crate) fn pass_through(socket: &mut Socket, names: &Names) -> crate::Result<usize> {
    let list = |source| crate::Error::system("list the packet filter's chains", source);
    let mut changed = 0;
    for chain in forward_chains(socket, names)
        .map_err(list)?
        .iter()
        .filter(|chain| chain.drops)
    {
        let found = rules(socket, chain, names).map_err(list)?;
        let wanted = pass_rules(names);
        if found.own.len() == wanted.len() && !found.is_misplaced {
            continue;
        }
        let mut transaction = Transaction::new();
        for handle in found.own {
            transaction.remove_rule(chain.family, &chain.table, &chain.chain, handle);
        }
        for rule in &wanted {
            transaction.add_foreign_rule(chain, found.policy_start, rule, &names.table());
        }
        transaction.commit(socket)?;
        changed += 1;
    }
    Ok(changed)
}

/// Removes the engine's rules from all chains of other programs.
pub(crate) fn withdraw(socket: &mut Socket, names: &Names) -> crate::Result<()> {
    let list = |source| crate::Error::system("list the packet filter's chains", source);
    for chain in forward_chains(socket, names).map_err(list)? {
        let mut transaction = Transaction::new();
        for handle in rules(socket, &chain, names).map_err(list)?.own {
            transaction.remove_rule(chain.family, &chain.table, &chain.chain, handle);
        }
        transaction.commit(socket)?;
    }
    Ok(())
}

/// The address families, by their `NFPROTO_*` numbers, for which another engine turned on forwarding.
pub(crate) fn guarded_by_others(socket: &mut Socket, names: &Names) -> io::Result<BTreeSet<u8>> {
    let mut found = BTreeSet::new();
    for table in tables(socket)?
        .into_iter()
        .filter(|table| is_table_of_another(table, names))
    {
        let mut request = Message::new(
            GET_ELEMENTS,
            REQUEST | DUMP,
            &[Family::Inet.number(), 0, 0, 0],
        );
        request.attr_str(1, &table).attr_str(2, GUARDED);
        let dumped = socket.dump(request, |_, payload| {
            let list = attrs(payload.get(4..).unwrap_or(&[])).get(3).unwrap_or(&[]);
            // NFTA_SET_ELEM_KEY, NFTA_DATA_VALUE
            let keys = attrs(list)
                .filter_map(|(_, element)| attrs(attrs(element).get(1)?).get(1)?.first());
            found.extend(keys);
        });
        match dumped {
            // An older engine's table has no such set, and a table can disappear meanwhile.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(found)
}

/// Creates the table for users' rules, unless there is one.
pub(crate) fn add_user_table(socket: &mut Socket) -> crate::Result<()> {
    let list = |source| crate::Error::system("list the packet filter's tables", source);
    if tables(socket)
        .map_err(list)?
        .iter()
        .any(|table| table == USER_TABLE)
    {
        return Ok(());
    }
    let mut transaction = Transaction::new();
    transaction.add_table(&user_table());
    transaction.commit(socket)
}

/// Removes the table for users' rules if it is as it was created, and no other engine is there.
pub(crate) fn remove_unused_user_table(socket: &mut Socket, names: &Names) -> crate::Result<()> {
    let list = |source| crate::Error::system("list the packet filter's tables", source);
    let found = tables(socket).map_err(list)?;
    let present = found.iter().any(|table| table == USER_TABLE);
    if !present || found.iter().any(|table| is_table_of_another(table, names)) {
        return Ok(());
    }
    if is_used(socket).map_err(list)? {
        return Ok(());
    }
    let mut transaction = Transaction::new();
    transaction.remove_table(Family::Inet, USER_TABLE);
    transaction.commit(socket)
}

/// Whether the users' table has a rule, a set or a chain that somebody added.
fn is_used(socket: &mut Socket) -> io::Result<bool> {
    let mut used = false;
    for kind in [GET_RULE, GET_SET, GET_CHAIN] {
        let mut request = Message::new(kind, REQUEST | DUMP, &[Family::Inet.number(), 0, 0, 0]);
        request.attr_str(1, USER_TABLE);
        socket.dump(request, |_, payload| {
            let object = attrs(payload.get(4..).unwrap_or(&[]));
            let created = kind == GET_CHAIN
                && object
                    .text(3)
                    .is_some_and(|name| USER_CHAINS.contains(&name));
            used |= object.text(1) == Some(USER_TABLE) && !created;
        })?;
    }
    Ok(used)
}

/// The names of all tables; those of an engine come twice.
fn tables(socket: &mut Socket) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    socket.dump(
        Message::new(GET_TABLE, REQUEST | DUMP, &[0; 4]),
        |_, payload| {
            found.extend(
                payload
                    .get(4..)
                    .and_then(|table| attrs(table).text(1))
                    .map(str::to_owned),
            );
        },
    )?;
    Ok(found)
}

fn is_table_of_another(table: &str, names: &Names) -> bool {
    let id = table.strip_prefix(TABLE_PREFIX);
    let is_engine =
        id.is_some_and(|id| id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    is_engine && table != names.table()
}
