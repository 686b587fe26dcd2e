//! `orc join`: makes this machine a node of a cluster.

use std::io::IsTerminal;
use std::time::Instant;

use client::api::membership::{JoinRequest, MembershipReply, NodeOptions};

use super::resource::pairs;
use crate::global::Global;
use crate::output::Output;
use client::Client;
use client::failure::{Context, Failure, Outcome};
use client::step::Step;

/// Flags of `orc join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc join 10.0.0.11 --token TOKEN    Join the cluster of this manager
  orc join 10.0.0.11 --token -        Read the token from standard input")]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Join token from `orc cluster token`; `-` reads it from standard input
    ///
    /// A node that is rejoining its cluster does not need a token.
    #[arg(long, env = "ORC_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Add a placement label to this node
    ///
    /// If you join with a worker token, the label takes effect only after you confirm it with
    /// `orc node set` on a manager.
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Declare a generic resource of this node, such as `gpu=2`
    #[arg(long, value_name = "NAME=VALUE")]
    resource: Vec<String>,
    /// Recreate the containers of a local stack that conflicts with the cluster
    #[arg(long, value_name = "STACK")]
    recreate: Vec<String>,
    /// Join even though this machine loses its users, stored secrets or other settings
    #[arg(long)]
    drop_protections: bool,
    /// Manager addresses: `HOST` or `HOST:PORT`
    #[arg(required = true, value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<String>,
}

/// Flags that `orc cluster init` and `orc join` have in common.
#[derive(Debug, clap::Args)]
pub(super) struct NodeFlags {
    /// Node name [default: the hostname]
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// IP address that other nodes use to reach this node [default: auto-detected]
    ///
    /// By default, orc chooses the address from this machine's routing table.
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    advertise: String,
    /// IP address for container traffic [default: the `--advertise` address]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    data_addr: String,
    /// Do not install the engine as a system service
    #[arg(long)]
    no_install: bool,
}

impl NodeFlags {
    pub(super) fn options(&self) -> NodeOptions {
        NodeOptions {
            name: self.name.clone(),
            advertise: self.advertise.clone(),
            data_address: self.data_addr.clone(),
            ..NodeOptions::default()
        }
    }

    /// Installs the engine as a system service, so that the node returns after a reboot. If that fails, the machine is
    /// still a node, so this only warns.
    pub(super) async fn install_service(
        &self,
        client: &mut Client,
        global: &Global,
        output: &Output,
    ) -> Outcome {
        if self.no_install {
            return Ok(());
        }
        let Some(dirs) = global.site()?.dirs() else {
            output.note(
                "run `orc engine install` on that host, so that the node returns after a reboot",
            );
            return Ok(());
        };
        match crate::local::install_if_possible(dirs) {
            Ok(None) => return Ok(()),
            Ok(Some(file)) => output.note(&format!(
                "installed the engine as a system service: `{}`",
                file.display()
            )),
            Err(failure) => output.warning(&failure.in_one_line()),
        }
        // The service manager has started another engine.
        *client = global.connect().await?;
        Ok(())
    }

    /// Runs a request that makes this machine a node. A slow engine may become one although the request times out, and
    /// then needs its system service all the same.
    pub(super) async fn become_node(
        &self,
        client: &mut Client,
        request: impl AsyncFnOnce(&mut Client) -> Outcome<MembershipReply>,
        global: &Global,
        output: &Output,
    ) -> Outcome<MembershipReply> {
        let was_node = global.site()?.is_node();
        let result = request(client).await;
        if result.is_err() && !was_node && global.site()?.is_node() {
            output.note("this machine has become a node, but its engine is not ready yet");
            // The first error is the one to report.
            let _ = self.install_service(client, global, output).await;
        }
        result
    }
}

/// Joins a cluster.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let start = Instant::now();
    let request = JoinRequest {
        addresses: args.addresses.clone(),
        token: secret_from(args.token.as_deref().unwrap_or_default(), "token")?,
        node: Some(NodeOptions {
            labels: pairs(&args.label).into_iter().collect(),
            resources: pairs(&args.resource).into_iter().collect(),
            ..args.node.options()
        }),
        recreate: args.recreate.clone(),
        drops_protections: args.drop_protections,
    };
    let mut client = global.connect().await?;
    if let Some((stack, source, _)) = client.followed_stacks().await.pop()
        && !global.site()?.is_node()
    {
        let hint = format!(
            "run `orc git rm {source}`, join, and add it again with `--adopt`; its stacks keep running"
        );
        return Err(Failure::new(format!(
            "cannot join: stack `{stack}` is managed by source `{source}`"
        ))
        .hint(hint));
    }
    let stacks = stack_names(&mut client).await;
    let join = async |client: &mut Client| client.join_cluster(request).await;
    let joined = args
        .node
        .become_node(&mut client, join, global, output)
        .await?;
    let text = format!("joined {}", joined.cluster);
    show_done(&joined.name, &text, &elapsed(start), output);
    show_stacks(&stacks, &args.recreate, output);
    show_warnings(&joined, output);
    args.node.install_service(&mut client, global, output).await
}

/// Returns a token or key, or reads it from standard input: the arguments of a program are visible to all users.
pub(super) fn secret_from(flag: &str, what: &str) -> Outcome<String> {
    if flag != "-" {
        return Ok(flag.to_owned());
    }
    if std::io::stdin().is_terminal() {
        crate::output::raw::stderr(&format!("Enter the {what}: "));
    }
    let mut line = String::new();
    std::io::stdin()
        .read_line(&mut line)
        .doing(|| format!("cannot read the {what} from standard input"))?;
    match line.trim() {
        "" => Err(Failure::new(format!(
            "standard input does not contain a {what}"
        ))),
        secret => Ok(secret.to_owned()),
    }
}

/// Shows a line of progress for a finished operation.
pub(super) fn show_done(label: &str, text: &str, note: &str, output: &Output) {
    let mut renderer = output.progress();
    renderer.update(label, Step::done(label, text, note.to_owned()));
    renderer.finish();
}

/// Returns the stacks that a single machine brings into a cluster.
pub(super) async fn stack_names(client: &mut Client) -> Vec<String> {
    let is_single = client
        .describe()
        .await
        .is_ok_and(|this| this.cluster.is_empty());
    // The request that follows reports an engine that does not answer.
    let stacks = if is_single {
        client.list(None).await.ok()
    } else {
        None
    };
    let names = stacks.into_iter().flatten().map(|stack| stack.name);
    names
        .filter(|name| !name.is_standalone())
        .map(|name| name.0)
        .collect()
}

pub(super) fn show_stacks(stacks: &[String], recreated: &[String], output: &Output) {
    for name in stacks {
        let containers = if recreated.contains(name) {
            "new"
        } else {
            "the same"
        };
        output.note(&format!(
            "stack `{name}` now belongs to the cluster, with {containers} containers"
        ));
    }
}

pub(super) fn show_warnings(reply: &MembershipReply, output: &Output) {
    reply
        .warnings
        .iter()
        .for_each(|warning| output.warning(warning));
}

/// Returns the time since `start`: `0.9s`.
pub(super) fn elapsed(start: Instant) -> String {
    format!("{:.1}s", start.elapsed().as_secs_f64())
}
