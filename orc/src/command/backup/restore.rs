//! Brings data back: that of a service, or that of a revision.

use client::Client;
use client::cluster::access::Role;
use client::cluster::jobs::{JobKey, JobView, RESTORE, Snapshot};
use client::cluster::view::{ClusterView, StackView};
use client::cluster::{NodeState, ServiceKey};
use client::failure::{Failure, Outcome};
use client::ops::restore::{self, await_health};

use super::choice::{Choice, backups_of_any_stack, named_backups};
use super::select;
use crate::command::job;
use crate::global::Global;
use crate::output::Output;
use client::ago;

/// Flags of `orc backup restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Node to restore the data on [default: the node that holds the data]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Restore from the backups of another service
    ///
    /// This also finds the backups of a renamed service or stack, and loads a backup into a preview.
    /// `orc backup ls --all` lists the available names.
    #[arg(long, value_name = "STACK/SERVICE")]
    from: Option<String>,
    /// Service to restore; it must have `x-backup`
    service: String,
    #[command(flatten)]
    choice: Choice,
}

pub(super) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let role = Role::Deploy;
    let (mut client, stack, overview) = job::open(role, global, output).await?;
    let restore_job = overview.job(&JobKey::new(
        &ServiceKey::new(&stack, &args.service),
        RESTORE,
    ));
    let view = match (
        select(&overview, &stack, std::slice::from_ref(&args.service)),
        restore_job,
    ) {
        (Ok(views), _) => views[0],
        (Err(_), Some(view)) if view.target.is_some() => of_preview(view, args, output)?,
        (Err(failure), _) => return Err(failure),
    };
    let key = &view.key.service;
    let target = args.choice.target.as_deref();
    let backups = match &args.from {
        Some(name) => backups_of_any_stack(&mut client, &overview, name, target, role).await?,
        None => named_backups(&mut client, &args.service, target, role, global, output).await?,
    };
    let mut snapshot = args.choice.pick(&backups, output)?;
    if let Some((_, id)) = view.job.unresolved_reset(restore_job.map(|view| &view.job))
        && args.choice.is_default()
        && args.from.is_none()
    {
        let message = format!(
            "the disk with the data of `{}` was reset to an earlier state, so the newest backup lacks some writes",
            args.service
        );
        return Err(Failure::new(message).hint(format!(
            "add `{id}` to the command for the last backup before the reset, or `{}` for the newest",
            snapshot.short_id()
        )));
    }
    if view.repository.as_ref() != Some(&backups.repository) {
        snapshot.set_repository(Some(&backups.repository));
    }
    let stack_view = client.stack(&stack.0).await?;
    // A real restore records its refusal in the history of its job.
    let plan = restore::plan(&mut client, key, &snapshot, output).await;
    let mut silent_nodes = Vec::new();
    if args.node.is_some()
        && let Ok(cluster) = client.cluster().await
    {
        silent_nodes = silent_hosts(&cluster, stack_view.as_ref(), &key.service);
    }
    for node in &silent_nodes {
        output.warning(&format!(
            "{node} does not respond, so `{}` may still be running there and accepting writes that the restored copy will lack; make sure that {node} is powered off",
            args.service
        ));
    }
    if global.dry_run {
        restore::destination(&mut client, key, args.node.as_deref()).await?;
        return plan;
    }
    // The replaced data is kept, but nothing can merge two copies that have both accepted writes.
    for node in &silent_nodes {
        global.confirm(&format!("Is {node} powered off?"))?;
    }
    service(&mut client, key, snapshot, args.node.as_deref(), output).await?;
    await_health(&mut client, key, output).await
}

/// Checks a restore into a preview, which has no backup job.
fn of_preview<'a>(view: &'a JobView, args: &Args, output: &Output) -> Outcome<&'a JobView> {
    if args.from.is_none() {
        return Err(
            Failure::new("a preview has no backups of its own").hint(format!(
                "name the backups to load with `--from STACK/{}`",
                args.service
            )),
        );
    }
    output.warning("everyone who can push to the preview's branch can read this data");
    Ok(view)
}

/// Returns the names of the nodes that cannot confirm the stop of a service's containers.
fn silent_hosts(cluster: &ClusterView, stack: Option<&StackView>, service: &str) -> Vec<String> {
    let service = stack.and_then(|stack| stack.services.get(service));
    let tasks = || service.iter().flat_map(|service| service.tasks.values());
    let nodes = cluster.nodes.iter().map(|view| &view.node);
    nodes
        .filter(|node| node.state != NodeState::Ready)
        .filter(|node| tasks().any(|view| view.task.node == node.id && view.task.is_alive()))
        .map(|node| node.name().to_owned())
        .collect()
}

/// Restores a backup on a node. The default is the node with the data, or else the only one.
pub(super) async fn service(
    client: &mut Client,
    key: &ServiceKey,
    snapshot: Snapshot,
    node: Option<&str>,
    output: &Output,
) -> Outcome {
    output.note(&format!(
        "restoring backup {} of `{}`, from {}",
        snapshot.short_id(),
        snapshot
            .repository()
            .map_or(key.to_string(), |name| name.to_string()),
        ago(snapshot.at)
    ));
    let number = restore::start(client, key, snapshot, node).await?;
    job::finish(client, &JobKey::new(key, RESTORE), number, output).await
}
