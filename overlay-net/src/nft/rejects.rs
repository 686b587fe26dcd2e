//! Finds forward chains of other programs with a rule that rejects everything that reaches it, as those of firewalld.
//!
//! The engine does not put rules before it: that would override the administrator, and firewalld locks its table. Users
//! get the command instead.

use std::io;

use super::foreign::{ForeignChain, forward_chains, is_of_an_engine};
use super::names::Names;
use super::transaction::GET_RULE;
use crate::Firewall;
use crate::netlink::{DUMP, Message, REQUEST, Socket, attrs};

/// `NF_DROP`.
const DROP: u32 = 0;

/// Returns the first such chain, with the command that lets the packets of containers pass.
pub(crate) fn find(socket: &mut Socket, names: &Names) -> io::Result<Option<Firewall>> {
    let prefix = names.prefix();
    for chain in forward_chains(socket, names)? {
        if !rejects(socket, &chain, &prefix)? {
            continue;
        }
        let ForeignChain {
            table,
            chain,
            family,
            ..
        } = chain;
        if table == "firewalld" {
            return Ok(Some(Firewall {
                name: table,
                command: format!(
                    "firewall-cmd --permanent --zone=trusted --add-interface={prefix}+ && firewall-cmd --reload"
                ),
            }));
        }
        let family = match family {
            2 => "ip",
            10 => "ip6",
            _ => "inet",
        };
        let rules = ["iifname", "oifname"].map(|side| {
            format!("insert rule {family} {table} {chain} {side} \"{prefix}*\" accept")
        });
        return Ok(Some(Firewall {
            name: format!("the firewall chain `{chain}`"),
            command: format!("nft '{}'", rules.join("; ").replace('\'', r"'\''")),
        }));
    }
    Ok(None)
}

/// Returns whether a chain has such a rule, and the administrator has made no exception for the engine's interfaces.
fn rejects(socket: &mut Socket, chain: &ForeignChain, prefix: &str) -> io::Result<bool> {
    let mut request = Message::new(GET_RULE, REQUEST | DUMP, &[chain.family, 0, 0, 0]);
    request.attr_str(1, &chain.table);
    let (mut rejects, mut has_exception) = (false, false);
    socket.dump(request, |_, payload| {
        let rule = attrs(payload.get(4..).unwrap_or(&[]));
        let expressions = rule.get(4).unwrap_or(&[]);
        let effects = attrs(expressions).map(|(_, expression)| expression);
        let effect = effects
            .map(attrs)
            .find(|found| !matches!(found.text(1), Some("counter" | "log")));
        let (kind, data) = effect
            .and_then(|first| first.text(1).zip(first.get(2)))
            .unwrap_or_default();
        // NFTA_IMMEDIATE_DATA, NFTA_DATA_VERDICT
        let verdict = attrs(data)
            .get(2)
            .and_then(|data| attrs(data).get(2))
            .map(attrs);
        let is_final = match kind {
            "immediate" => verdict.and_then(|verdict| verdict.be32(1)) == Some(DROP),
            "target" => attrs(data).text(1) == Some("REJECT"),
            _ => kind == "reject",
        };
        rejects |= is_final && rule.text(2) == Some(&chain.chain);
        let is_named = expressions
            .windows(prefix.len())
            .any(|text| text == prefix.as_bytes());
        // With this default zone of firewalld, all interfaces are trusted.
        let trusts_all = verdict.and_then(|verdict| verdict.text(2)) == Some("filter_FWD_trusted");
        has_exception |= trusts_all || is_named && !is_of_an_engine(rule.get(7));
    })?;
    Ok(rejects && !has_exception)
}
