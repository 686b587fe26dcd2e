//! `orc backup`: saves, lists, restores and tests the data of services with `x-backup`.

pub(super) mod restore;
pub(crate) mod target;

use client::Client;
use client::cluster::jobs::{Call, Cause, JobKey, JobView, Overview, Snapshot, VERIFY};
use client::cluster::{ServiceKey, StackName, Timestamp};
use client::docker::rfc3339;
use client::failure::{Failure, Outcome};
use serde_json::json;

use super::job::{self, Listing};
use super::{images, logs};
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add, list or remove the places that backups go to
    #[command(subcommand)]
    Target(target::Command),
    /// Back up services now, and then the state and the built images
    Run {
        /// Services [default: all with `x-backup`]
        services: Vec<String>,
    },
    /// List the good backups in the targets
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        listing: Listing,
        /// Services [default: all with `x-backup`]
        services: Vec<String>,
    },
    /// Replace the data of a service with a backup, and keep the replaced data
    Restore {
        /// Node to restore on [default: the one with the data]
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        #[command(flatten)]
        choice: Choice,
    },
    /// Start a cut-off copy of the stack on its newest backups, wait until it is healthy, and remove it
    Verify,
    /// Print a backup that a `dump` command has made
    Dump(Choice),
}

/// The flags that choose a backup.
#[derive(Debug, clap::Args)]
pub(crate) struct Choice {
    /// Take the last backup before this time, such as `2h` or `2026-01-02T03:04:05Z`
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    at: Option<String>,
    /// Service with `x-backup`
    service: String,
    /// Id from `orc backup ls` [default: the newest]
    backup: Option<String>,
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    if let Command::Target(command) = command {
        return target::run(command, global, output).await;
    }
    let (mut client, stack, overview) = job::open(global, output).await?;
    let named = match command {
        Command::Run { services } | Command::Ls { services, .. } => services.as_slice(),
        Command::Restore { choice, .. } | Command::Dump(choice) => {
            std::slice::from_ref(&choice.service)
        }
        Command::Verify | Command::Target(_) => &[],
    };
    let views = select(&overview, &stack, named)?;
    let first = &views[0].key.service;
    match command {
        Command::Target(_) => Ok(()),
        Command::Run { .. } => save(&mut client, &views, output).await,
        Command::Ls { listing, .. } => {
            list(&mut client, &views, &overview, &listing.format, output).await
        }
        Command::Restore { node, choice } => {
            let snapshot = choice.find(&mut client, first).await?;
            restore::service(&mut client, first, snapshot, node.as_deref(), output).await?;
            restore::await_health(&mut client, first, output).await
        }
        Command::Verify => {
            start(
                &mut client,
                &JobKey::new(first, VERIFY),
                Cause::Command,
                output,
            )
            .await
        }
        Command::Dump(choice) => {
            let snapshot = choice.find(&mut client, first).await?;
            if !snapshot.is_dump() {
                let message = format!("backup {} has files, and no dump", snapshot.short_id());
                return Err(Failure::new(message).hint("use `orc backup restore`"));
            }
            let call = Call::Dump(first.clone(), snapshot.id);
            client
                .stream_call(&call, "cannot read the dump", |part| output.bytes(&part))
                .await
        }
    }
}

/// Returns the backup jobs of some services, or of all. There is at least one.
fn select<'a>(
    overview: &'a Overview,
    stack: &'a StackName,
    names: &[String],
) -> Outcome<Vec<&'a JobView>> {
    let is_named = |view: &&JobView| names.is_empty() || names.contains(&view.key.service.service);
    let views = Vec::from_iter(
        overview
            .of(stack)
            .filter(|view| view.is_backup())
            .filter(is_named),
    );
    let message = match names
        .iter()
        .find(|name| !views.iter().any(|view| view.key.service.service == **name))
    {
        Some(name) => format!(
            "stack `{stack}` has no service `{}` with `x-backup`",
            name.escape_debug()
        ),
        None if views.is_empty() => format!("stack `{stack}` has no service with `x-backup`"),
        None => return Ok(views),
    };
    Err(Failure::new(message).hint(
        "add `x-backup: {to: TARGET, schedule: \"@hourly\"}` to the service, and run `orc up -d`",
    ))
}

async fn start(client: &mut Client, key: &JobKey, cause: Cause, output: &Output) -> Outcome {
    let number = client.start_job(key, cause).await?;
    job::finish(client, key, number, output).await
}

/// Waits until a job has no run, without a word.
async fn await_rest(client: &mut Client, key: &JobKey) -> Outcome {
    let running = client
        .jobs()
        .await?
        .job(key)
        .and_then(|view| Some(view.job.running.as_ref()?.number));
    match running {
        Some(number) => client
            .follow_run(key, number, "", &client::report::Messages::default())
            .await
            .map(drop),
        None => Ok(()),
    }
}

/// Saves all services, even if one fails.
async fn save(client: &mut Client, views: &[&JobView], output: &Output) -> Outcome {
    let mut failures = Vec::new();
    let mut targets = std::collections::BTreeSet::new();
    for view in views {
        // A backup that has begun may lack the newest writes.
        await_rest(client, &view.key).await?;
        match start(client, &view.key, Cause::Command, output).await {
            Ok(()) => targets.extend(&view.target),
            Err(failure) => failures.push(failure),
        }
    }
    for key in targets.into_iter().map(|name| JobKey::of_target(name)) {
        failures.extend(save_state(client, &key, output).await.err());
    }
    output.missing(&failures)
}

/// Follows the run that the leader starts after backups.
async fn save_state(client: &mut Client, key: &JobKey, output: &Output) -> Outcome {
    loop {
        let job = client
            .jobs()
            .await?
            .job(key)
            .map(|view| view.job.clone())
            .unwrap_or_default();
        if let Some(run) = job
            .running
            .as_ref()
            .or(job.history.last())
            .filter(|_| !job.is_outdated)
        {
            return job::finish(client, key, run.number, output).await;
        }
        let number = job.running.map_or(job.count + 1, |run| run.number);
        client
            .follow_run(key, number, "", &client::report::Messages::default())
            .await?;
    }
}

async fn backups(client: &mut Client, service: &ServiceKey) -> Outcome<Vec<Snapshot>> {
    let doing = format!("cannot list the backups of `{}`", service.service);
    client.call(&Call::List(service.clone()), &doing).await
}

async fn list(
    client: &mut Client,
    views: &[&JobView],
    overview: &Overview,
    format: &Form,
    output: &Output,
) -> Outcome {
    let (mut table, mut rows) = (
        Table::new(&[
            "SERVICE", "BACKUP", "TIME", "AGE", "SIZE", "REVISION", "NOTE",
        ]),
        Vec::new(),
    );
    for key in views.iter().map(|view| &view.key.service) {
        for own in backups(client, key).await?.iter().rev() {
            let notes = [
                (own.is_before_update, "before an update"),
                (own.is_dump(), "dump"),
                (
                    own.series != overview.series,
                    "from another cluster or machine",
                ),
            ];
            let note = Vec::from_iter(
                notes
                    .into_iter()
                    .filter_map(|(applies, text)| applies.then_some(text)),
            )
            .join(", ");
            rows.push(json!({
                "Service": key.service, "ID": own.id, "At": rfc3339(own.at), "Bytes": own.bytes, "Revision": own.revision,
                "BeforeUpdate": own.is_before_update, "Dump": own.is_dump(),
            }));
            let time =
                jiff::Timestamp::from_second((own.at.0 / 1_000).cast_signed()).unwrap_or_default();
            table.row([
                key.service.clone(),
                own.short_id().to_owned(),
                time.to_string(),
                job::ago(own.at),
                images::bytes(own.bytes),
                format!("r{}", own.revision),
                note,
            ]);
        }
    }
    format.listing(&rows, &table.without_empty_columns(), output)
}

impl Choice {
    async fn find(&self, client: &mut Client, service: &ServiceKey) -> Outcome<Snapshot> {
        let at = time(self.at.as_deref())?;
        let has_id = |own: &Snapshot| {
            self.backup
                .as_ref()
                .is_none_or(|id| !id.is_empty() && own.id.starts_with(id))
        };
        newest(client, service, |own| has_id(own) && is_before(own, at)).await
    }
}

fn time(flag: Option<&str>) -> Outcome<Option<Timestamp>> {
    flag.map(|text| logs::time(text, "--at").map(Timestamp))
        .transpose()
}

/// Compares in seconds, as the listing shows the times.
fn is_before(snapshot: &Snapshot, at: Option<Timestamp>) -> bool {
    at.is_none_or(|at| snapshot.at.0 / 1_000 <= at.0 / 1_000)
}

async fn newest(
    client: &mut Client,
    service: &ServiceKey,
    fits: impl Fn(&Snapshot) -> bool,
) -> Outcome<Snapshot> {
    let all = backups(client, service).await?;
    let (name, such) = (&service.service, if all.is_empty() { "" } else { "such " });
    let missing = || {
        Failure::new(format!("`{name}` has no {such}backup"))
            .hint(format!("see `orc -p {} backup ls {name}`", service.stack))
    };
    all.into_iter().rfind(fits).ok_or_else(missing)
}
