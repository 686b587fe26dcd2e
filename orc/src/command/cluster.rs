//! `orc cluster`: creates a cluster, admits nodes with tokens, and shows the state of all nodes.

mod recovery;
mod settings;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use client::api::membership::{CreateRequest, NodeOptions};
use client::cluster::view::ClusterView;
use client::cluster::{MembershipAction, Role, Timestamp, Token};
use serde_json::{Value, json};

use super::join::{self, NodeFlags};
use super::node;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use client::Client;
use client::failure::{Failure, Outcome};
use client::membership::short_address;
use client::task_text::span;
use client::{membership, now_ms};

/// How long a token is valid unless the user chooses another time.
const TOKEN_TTL: &str = "1h";

/// The subcommands of `orc cluster`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a cluster with this machine as its manager
    Init(Box<InitArgs>),
    /// Create, list or revoke the tokens that admit nodes
    #[command(subcommand)]
    Token(TokenCommand),
    /// Show the leader, the quorum, all nodes and all known problems
    Status {
        /// Output format: table, json, or a Go template like `{{.ID}}`
        #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = Form::parse)]
        format: Form,
    },
    /// Change the settings of the cluster
    Set(settings::SetArgs),
    /// Manage the certificate authority
    #[command(subcommand)]
    Ca(settings::CaCommand),
    /// Save the state, secrets and certificate authority in an encrypted file
    Backup {
        /// File to create
        file: PathBuf,
    },
    /// Make this empty machine the only manager of the cluster in a backup
    Restore(Box<recovery::RestoreArgs>),
    /// Make this manager the only one, after most managers were lost
    Recover {
        /// Do not ask for confirmation
        #[arg(long)]
        force: bool,
    },
}

/// Flags of `orc cluster init`.
#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Address to accept connections on [default: all]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    listen: String,
    /// TCP port for the other nodes
    #[arg(long, default_value_t = membership::PORT)]
    port: u16,
    /// UDP port for the traffic of containers
    #[arg(long, value_name = "PORT", default_value_t = membership::PORT)]
    data_port: u16,
    /// Encrypt all traffic of containers between nodes, on the UDP port after `--data-port`
    #[arg(long)]
    encrypted: bool,
    /// Range in which networks get their subnets [default: free ones]
    #[arg(
        long,
        value_name = "CIDR",
        default_value = "",
        hide_default_value = true
    )]
    pool: String,
}

/// The subcommands of `orc cluster token`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum TokenCommand {
    /// Print the command that adds a worker
    Worker(TokenArgs),
    /// Print the command that adds a manager
    Manager(TokenArgs),
    /// List tokens
    #[command(alias = "list")]
    Ls {
        /// Output format: table, json (one object per line), or a Go template like `{{.ID}}`
        #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = Form::parse)]
        format: Form,
    },
    /// Revoke tokens, so that they admit no more nodes
    Revoke {
        /// Revoke all tokens
        #[arg(long, conflicts_with = "id", required_unless_present = "id")]
        all: bool,
        /// Id of a token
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
    /// Number of nodes that the token admits
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = Client::connect(&global.dirs()?).await?;
    match command {
        Command::Init(args) => init(&mut client, args, global, output).await,
        Command::Token(command) => token(&mut client, command, output).await,
        Command::Status { format } => status(&mut client, format, output).await,
        Command::Set(args) => settings::set(&mut client, args, output).await,
        Command::Ca(settings::CaCommand::Rotate) => settings::rotate(&mut client, output).await,
        Command::Backup { file } => recovery::backup(&mut client, file, output).await,
        Command::Restore(args) => recovery::restore(&mut client, args, global, output).await,
        Command::Recover { force } => recovery::recover(&mut client, *force, output).await,
    }
}

async fn init(client: &mut Client, args: &InitArgs, global: &Global, output: &Output) -> Outcome {
    let node = NodeOptions {
        listen: args.listen.clone(),
        port: args.port.into(),
        data_port: args.data_port.into(),
        ..args.node.options()
    };
    let request = CreateRequest {
        node: Some(node),
        pool: args.pool.clone(),
    };
    let stacks = join::stack_names(client).await;
    let created = client.create_cluster(request).await?;
    let address = short_address(&created.address);
    let text = format!("{} created", created.cluster);
    let note = format!("{} is its manager, at {address}", created.name);
    join::show_done("cluster", &text, &note, output);
    if args.encrypted {
        settings::set_encrypted(client, true, output).await?;
    } else if created
        .address
        .parse::<SocketAddr>()
        .is_ok_and(|address| is_public(address.ip()))
    {
        output.warning(&format!(
            "{address} is a public address, and others may read the traffic between containers; encrypt it with `orc cluster set --encrypted`"
        ));
    }
    join::show_stacks(&stacks, &[], output);
    join::show_warnings(&created, output);
    args.node.install_service(client, global, output).await?;
    let ttl = parse_duration(TOKEN_TTL).map_err(Failure::new)?;
    let token = client.add_token(Role::Worker, ttl, 1).await?;
    print_join(&address, &token.to_string(), ttl, 1, output);
    Ok(())
}

fn is_public(address: IpAddr) -> bool {
    match address {
        // Providers and VPN programs use 100.64.0.0/10 as a private range (RFC 6598).
        IpAddr::V4(ip) => {
            !(ip.is_private()
                || ip.is_loopback()
                || ip.is_link_local()
                || ip.to_bits() >> 22 == 0x191)
        }
        IpAddr::V6(ip) => ip.segments()[0] >> 13 == 1,
    }
}

async fn token(client: &mut Client, command: &TokenCommand, output: &Output) -> Outcome {
    match command {
        TokenCommand::Worker(args) => add_token(client, Role::Worker, args, output).await,
        TokenCommand::Manager(args) => add_token(client, Role::Manager, args, output).await,
        TokenCommand::Ls { format } => list_tokens(&client.cluster().await?, format, output),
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
    let token = client.add_token(role, args.ttl, args.uses).await?;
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
fn print_join(address: &str, token: &str, ttl: Duration, uses: u32, output: &Output) {
    let whom = match uses {
        1 => "a node, run this on it".to_owned(),
        _ => format!("up to {uses} nodes, run this on each of them"),
    };
    output.note(&format!("To add {whom} within {}:", in_words(ttl)));
    output.line(&format!("  orc join {address} --token {token}"));
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let parsed = serde_json::from_value::<compose_spec::Duration>(text.into());
    let parsed = parsed.map(compose_spec::Duration::to_std).ok();
    parsed
        .filter(|duration| !duration.is_zero())
        .ok_or_else(|| "expected a duration like `30m` or `24h`".to_owned())
}

/// Returns a duration in its largest unit: `one hour`, `90 minutes`.
fn in_words(duration: Duration) -> String {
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

fn list_tokens(cluster: &ClusterView, format: &Form, output: &Output) -> Outcome {
    let now = Timestamp(now_ms());
    let mut table = Table::new(&["ID", "ROLE", "NODES LEFT", "EXPIRES"]);
    let mut rows = Vec::new();
    for (id, token) in &cluster.tokens {
        let expires = expiry(token, now);
        rows.push(json!({
            "ID": id, "Role": token.role.to_string(), "Uses": token.uses, "Expires": expires,
            "CreatedAt": super::ps::time(token.created_at), "ExpiresAt": super::ps::time(token.expires_at),
        }));
        table.row([
            id.clone(),
            token.role.to_string(),
            token.uses.to_string(),
            expires,
        ]);
    }
    format.listing(&rows, &table, output)
}

/// Returns when a token expires: `in 58m`, or `12m ago`.
fn expiry(token: &Token, now: Timestamp) -> String {
    match now < token.expires_at {
        true => format!("in {}", span(token.expires_at, now)),
        false => format!("{} ago", span(now, token.expires_at)),
    }
}

async fn status(client: &mut Client, format: &Form, output: &Output) -> Outcome {
    // This takes time, in which the states of nodes may change.
    let mut problems = client.blocked_links_of_all().await?;
    let cluster = client.cluster().await?;
    let now = Timestamp(now_ms());
    problems.extend(cluster.group.problem_texts());
    problems.extend(membership::problems(&cluster, now));
    problems.extend(client::certificates::problems(&cluster, now));
    problems.extend(cluster.shortages.iter().cloned());
    if !matches!(format, Form::Table) {
        let nodes: Value = cluster
            .nodes
            .iter()
            .map(|view| node::row(view, &cluster.group))
            .collect();
        let object = json!({
            "ID": cluster.id, "CreatedAt": super::ps::time(cluster.created_at), "Nodes": nodes, "Problems": problems,
            "Epoch": cluster.group.epoch, "Leader": cluster.group.names(cluster.group.reachable_leader()),
            "Quorum": cluster.group.check_quorum().is_ok(), "Voters": cluster.group.voters().count(),
            "Version": cluster.version.to_string(), "CertExpirySeconds": cluster.certificates.life_ms.map(|ms| ms / 1_000),
            "RootRotationInProgress": cluster.certificates.is_rotating, "Encrypted": cluster.is_encrypted,
        });
        return format.listing(&[object], &Table::new(&[]), output);
    }
    output.line(&headline(&cluster, now));
    output.data(&machines(&cluster, now).render_within(output.width()));
    problems.iter().for_each(|problem| output.warning(problem));
    Ok(())
}

/// Returns the first line of the status: `cluster 7c1f   leader n1 for 3d   quorum ok: 2 of 3 voters ready   version 0.2`.
fn headline(cluster: &ClusterView, now: Timestamp) -> String {
    let group = &cluster.group;
    if group.recovered_at.is_some() {
        return format!("cluster {}   recovered without this manager", cluster.id);
    }
    let since = span(now, group.leader_since);
    let leader = match group.reachable_leader() {
        Some(leader) => format!("leader {} for {since}", group.names([leader])),
        None => "no leader".to_owned(),
    };
    let quorum = group.check_quorum().map_or("no quorum", |()| "quorum ok");
    let ready = group.voters().filter(|node| group.is_ready(*node)).count();
    let voters = group.voters().count();
    format!(
        "cluster {}   {leader}   {quorum}: {ready} of {voters} voters ready   version {}{}",
        cluster.id,
        cluster.version,
        if cluster.is_encrypted {
            "   encrypted"
        } else {
            ""
        }
    )
}

/// Returns the table of the nodes and their machines.
fn machines(cluster: &ClusterView, now: Timestamp) -> Table {
    let mut table = Table::new(&[
        "NODE", "ROLE", "STATE", "ADDRESS", "VERSION", "CPUS", "MEMORY", "TASKS", "DETAIL",
    ]);
    for view in &cluster.nodes {
        let (node, machine) = (&view.node, &view.node.description);
        table.row([
            node.name().to_owned(),
            cluster
                .group
                .role_of(node.id)
                .map_or_else(|| node.member.role.to_string(), str::to_owned),
            node::state(node),
            node::address(node).unwrap_or_default(),
            machine.program.clone(),
            (machine.cpu_nanos / 1_000_000_000).to_string(),
            super::images::bytes(machine.memory_bytes),
            view.tasks.to_string(),
            node::detail(view, now),
        ]);
    }
    table.without_empty_columns()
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
    fn only_addresses_on_the_internet_are_public() {
        let public = |text: &&str| is_public(text.parse().unwrap());
        assert!(
            ["203.0.113.7", "100.128.0.1", "2001:db8::1"]
                .iter()
                .all(public)
        );
        assert!(
            !["10.0.0.1", "100.64.0.1", "127.0.0.1", "fd00::1", "fe80::1"]
                .iter()
                .any(public)
        );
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
