//! `orc server setup`: installs orc on hosts, forms a cluster of them, and saves the context.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use client::Client;
use client::api::membership::{CreateRequest, JoinRequest, NodeOptions};
use client::cluster::{ClusterVersion, MembershipAction, Role};
use client::failure::{Failure, Outcome};
use client::remote::contexts::{Contexts, LOCAL};

use super::binary::Binaries;
use super::host::{self, Host};
use super::progress::Progress;
use super::staging::{self, Target};
use super::{SetupArgs, VERSION, nodes};
use crate::command::node;
use crate::global::Global;
use crate::output::Output;

const MANAGERS: usize = 3;
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// The arguments are the program, and the ID of a user who needs a sudoers rule.
const INSTALL: &str = r##"[ -e "$1" ] || mv "${1%/*}/.orc-new" "$1"
[ -n "$2" ] || exit 0
rule=/etc/sudoers.d/orc-$2
connect="$1 engine connect"
mkdir -p /etc/sudoers.d
(umask 337; echo "#$2 ALL=(root) NOPASSWD: $connect, $connect --read-only, $connect --as *" >"$rule.new")
visudo -c -q -f "$rule.new" || { rm "$rule.new"; exit 1; }
mv "$rule.new" "$rule""##;

pub(super) async fn run(args: &SetupArgs, global: &Global, output: &Output) -> Outcome {
    check_context(args)?;
    let binaries = Binaries::read(&args.binaries.files)?;
    let hosts = host::inspect_all(&args.address, output)?;
    let founder = founder(&hosts);
    let (mut targets, mut failures) = (Vec::new(), Vec::new());
    for host in &hosts {
        let binary = || {
            (!host.has("program"))
                .then(|| binaries.for_host(host))
                .transpose()
        };
        let checked = match check(host, founder, &hosts, args) {
            Ok(()) => check_membership(host).await,
            refused => refused,
        };
        match checked.and_then(|()| binary()) {
            Ok(binary) => targets.push((host, binary)),
            Err(failure) => failures.push(failure),
        }
    }
    staging::refuse(&failures, output)?;
    if global.dry_run {
        targets
            .iter()
            .for_each(|target| output.line(&plan(*target, hosts.len())));
        return Ok(());
    }
    let without_rule = Vec::from_iter(hosts.iter().filter(|host| needs_rule(host)).map(Host::name));
    if !without_rule.is_empty() {
        global.confirm(&format!(
            "Let the SSH user run `sudo orc engine connect` without a password on {}? That equals root access.",
            without_rule.join(", ")
        ))?;
    }
    let progress = Progress::new(&hosts, output);
    let mut warnings = match staging::stage_all(&targets, &progress) {
        Ok(warnings) => warnings,
        Err(failures) => {
            drop(progress);
            return staging::refuse(&failures, output);
        }
    };
    let result = change(args, &hosts, founder, &progress, &mut warnings).await;
    drop(progress);
    warnings.iter().for_each(|warning| output.warning(warning));
    if let Err(failure) = result {
        output.failure(&failure);
        output.note("When that is solved, run the same command again to continue.");
        return Err(Failure::Exit(1));
    }
    let mut contexts = Contexts::read()?;
    contexts
        .addresses
        .insert(args.name.clone(), args.address.to_string());
    contexts.write()?;
    output.note(&format!(
        "To deploy a stack, run `orc --context {} up -d --wait`.",
        args.name
    ));
    Ok(())
}

/// Refuses to point an existing context at unrelated hosts, whose stacks would seem to be gone.
fn check_context(args: &SetupArgs) -> Outcome {
    let name = &args.name;
    if name == LOCAL {
        return Err(Failure::new(format!("`{LOCAL}` always means this machine")));
    }
    crate::command::resource::check_name("context", name)?;
    let Ok(Some(old)) = Contexts::read()?.address(name) else {
        return Ok(());
    };
    let names = |address: &client::remote::Address| {
        BTreeSet::from_iter(address.split().iter().map(|host| host.parts().0.to_owned()))
    };
    match names(&old).is_disjoint(&names(&args.address)) {
        true => Err(
            Failure::new(format!("context `{name}` already names `{old}`")).hint(
                "to add hosts, list them together with those hosts; otherwise choose another name",
            ),
        ),
        false => Ok(()),
    }
}

/// Returns the host whose cluster the others join. A single machine keeps all its data only if it founds the cluster.
fn founder(hosts: &[Host]) -> &Host {
    let with = |fact| hosts.iter().find(|host| host.has(fact));
    with("cluster")
        .or_else(|| with("has_data"))
        .unwrap_or(&hosts[0])
}

fn check(host: &Host, founder: &Host, hosts: &[Host], args: &SetupArgs) -> Outcome {
    host.check_engine()?;
    let (name, first) = (host.name(), founder.name());
    let mut earlier = hosts.iter().take_while(|other| !std::ptr::eq(*other, host));
    if let Some(other) = earlier.find(|other| other.fact("hostname") == host.fact("hostname")) {
        return Err(Failure::new(format!(
            "{} and {name} have the same hostname, `{}`",
            other.name(),
            host.fact("hostname")
        ))
        .hint("list each host once, and give each its own name with `hostnamectl set-hostname`"));
    }
    if host.has("program")
        && ClusterVersion::parse(host.fact("version")) != Some(ClusterVersion::CURRENT)
    {
        return Err(Failure::new(format!(
            "{name} has orc {}, but this is orc {VERSION}",
            host.fact("version")
        ))
        .hint("upgrade it first with `orc server upgrade`, or use the same version here"));
    }
    if host.has("cluster") && host.fact("cluster") != founder.fact("cluster") {
        return Err(
            Failure::new(format!("{name} and {first} belong to different clusters")).hint(format!(
                "leave one of them out, or run `orc leave` on {name}"
            )),
        );
    }
    if host.has("has_data") && !host.has("cluster") && !std::ptr::eq(host, founder) {
        return Err(Failure::new(format!("{name} has its own stacks, volumes or secrets"))
            .hint(format!("leave it out, and then add it with `orc join`, which says what it brings into the cluster of {first}")));
    }
    advertised(host, args).map(drop)
}

/// Refuses a node that was removed from its cluster, because it would never become ready. Other failures may pass once all
/// engines run.
async fn check_membership(host: &Host) -> Outcome {
    if !host.has("cluster") || !host.has("program") || needs_rule(host) {
        return Ok(());
    }
    let check = async {
        let quorum = host.connect().await?.cluster().await?.group.check_quorum();
        quorum.map_err(|refusal| {
            Failure::new(refusal.to_string()).hint(refusal.hint().unwrap_or_default())
        })
    };
    let must_leave = |hint: &String| hint.contains("`orc leave --force`");
    match check.await {
        Err(Failure::Problem(problem)) if problem.hint.as_ref().is_some_and(must_leave) => {
            Err(Failure::Problem(problem).while_doing(&format!("cannot use {}", host.name())))
        }
        _ => Ok(()),
    }
}

/// Returns the host's address for the other nodes, or an empty text if its engine chooses one.
fn advertised(host: &Host, args: &SetupArgs) -> Outcome<String> {
    let Some(subnet) = args.advertise_subnet.filter(|_| !host.has("cluster")) else {
        return Ok(String::new());
    };
    let mut addresses = host.fact("addresses").split(' ');
    let found = addresses.find(|text| {
        text.parse()
            .is_ok_and(|address: IpAddr| subnet.contains(&address))
    });
    found.map(str::to_owned).ok_or_else(|| {
        Failure::new(format!("{} has no address in {subnet}", host.name())).hint(format!(
            "its addresses are {}",
            host.fact("addresses").trim()
        ))
    })
}

fn needs_rule(host: &Host) -> bool {
    !host.is_root() && host.fact("sudo") == "password" && !host.has("has_sudo_rule")
}

fn needs_service(host: &Host) -> bool {
    host.has("has_service_manager") && !host.has("has_service")
}

fn plan((host, binary): Target<'_>, hosts: usize) -> String {
    let steps = [
        (
            binary.is_some(),
            format!("install orc {VERSION} as {}", host.program()),
        ),
        (needs_rule(host), "add a sudoers rule".to_owned()),
        (needs_service(host), "install the service".to_owned()),
        (
            hosts > 1 && !host.has("cluster"),
            "become a node".to_owned(),
        ),
    ];
    let steps = Vec::from_iter(
        steps
            .into_iter()
            .filter_map(|(is_needed, step)| is_needed.then_some(step)),
    );
    match steps.is_empty() {
        true => format!("{}: nothing to do", host.name()),
        false => format!("{}: {}", host.name(), steps.join(", ")),
    }
}

async fn change(
    args: &SetupArgs,
    hosts: &[Host],
    founder: &Host,
    progress: &Progress,
    warnings: &mut Vec<String>,
) -> Outcome {
    for host in hosts {
        progress.working(host, "installing");
        progress.check(host, "cannot install orc on", install(host).await)?;
        if !host.has("has_service_manager") {
            warnings.push(format!(
                "{} has neither systemd nor OpenRC, so its stacks will not start at boot",
                host.name()
            ));
        }
        progress.working(host, "waiting");
    }
    if hosts.len() == 1 && !founder.has("cluster") {
        progress.done(founder, "ready", &format!("orc {VERSION}"));
        return Ok(());
    }
    if !founder.has("cluster") {
        progress.working(founder, "creating the cluster");
        progress.check(
            founder,
            "cannot create a cluster on",
            create(founder, args, warnings).await,
        )?;
    }
    for host in hosts
        .iter()
        .filter(|host| !host.has("cluster") && !std::ptr::eq(*host, founder))
    {
        progress.working(host, "joining");
        progress.check(host, "cannot add", join(host, args, warnings).await)?;
    }
    for host in hosts {
        let finish = async {
            let this = host.connect().await?.describe().await?;
            let obstacle = |cluster: &client::cluster::view::ClusterView| {
                let node = client::requests::membership::find_node(cluster, &this.name).ok();
                let is_ready =
                    node.is_some_and(|view| view.node.state == client::cluster::NodeState::Ready);
                (!is_ready).then(|| format!("node {} is not ready", this.name))
            };
            nodes::wait(&args.address, obstacle).await?;
            Ok(format!(
                "{} at {}",
                this.role,
                client::requests::membership::short_address(&this.address)
            ))
        };
        progress.done(
            host,
            "ready",
            &progress.check(host, "cannot finish", finish.await)?,
        );
    }
    Ok(())
}

async fn install(host: &Host) -> Outcome {
    let user = if needs_rule(host) {
        host.fact("uid")
    } else {
        ""
    };
    host.run_as_root(INSTALL, &[host.program(), user])?;
    // Without root's data directory, the SSH user would get a rootless engine.
    let command = if needs_service(host) {
        "engine install"
    } else {
        "ls"
    };
    host.run_as_root(
        &format!("\"$1\" --context default {command}"),
        &[host.program()],
    )?;
    host.connect().await.map(drop)
}

fn options(host: &Host, args: &SetupArgs) -> Outcome<Option<NodeOptions>> {
    let advertise = advertised(host, args)?;
    Ok(Some(NodeOptions {
        advertise,
        ..NodeOptions::default()
    }))
}

async fn create(host: &Host, args: &SetupArgs, warnings: &mut Vec<String>) -> Outcome {
    let request = CreateRequest {
        node: options(host, args)?,
        pool: String::new(),
    };
    warnings.extend(
        host.connect()
            .await?
            .create_cluster(request)
            .await?
            .warnings,
    );
    Ok(())
}

async fn join(host: &Host, args: &SetupArgs, warnings: &mut Vec<String>) -> Outcome {
    let mut manager = manager_of(args).await?;
    let cluster = manager.cluster().await?;
    // This comes before the first join, so that no traffic is ever sent in plain text.
    if cluster.nodes.len() == 1 && !cluster.is_encrypted {
        manager
            .set_membership(
                &MembershipAction::SetEncrypted(true),
                "cannot turn on encryption",
            )
            .await?;
    } else if !cluster.is_encrypted {
        warnings.push(format!(
            "{} has joined a cluster without encryption; turn that on with `orc cluster set --encrypted`",
            host.name()
        ));
    }
    let nodes = cluster.nodes.iter().map(|view| &view.node);
    let managers = Vec::from_iter(nodes.filter(|node| node.member.role == Role::Manager));
    let role = if managers.len() < MANAGERS {
        Role::Manager
    } else {
        Role::Worker
    };
    let request = JoinRequest {
        addresses: managers.into_iter().filter_map(node::address).collect(),
        token: manager
            .add_token(role, TOKEN_LIFE, 1, Default::default())
            .await?
            .to_string(),
        node: options(host, args)?,
        ..JoinRequest::default()
    };
    warnings.extend(host.connect().await?.join_cluster(request).await?.warnings);
    Ok(())
}

/// Connects to a manager. The address alone would also accept a host that has not joined yet.
async fn manager_of(args: &SetupArgs) -> Outcome<Client> {
    for address in args.address.split() {
        let mut client = host::connect(&address).await?;
        if client.describe().await?.role == Role::Manager.to_string() {
            return Ok(client);
        }
    }
    Err(
        Failure::new("none of the hosts is a manager of the cluster")
            .hint("add a manager to the address"),
    )
}
