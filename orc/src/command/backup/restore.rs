//! Brings data back: that of a service, or that of a revision.

use std::collections::BTreeMap;
use std::path::PathBuf;

use client::Client;
use client::cluster::compose_spec::Backup;
use client::cluster::jobs::{
    BACKUP, JobKey, JobView, Mark, RESTORE, RepositoryName, RollbackPlan, Snapshot,
};
use client::cluster::view::{ClusterView, StackView};
use client::cluster::{ApplyStack, History, NodeState, Revision, ServiceKey, StackName};
use client::failure::{Failure, Outcome};
use client::ops::restore::{self, await_health, await_idle};

use super::choice::{Backups, Choice};
use super::select;
use crate::command::job::{self, ago};
use crate::global::Global;
use crate::output::Output;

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
    let (mut client, stack, overview) = job::open(global, output).await?;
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
        Some(name) => Backups::of_any_service(&mut client, &overview, name, target).await?,
        None => Backups::named(&mut client, &args.service, target, global, output).await?,
    };
    let mut snapshot = args.choice.pick(&backups, output)?;
    if view.repository.as_ref() != Some(&backups.repository) {
        snapshot.set_repository(Some(&backups.repository));
    }
    let stacks = client.list(None).await?;
    let stack_view = stacks.iter().find(|view| view.name == stack);
    for warning in restore::warnings_among(&Vec::from_iter(&stacks), key, None, &snapshot) {
        output.warning(&warning);
    }
    if args.node.is_some()
        && let Ok(cluster) = client.cluster().await
    {
        for node in silent_hosts(&cluster, stack_view, &key.service) {
            output.warning(&format!(
                "{node} does not respond, so `{}` may still be running there and accepting writes that the restored copy will lack; make sure that {node} is powered off",
                args.service
            ));
        }
    }
    let service_view = stack_view.and_then(|view| view.services.get(&key.service));
    let stopped = match service_view.is_some_and(|view| view.spec.has_data_per_replica()) {
        true => "the services that depend on ",
        false => "",
    };
    global.confirm_on_terminal(&format!(
        "Stop {stopped}`{}` and replace its data with backup {} from {}?",
        args.service,
        snapshot.short_id(),
        ago(snapshot.at)
    ))?;
    let _directory = WorkingDirectory::watch(output);
    service(&mut client, key, snapshot, args.node.as_deref(), output).await?;
    await_health(&mut client, key, output).await
}

/// Warns when it is dropped if the working directory has been renamed. A restore sets a directory aside by renaming it,
/// and the user's shell follows, although its prompt still shows the old path.
pub(crate) struct WorkingDirectory<'a> {
    path: Option<PathBuf>,
    output: &'a Output,
}

impl<'a> WorkingDirectory<'a> {
    pub(crate) fn watch(output: &'a Output) -> Self {
        let path = std::env::current_dir().ok();
        Self { path, output }
    }
}

impl Drop for WorkingDirectory<'_> {
    fn drop(&mut self) {
        if let Some(path) = &self.path
            && let Ok(moved) = std::env::current_dir()
            && moved != *path
        {
            self.output.warning(&format!(
                "your shell is now in the replaced files, in `{}`; run `cd '{}'` before any other command",
                moved.display(),
                path.display()
            ));
        }
    }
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
fn silent_hosts<'c>(
    cluster: &'c ClusterView,
    stack: Option<&StackView>,
    service: &str,
) -> Vec<&'c str> {
    let service = stack.and_then(|stack| stack.services.get(service));
    let tasks = || service.iter().flat_map(|service| service.tasks.values());
    let nodes = cluster.nodes.iter().map(|view| &view.node);
    nodes
        .filter(|node| node.state != NodeState::Ready)
        .filter(|node| tasks().any(|view| view.task.node == node.id && view.task.is_alive()))
        .map(|node| node.name())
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

/// Returns the services of a revision whose data a rollback restores, with their present `x-backup` or else their old one.
fn saved_services<'a>(
    view: Option<&StackView>,
    history: &'a History,
    revision: &'a Revision,
    output: &Output,
) -> Vec<(&'a String, Backup)> {
    let services = view.into_iter().flat_map(|view| &view.services);
    let current = services.filter(|(_, service)| !service.removing);
    let current = BTreeMap::from_iter(current.map(|(name, service)| (name, &service.spec)));
    let mut saved = Vec::new();
    for (name, old, _) in history.services(revision) {
        let new = current.get(name);
        let Some(rule) = new.and_then(|spec| spec.backup()).or_else(|| old.backup()) else {
            continue;
        };
        // The data of a renamed service is still in use. That of a removed one is newer than any backup.
        let mut added = current
            .iter()
            .filter(|(other, _)| !revision.services.contains_key(**other));
        if new.is_some() || added.any(|(_, spec)| spec.is_rename_of(old)) {
            saved.push((name, rule));
        } else {
            output.note(&format!(
                "`{name}` keeps the data that it had when it was removed"
            ));
        }
    }
    if saved.iter().any(|(_, rule)| rule.before_update) {
        saved.retain(|(_, rule)| rule.before_update);
    }
    saved
}

/// The last backups of the data that a revision has written.
pub(crate) struct RevisionData(Vec<(ServiceKey, Snapshot)>);

impl RevisionData {
    /// Finds one for each service of the revision that has `before_update`. If none has, all with backups count.
    pub(crate) async fn find(
        client: &mut Client,
        stack: &str,
        history: &History,
        revision: &Revision,
        output: &Output,
    ) -> Outcome<Self> {
        let overview = client.jobs().await?;
        let view = client.stack(stack).await?;
        let number = revision.number;
        let hint = "run `orc rollback` alone, and then `orc backup restore` with an ID from `orc backup ls`";
        // Numbers begin again after `down`.
        let fits = |backup: &Snapshot| {
            backup.series == overview.series
                && backup.revision == number
                && backup.at >= revision.at
                && !backup.has(Mark::Damaged)
                && !backup.has(Mark::Shrunk)
        };
        let mut found = Vec::new();
        for (name, rule) in saved_services(view.as_ref(), history, revision, output) {
            let key = ServiceKey::new(&StackName(stack.to_owned()), name);
            let job = overview.job(&JobKey::new(&key, BACKUP));
            let job = job.filter(|job| job.is_backup());
            let backups = match job {
                Some(job) => Backups::of_job(client, job).await?,
                None => {
                    let repository = RepositoryName::new(&rule.to, &format!("stacks/{key}"));
                    Backups::of_repository(client, repository).await?
                }
            };
            backups
                .require_whole()
                .map_err(|failure| failure.hint(hint))?;
            let mut backup = backups.all.into_iter().rfind(fits).ok_or_else(|| {
                Failure::new(format!("`{name}` has no backup of the data of r{number}")).hint(
                    format!("{hint}; `before_update: true` makes one before each update"),
                )
            })?;
            if job.is_none() {
                backup.set_repository(Some(&backups.repository));
            }
            found.push((key, backup));
        }
        if found.is_empty() {
            let message = format!("r{number} has no service with `x-backup` to restore");
            return Err(Failure::new(message).hint("run `orc rollback` without `--with-data`"));
        }
        Ok(Self(found))
    }

    /// Says what a restore would do.
    pub(crate) fn show(&self, stacks: &[StackView], put: &ApplyStack, output: &Output) {
        let stacks = Vec::from_iter(stacks);
        for (key, own) in &self.0 {
            let (name, id) = (&key.service, own.short_id());
            output.note(&format!("`{name}` goes back to backup {id} of r{}, from {}. Later writes stay only in a copy of the replaced data.", own.revision, ago(own.at)));
            let old_spec = put.spec.services.get(name).map(|spec| &**spec);
            for warning in restore::warnings_among(&stacks, key, old_spec, own) {
                output.warning(&warning);
            }
        }
    }

    /// Stops the stack, restores the backups, and applies `put`. Returns the services that were stopped.
    pub(crate) async fn roll_back(
        self,
        client: &mut Client,
        revision: u64,
        put: &ApplyStack,
        output: &Output,
    ) -> Outcome<Vec<String>> {
        // Otherwise the stack would be down for the rest of these backups.
        for (key, _) in &self.0 {
            await_idle(client, &JobKey::new(key, BACKUP)).await?;
        }
        let backups = self
            .0
            .into_iter()
            .map(|(key, snapshot)| (key.service, snapshot));
        let plan = RollbackPlan::new(revision, put.clone(), backups.collect());
        Ok(Vec::from_iter(
            client.roll_back_with_data(plan, output).await?,
        ))
    }
}
