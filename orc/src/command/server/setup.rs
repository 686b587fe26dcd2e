//! `orc server setup`: checks hosts, installs orc on them, and saves the context.

use std::collections::BTreeSet;

use client::cluster::ClusterVersion;
use client::failure::{Failure, Outcome};
use client::remote::contexts::{Contexts, LOCAL};

use super::binary::Binaries;
use super::connections::Connections;
use super::formation::{self, Formation};
use super::host::{self, Host};
use super::progress::Progress;
use super::staging::{self, Target};
use super::tools::{self, Tool};
use super::{SetupArgs, VERSION, sudoers};
use crate::global::Global;
use crate::output::Output;

/// The argument is the program. On RHEL, `sudo` does not search `/usr/local/bin`.
const INSTALL: &str = r#"[ -e "$1" ] || mv "${1%/*}/.orc-new" "$1"
(PATH=$sudo_path; command -v orc >/dev/null) || ln -s "$1" /usr/bin/orc || true"#;

pub(super) async fn run(args: &SetupArgs, global: &Global, output: &Output) -> Outcome {
    check_context(args)?;
    let (binaries, restics) = (
        Binaries::of_orc(&args.binaries.files)?,
        Binaries::read(&args.restics)?,
    );
    let connections = Connections::new()?;
    let address = connections.share(&args.address);
    let hosts = host::inspect_all(&address, output)?;
    let targets = check_all(&hosts, &binaries, args, output).await?;
    let mut formation = Formation::plan(&address, &hosts, founder(&hosts), args).await;
    if global.dry_run {
        for target in &targets {
            output.line(&plan(*target, &formation));
        }
        formation.mention_firewalls(output);
        return Ok(());
    }
    confirm_rules(&hosts, global)?;

    formation.confirm_promotions(global);
    let mut warnings = missing_tools(&hosts);

    let installs_tools = !warnings.is_empty() && {
        let question = format!("Install the missing programs? {}.", warnings.join(", and "));
        // Without a terminal, only `--yes` agrees.
        global.ask(&question).unwrap_or(false)
    };
    let progress = Progress::new(&hosts, output);
    let of_doctor = match staging::stage_all(&targets, &progress) {
        Ok(warnings) => warnings,
        Err(failures) => {
            drop(progress);
            return staging::refuse(&failures, output);
        }
    };
    if installs_tools {
        warnings = tools::install_all(&hosts, restics, &progress).await;
    }
    warnings.extend(of_doctor);
    let installed = install_all(&hosts, &progress, &mut warnings).await;
    let is_installed = installed.is_ok();
    let result = match installed {
        Ok(()) => formation.form(&progress, &mut warnings).await,
        failed => failed,
    };
    drop(progress);
    warnings.iter().for_each(|warning| output.warning(warning));
    if let Err(failure) = result {
        output.failure(&failure);
        if is_installed {
            formation
                .firewall_advice()
                .iter()
                .for_each(|line| output.note(line));
        }
        output.note("When that is solved, run the same command again to continue.");
        return Err(Failure::Exit(1));
    }
    let (mut contexts, name) = (Contexts::read()?, &args.name);
    contexts
        .addresses
        .insert(name.clone(), args.address.to_string());
    contexts.write()?;
    output.note(&format!(
        "To deploy a stack, run `orc --context {name} up -d --wait`."
    ));
    Ok(())
}

fn confirm_rules(hosts: &[Host], global: &Global) -> Outcome {
    let without_rule = names(hosts, |host| host.needs_rule);
    if without_rule.is_empty() {
        return Ok(());
    }
    global.confirm(&format!(
        "Let the SSH user run `sudo orc engine connect` without a password on {without_rule}? That equals root access."
    ))
}

fn names(hosts: &[Host], is_meant: impl Fn(&Host) -> bool) -> String {
    Vec::from_iter(hosts.iter().filter(|host| is_meant(host)).map(Host::name)).join(", ")
}

fn missing_tools(hosts: &[Host]) -> Vec<String> {
    let warnings = [Tool::Git, Tool::Restic].into_iter().filter_map(|tool| {
        let names = names(hosts, |host| Tool::missing_on(host).contains(&tool));
        (!names.is_empty()).then(|| tool.warning(&names))
    });
    warnings.collect()
}

/// Returns each host with the binary that it needs, if all are suitable.
async fn check_all<'a>(
    hosts: &'a [Host],
    binaries: &'a Binaries,
    args: &SetupArgs,
    output: &Output,
) -> Outcome<Vec<Target<'a>>> {
    let (mut targets, mut failures) = (Vec::new(), Vec::new());
    for host in hosts {
        let binary = || {
            (!host.has("program"))
                .then(|| binaries.for_host(host))
                .transpose()
        };
        let checked = match check(host, founder(hosts), hosts, args) {
            Ok(()) => check_membership(host).await,
            refused => refused,
        };
        match checked.and_then(|()| binary()) {
            Ok(binary) => targets.push((host, binary)),
            Err(failure) => failures.push(failure),
        }
    }
    staging::refuse(&failures, output).map(|()| targets)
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
    formation::advertised(host, args).map(drop)
}

/// Refuses a node that was removed from its cluster, because it would never become ready. Other failures may pass once all
/// engines run.
async fn check_membership(host: &Host) -> Outcome {
    if !host.has("cluster") || !host.has("program") || host.needs_rule {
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

fn needs_service(host: &Host) -> bool {
    host.has("has_service_manager") && !host.has("has_service")
}

fn plan((host, binary): Target<'_>, formation: &Formation<'_>) -> String {
    let mut steps =
        Vec::from_iter(binary.map(|_| format!("install orc {VERSION} as {}", host.program())));
    steps.extend(
        Tool::missing_on(host)
            .iter()
            .map(|tool| format!("install {}", tool.name())),
    );
    steps.extend(host.needs_rule.then(|| "add a sudoers rule".to_owned()));
    steps.extend(needs_service(host).then(|| "install the service".to_owned()));
    steps.extend(formation.step_of(host).map(str::to_owned));
    match steps.is_empty() {
        true => format!("{}: nothing to do", host.name()),
        false => format!("{}: {}", host.name(), steps.join(", ")),
    }
}

async fn install_all(hosts: &[Host], progress: &Progress, warnings: &mut Vec<String>) -> Outcome {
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
    Ok(())
}

async fn install(host: &Host) -> Outcome {
    host.run_as_root(INSTALL, &[host.program()])?;
    if host.needs_rule {
        sudoers::add_rule(host)?;
    }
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
