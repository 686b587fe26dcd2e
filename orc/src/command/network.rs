//! `orc network`: networks of all stacks, and those that users create by hand.

use client::cluster::compose_spec;
use client::cluster::view::NetworkView;
use client::cluster::{NetworkName, NetworkSpec, PoolFlags, ResourceAction};

use super::resource::{self, Filter, Resource};
use crate::global::Global;
use crate::limits::NETWORK_WAIT;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use client::Client;
use client::docker::network::{details, driver, row};
use client::failure::{Failure, Outcome};
use client::status::watch::StackWatch;

/// Commands for networks.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a network that does not belong to a stack
    Create(Box<CreateArgs>),
    /// List networks
    #[command(alias = "list")]
    Ls {
        /// Only print network names
        #[arg(short, long)]
        quiet: bool,
        /// Filter networks by `name=`, `driver=`, `label=` or `dangling=true`
        #[arg(short, long, value_name = "KEY=VALUE", value_parser = Filter::parse)]
        filter: Vec<Filter>,
        #[command(flatten)]
        format: Form,
        /// Accepted for compatibility; names are never truncated
        #[arg(long, hide = true)]
        no_trunc: bool,
    },
    /// Show details of networks as JSON
    Inspect {
        /// Output format: `json`, `jsonl`, or a Go template such as `{{.Driver}}`
        #[arg(short, long, value_name = "FORMAT", default_value = "json", value_parser = Form::parse)]
        format: Form,
        /// Networks to inspect
        #[arg(required = true)]
        networks: Vec<String>,
    },
    /// Remove networks that no service uses
    #[command(alias = "remove")]
    Rm {
        /// Do not fail if a network does not exist
        #[arg(short, long)]
        force: bool,
        /// Networks to remove
        #[arg(required = true)]
        networks: Vec<String>,
    },
    /// Remove all networks that no service uses
    Prune {
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
        /// Only remove networks that match `label=`, `label!=` or `until=`
        #[arg(long, value_name = "KEY=VALUE", value_parser = Filter::parse_prune)]
        filter: Vec<Filter>,
    },
}

/// Flags of `orc network create`.
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Accepted for compatibility; containers of any stack can always attach
    #[arg(long)]
    attachable: bool,
    /// Reserve an IP address for a host that orc does not manage
    #[arg(long, value_name = "NAME=ADDRESS")]
    aux_address: Vec<String>,
    /// Network driver
    #[arg(short, long, default_value = "bridge", value_parser = ["bridge", "overlay", "macvlan", "ipvlan"])]
    driver: String,
    /// Gateway IP address for a subnet
    #[arg(long, value_name = "ADDRESS")]
    gateway: Vec<String>,
    /// Block access to and from other networks
    #[arg(long)]
    internal: bool,
    /// Allocate container IP addresses from this part of a subnet
    #[arg(long, value_name = "CIDR")]
    ip_range: Vec<String>,
    /// Assign IPv4 addresses
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = clap::ArgAction::Set)]
    ipv4: bool,
    /// Assign IPv6 addresses
    #[arg(long)]
    ipv6: bool,
    /// Add a label
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Set a driver option, such as `parent=eth0` for `macvlan` and `ipvlan`
    #[arg(short, long, value_name = "NAME=VALUE")]
    opt: Vec<String>,
    /// Subnet in CIDR notation [default: a free subnet]
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<String>,
    /// Name of the network
    network: String,
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Create(args) => create(&mut client, args, global, output).await,
        Command::Ls {
            quiet,
            filter,
            format,
            ..
        } => {
            let mut networks = client.resources().await?.networks;
            client.warn_if_stale(output);
            networks.retain(|view| resource::passes(filter, &as_resource(view)));
            list(&networks, *quiet, format, output)
        }
        Command::Inspect { format, networks } => {
            let all = client.resources().await?.networks;
            let (found, result) = resource::find("network", networks, &all, name, output);
            format.details(&found.into_iter().map(details).collect::<Vec<_>>(), output)?;
            result
        }
        Command::Rm { force, networks } => {
            let mut names = networks.clone();
            if *force {
                let all = client.resources().await?.networks;
                names.retain(|name| all.iter().any(|view| self::name(view) == name));
            }
            remove(&mut client, &names, output).await
        }
        Command::Prune { force, filter } => {
            if !force {
                global.confirm("Remove all networks that no service uses?")?;
            }
            prune(&mut client, filter, output).await
        }
    }
}

/// Removes the networks that no service uses.
pub(super) async fn prune(client: &mut Client, filter: &[Filter], output: &Output) -> Outcome {
    let mut unused = client.resources().await?.networks;
    unused.retain(|view| view.users.is_empty() && !view.network.removing);
    unused.retain(|view| resource::passes(filter, &as_resource(view)));
    let names: Vec<String> = unused
        .into_iter()
        .map(|view| view.network.spec.name.0)
        .collect();
    if names.is_empty() {
        output.note("no unused networks");
    }
    remove(client, &names, output).await
}

async fn create(
    client: &mut Client,
    args: &CreateArgs,
    global: &Global,
    output: &Output,
) -> Outcome {
    let name = &args.network;
    resource::check_name("network", name)?;
    let invalid =
        |reason: String| Failure::new(format!("cannot create network `{name}`: {reason}"));
    let pools = PoolFlags {
        subnets: args.subnet.clone(),
        ip_ranges: args.ip_range.clone(),
        gateways: args.gateway.clone(),
        aux_addresses: resource::pairs(&args.aux_address),
    };
    let compose = compose_spec::Network {
        attachable: args.attachable,
        driver: Some(args.driver.clone()),
        driver_opts: resource::pairs(&args.opt),
        enable_ipv4: (!args.ipv4).then_some(false),
        enable_ipv6: args.ipv6.then_some(true),
        internal: args.internal,
        ipam: pools.ipam().map_err(invalid)?,
        labels: resource::pairs(&args.label),
        ..compose_spec::Network::default()
    };
    let spec = NetworkSpec {
        name: NetworkName(name.clone()),
        compose,
    };
    spec.options().map_err(invalid)?;
    global.site()?.check_network(&spec)?;
    let mut watch = resource::watch(client).await?;
    let doing = format!("cannot create network `{name}`");
    let version = client
        .set_resource(&ResourceAction::CreateNetwork(Box::new(spec)), &doing)
        .await?;
    let created = async {
        watch.wait_for_version(version).await?;
        while !is_there(&watch, name) {
            watch.changed().await?;
        }
        Ok(())
    };
    if let Ok(created) = tokio::time::timeout(NETWORK_WAIT, created).await {
        created?;
        output.line(name);
        return Ok(());
    }
    client
        .set_resource(
            &ResourceAction::RemoveNetwork(NetworkName(name.clone())),
            &doing,
        )
        .await?;
    Err(Failure::new(format!("{doing}: there is no free subnet"))
        .hint("choose one with `--subnet`"))
}

async fn remove(client: &mut Client, names: &[String], output: &Output) -> Outcome {
    let action = |name: &str| ResourceAction::RemoveNetwork(NetworkName(name.to_owned()));
    resource::remove(client, names, (action, is_there), output).await
}

fn is_there(watch: &StackWatch, name: &str) -> bool {
    watch
        .view()
        .is_some_and(|view| view.networks.contains_key(&NetworkName(name.to_owned())))
}

fn name(view: &NetworkView) -> &str {
    &view.network.spec.name.0
}

fn as_resource(view: &NetworkView) -> Resource<'_> {
    Resource {
        name: name(view),
        driver: driver(view),
        labels: client::docker::labels(&view.network.spec.compose.labels, &view.network.stack),
        users: &view.users,
        created_at: view.network.created_at,
    }
}

fn list(networks: &[NetworkView], quiet: bool, format: &Form, output: &Output) -> Outcome {
    if quiet {
        networks
            .iter()
            .for_each(|view| output.line(&view.network.spec.name.0));
        return Ok(());
    }
    let mut table = Table::new(&["NAME", "DRIVER", "SUBNET", "STACK"]);
    for view in networks {
        let network = &view.network;
        table.row([
            network.spec.name.0.clone(),
            driver(view).to_owned(),
            network.subnets_text(),
            network.stack.0.clone(),
        ]);
    }
    format.listing(
        &networks.iter().map(row).collect::<Vec<_>>(),
        &table,
        output,
    )
}
