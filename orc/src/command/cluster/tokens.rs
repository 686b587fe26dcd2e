//! `orc cluster token`: creates, lists and revokes the tokens that admit nodes.

use std::time::Duration;

use client::cluster::{MembershipAction, Role, Timestamp, Token};
use client::docker::joined;
use client::failure::Outcome;
use client::status::task_text::span;
use client::{Client, now_ms};
use serde_json::json;

use crate::command::resource::pairs;
use crate::command::{node, ps};
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// How long a token is valid unless the user chooses another time.
pub(super) const TOKEN_TTL: &str = "1h";

/// The subcommands of `orc cluster token`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a worker token and print the `orc join` command
    Worker(TokenArgs),
    /// Create a manager token and print the `orc join` command
    Manager(TokenArgs),
    /// List join tokens
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
    /// Revoke join tokens, so that no more nodes can join with them
    Revoke {
        /// Revoke all tokens
        #[arg(long, conflicts_with = "id", required_unless_present = "id")]
        all: bool,
        /// ID of the token to revoke
        id: Option<String>,
    },
}

/// Flags of `orc cluster token worker` and `manager`.
#[derive(Debug, clap::Args)]
pub(crate) struct TokenArgs {
    /// Only print the token
    #[arg(short, long)]
    quiet: bool,
    /// Time until the token expires
    #[arg(long, value_name = "DURATION", default_value = TOKEN_TTL, value_parser = parse_duration)]
    ttl: Duration,
    /// Number of nodes that can join with the token
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// Add a placement label to the nodes that join with the token
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
}

pub(super) async fn run(client: &mut Client, command: &TokenCommand, output: &Output) -> Outcome {
    match command {
        TokenCommand::Worker(args) => add_token(client, Role::Worker, args, output).await,
        TokenCommand::Manager(args) => add_token(client, Role::Manager, args, output).await,
        TokenCommand::Ls { format } => list_tokens(client, format, output).await,
        TokenCommand::Revoke { id, .. } => {
            let action = MembershipAction::RevokeToken(id.clone());
            let name = id
                .as_deref()
                .map_or("all tokens".to_owned(), |id| format!("token {id}"));
            client
                .set_membership(&action, &format!("cannot revoke {name}"))
                .await?;
            output.note(&format!("{name} revoked"));
            Ok(())
        }
    }
}

async fn add_token(client: &mut Client, role: Role, args: &TokenArgs, output: &Output) -> Outcome {
    let labels = pairs(&args.label);
    let token = client.add_token(role, args.ttl, args.uses, labels).await?;
    if args.quiet {
        output.line(&token.to_string());
        return Ok(());
    }
    let cluster = client.cluster().await?;
    let managers = cluster.nodes.iter().map(|view| &view.node);
    let managers = managers.filter(|node| node.member.role == Role::Manager);
    let addresses: Vec<String> = managers.filter_map(node::address).collect();
    print_join(
        &addresses.join(","),
        &token.to_string(),
        args.ttl,
        args.uses,
        output,
    );
    Ok(())
}

/// Prints the command that adds a node. Only the command itself is on standard output.
pub(super) fn print_join(address: &str, token: &str, ttl: Duration, uses: u32, output: &Output) {
    let whom = match uses {
        1 => "a node, run this on it".to_owned(),
        _ => format!("up to {uses} nodes, run this on each of them"),
    };
    output.note(&format!("To add {whom} within {}:", in_words(ttl)));
    output.line(&format!("  orc join {address} --token {token}"));
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let parsed = serde_json::from_value::<compose_spec::Duration>(text.into());
    let parsed = parsed.map(compose_spec::Duration::to_std).ok();
    parsed
        .filter(|duration| !duration.is_zero())
        .ok_or_else(|| "expected a duration like `30m` or `24h`".to_owned())
}

/// Returns a duration in its largest unit: `one hour`, `90 minutes`.
pub(super) fn in_words(duration: Duration) -> String {
    const UNITS: [(u64, &str); 3] = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let seconds = duration.as_secs();
    let unit = UNITS
        .iter()
        .find(|(length, _)| seconds.is_multiple_of(*length));
    let (length, unit) = unit.unwrap_or(&(1, "second"));
    match seconds / length {
        1 => format!("one {unit}"),
        count => format!("{count} {unit}s"),
    }
}

async fn list_tokens(client: &mut Client, format: &Form, output: &Output) -> Outcome {
    client.require_cluster_view().await?;
    let (cluster, rules) = (client.cluster().await?, client.rules().await?);
    let now = Timestamp(now_ms());
    let mut table = Table::new(&["ID", "ROLE", "NODES LEFT", "EXPIRES", "LABELS"]);
    let mut rows = Vec::new();
    for (id, token) in &cluster.tokens {
        let expires = expiry(token, now);
        let labels = rules.token_labels.get(id).map(joined).unwrap_or_default();
        rows.push(json!({
            "ID": id, "Role": token.role.to_string(), "Uses": token.uses, "Expires": expires,
            "CreatedAt": ps::time(token.created_at), "ExpiresAt": ps::time(token.expires_at), "Labels": labels,
        }));
        table.row([
            id.clone(),
            token.role.to_string(),
            token.uses.to_string(),
            expires,
            labels,
        ]);
    }
    format.listing(&rows, &table.without_empty_columns(), output)
}

/// Returns when a token expires: `in 58m`, or `12m ago`.
fn expiry(token: &Token, now: Timestamp) -> String {
    match now < token.expires_at {
        true => format!("in {}", span(token.expires_at, now)),
        false => format!("{} ago", span(now, token.expires_at)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_validity_of_a_token_is_written_in_words() {
        let check = |text: &str, expect: &str| {
            let ttl = parse_duration(text).map(in_words);
            assert_eq!(ttl.as_deref(), Ok(expect), "{text}");
        };
        check(TOKEN_TTL, "one hour");
        check("24h", "one day");
        check("90m", "90 minutes");
        check("1h30s", "3630 seconds");
        assert!(parse_duration("0s").is_err() && parse_duration("soon").is_err());
    }

    #[test]
    fn the_expiry_of_a_token_is_in_the_future_or_in_the_past() {
        let token = Token {
            role: Role::Worker,
            secret_hash: String::new(),
            created_at: Timestamp(0),
            expires_at: Timestamp(3_600_000),
            uses: 1,
        };
        assert_eq!(expiry(&token, Timestamp(120_000)), "in 58m");
        assert_eq!(expiry(&token, Timestamp(4_320_000)), "12m ago");
    }
}
