//! `orc cluster`: creates a cluster, admits nodes with tokens, and shows the state of all nodes.

mod recovery;
pub(crate) mod settings;
pub(crate) mod tokens;

use std::path::PathBuf;

use client::api::membership::{CreateRequest, NodeOptions};
use client::cluster::problems::Subject;
use client::cluster::view::ClusterView;
use client::cluster::{Role, Timestamp};
use serde_json::{Value, json};

use super::join::{self, NodeFlags};
use super::node;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use client::Client;
use client::failure::{Failure, Outcome};
use client::now_ms;
use client::requests::membership;
use client::requests::membership::short_address;
use client::status::task_text::span;

/// The subcommands of `orc cluster`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a cluster with this machine as its first manager
    #[command(after_help = "\
Examples:
  orc cluster init                          Create a cluster
  orc cluster init --advertise 10.0.0.11    Choose this node's IP address
  orc cluster init --encrypted=false        Do not encrypt container traffic")]
    Init(Box<InitArgs>),
    /// Create, list or revoke join tokens
    #[command(subcommand)]
    #[command(after_help = "\
Examples:
  orc cluster token worker             Print a join command for one worker
  orc cluster token worker --uses 3    Print a join command for three workers
  orc cluster token manager            Print a join command for one manager
  orc cluster token revoke --all       Revoke all join tokens")]
    Token(tokens::TokenCommand),
    /// Show the leader, the quorum, all nodes and all known problems
    Status {
        #[command(flatten)]
        format: Form,
    },
    /// Change cluster settings
    Set(settings::SetArgs),
    /// Manage the cluster's certificate authority (CA)
    #[command(subcommand)]
    Ca(settings::CaCommand),
    /// Back up the cluster state to an encrypted file
    ///
    /// The file includes secrets and the certificate authority (CA), but no volume data. orc prints
    /// the encryption key only once.
    Backup {
        /// Backup file to create
        file: PathBuf,
    },
    /// Restore a cluster from a backup onto this empty machine
    ///
    /// This machine becomes the only manager. Pass a file from `orc cluster backup` to restore the
    /// cluster state, or use `--from` to also restore images and service data from a backup target.
    #[command(after_help = "\
Examples:
  orc cluster restore cluster.backup
      Restore the cluster state from an `orc cluster backup` file
  orc cluster restore --from /mnt/backups
      Restore the cluster state, images and service data from a backup target")]
    Restore(Box<recovery::RestoreArgs>),
    /// Make this node the only manager
    ///
    /// Use this when most managers are permanently lost, or one was reset to a disk snapshot. The
    /// other managers must join again.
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
    /// IP address to listen on [default: all addresses]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    listen: String,
    /// TCP port for communication between nodes
    #[arg(long, default_value_t = membership::PORT)]
    port: u16,
    /// UDP port for container traffic between nodes
    #[arg(long, value_name = "PORT", default_value_t = membership::PORT)]
    data_port: u16,
    /// Encrypt all container traffic between nodes
    ///
    /// Encrypted traffic uses the UDP port after `--data-port`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    encrypted: bool,
    /// IP address range to allocate network subnets from [default: any free range]
    #[arg(
        long,
        value_name = "CIDR",
        default_value = "",
        hide_default_value = true
    )]
    pool: String,
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Init(args) => init(&mut client, args, global, output).await,
        Command::Token(command) => tokens::run(&mut client, command, output).await,
        Command::Status { format } => status(&mut client, format, output).await,
        Command::Set(args) => settings::set(&mut client, args, output).await,
        Command::Ca(settings::CaCommand::Rotate) => settings::rotate(&mut client, output).await,
        Command::Backup { file } => recovery::backup(&mut client, file, output).await,
        Command::Restore(args) => recovery::restore(&mut client, args, global, output).await,
        Command::Recover { force } => recovery::recover(&mut client, *force, global, output).await,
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
    let create = async |client: &mut Client| client.create_cluster(request).await;
    let created = args
        .node
        .become_node(client, create, global, output)
        .await?;
    let address = short_address(&created.address);
    let text = format!("{} created", created.cluster);
    let note = format!("{} is its manager, at {address}", created.name);
    join::show_done("cluster", &text, &note, output);
    args.node.install_service(client, global, output).await?;
    settings::set_encrypted(client, args.encrypted, output).await?;
    join::show_stacks(&stacks, &[], output);
    show_rules(client, output).await?;
    join::show_warnings(&created, output);
    let ttl = tokens::parse_duration(tokens::TOKEN_TTL).map_err(Failure::new)?;
    let token = client
        .add_token(Role::Worker, ttl, 1, Default::default())
        .await?;
    tokens::print_join(&address, &token.to_string(), ttl, 1, output);
    Ok(())
}

/// Names the scheduling rules that a single machine has ignored.
async fn show_rules(client: &mut Client, output: &Output) -> Outcome {
    let stacks = client.list(None).await?;
    let nodes = client.cluster().await?.nodes;
    let rules = nodes
        .first()
        .map(|view| client::cluster_rules(&stacks, &view.node.description));
    if let Some(rules) = rules.filter(|rules| !rules.is_empty()) {
        output.note(&format!(
            "running containers stay, but new ones now need a node that meets these rules:\n  {}",
            rules.join("\n  ")
        ));
    }
    Ok(())
}

async fn status(client: &mut Client, format: &Form, output: &Output) -> Outcome {
    // This takes time, in which the states of nodes may change.
    let problems = client.problems().await?;
    let cluster = client.cluster().await?;
    let outlook = match cluster.group.reachable_leader() {
        Some(_) => client.outlook(output).await,
        None => None,
    };

    let losses = outlook
        .as_ref()
        .map(|outlook| outlook.costs(&cluster))
        .unwrap_or_default();
    let now = Timestamp(now_ms());
    if !format.is_table() {
        let nodes: Value = cluster
            .nodes
            .iter()
            .map(|view| node::row(view, &cluster.group))
            .collect();
        // A worker does not know the setting.
        let node_timeout_ms = Some(client.describe().await?.node_timeout_ms).filter(|ms| *ms > 0);
        let object = json!({
            "NodeTimeoutSeconds": node_timeout_ms.map(|ms| ms / 1_000),
            "ID": cluster.id, "CreatedAt": super::ps::time(cluster.created_at), "Nodes": nodes, "Problems": Vec::from_iter(problems.iter().map(ToString::to_string)),
            "ProblemDetails": Vec::from_iter(problems.iter().map(super::status::problem_json)),
            "Epoch": cluster.group.epoch, "Leader": cluster.group.names(cluster.group.reachable_leader()),
            "Quorum": cluster.group.check_quorum().is_ok(), "Voters": cluster.group.voters().count(),
            "Version": cluster.version.to_string(), "CertExpirySeconds": cluster.certificates.life_ms / 1_000,
            "RootRotationInProgress": cluster.certificates.is_rotating, "Encrypted": cluster.is_encrypted,
            "Losses": losses, "UpgradeInProgress": cluster.group.upgrade_in_progress().is_some(),
        });
        return format.objects(&[object], output);
    }
    output.line(&headline(&cluster, now));
    if let Some(upgrade) = cluster.group.upgrade_in_progress() {
        output.line(&format!("upgrade in progress: {upgrade}"));
    }
    output.table(&machines(&cluster, now));
    let (mut harmless, mut lines) = (Vec::new(), Vec::new());
    for (node, effects) in &losses {
        match effects.is_empty() {
            true => harmless.push(*node),
            false => lines.push(format!("if {node} fails: {}", effects.join("; "))),
        }
    }
    lines.extend(match harmless[..] {
        // Some services do not run now.
        _ if problems
            .iter()
            .any(|problem| matches!(problem.subject, Subject::Service { .. })) =>
        {
            None
        }
        [] => None,
        [node] => Some(format!("if {node} fails: all services continue")),
        _ if lines.is_empty() => Some("if any one node fails: all services continue".to_owned()),
        _ => Some("if any other node fails: all services continue".to_owned()),
    });
    lines.iter().for_each(|line| output.line(line));
    problems.iter().for_each(|problem| output.problem(problem));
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
    if group.is_led_by_other_release() {
        return format!(
            "cluster {}   led by managers with another release",
            cluster.id
        );
    }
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
