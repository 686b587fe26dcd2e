//! The isolated copy of a stack on its backups: `orc backup verify` tests it, and `orc backup open` keeps it for a user.

use std::time::Duration;

use client::Client;
use client::cluster::StackName;
use client::cluster::access::Role;
use client::cluster::jobs::{Action, COPY_IS_OPEN, JobKey, Overview, RunOptions, VERIFY};
use client::failure::{Failure, Outcome};
use client::report::Messages;
use client::status::watch::StackWatch;

use super::choice::{Choice, named_backups};
use super::{select, start};
use crate::command::join::show_done;
use crate::command::{exec, job};
use crate::global::Global;
use crate::output::Output;

/// The wait for the previous copy to disappear.
const REMOVAL: Duration = Duration::from_secs(30);

/// Flags of `orc backup open`.
#[derive(Debug, clap::Args)]
pub(crate) struct OpenArgs {
    /// Service with `x-backup`
    service: String,
    #[command(flatten)]
    choice: Choice,
}

pub(super) async fn verify(services: &[String], global: &Global, output: &Output) -> Outcome {
    let (mut client, stack, overview) = job::open(Role::Operate, global, output).await?;
    let key = JobKey::new(&select(&overview, &stack, &[])?[0].key.service, VERIFY);
    select(&overview, &stack, services)?;
    let mut options = RunOptions::default();
    options.services.extend(services.iter().cloned());
    make_way(&mut client, &stack, &overview).await?;
    start(&mut client, &key, options, output).await
}

pub(super) async fn open(args: &OpenArgs, global: &Global, output: &Output) -> Outcome {
    let (mut client, stack, overview) = job::open(Role::Admin, global, output).await?;
    let name = &args.service;
    let key = JobKey::new(
        &select(&overview, &stack, std::slice::from_ref(name))?[0]
            .key
            .service,
        VERIFY,
    );
    let backups = named_backups(
        &mut client,
        name,
        args.choice.target.as_deref(),
        Role::Admin,
        global,
        output,
    )
    .await?;
    let snapshot = args.choice.pick(&backups, output)?;
    let options = RunOptions {
        services: [name.clone()].into(),
        opened_backup: Some(snapshot.id.clone()),
        ..RunOptions::default()
    };
    make_way(&mut client, &stack, &overview).await?;
    let number = client.start_job(&key, options).await?;
    if !client
        .await_progress(&key, number, COPY_IS_OPEN, output)
        .await?
    {
        job::finish(&mut client, &key, number, output).await?;
        return Err(Failure::new("the engine has not kept the copy running"));
    }
    output.note(&format!(
        "backup {} from {} is open; use it with `orc backup exec {name} COMMAND`, and remove it with `orc backup close`",
        snapshot.short_id(),
        client::ago(snapshot.at)
    ));
    Ok(())
}

pub(super) async fn exec(args: &exec::Args, global: &Global, output: &Output) -> Outcome {
    let (mut client, stack, overview) = job::open(Role::Admin, global, output).await?;
    let (job, _) = require_open(&overview, &stack)?;
    let view = client.stack(&stack.copy().0).await?;
    let name = args.service();
    if !view.is_some_and(|view| {
        view.services.contains_key(name) || client::pick::replica(Some(&view), name).is_some()
    }) {
        let message = format!(
            "the open backup is of `{}`, and its copy has no `{}`",
            job.service.service,
            name.escape_debug()
        );
        return Err(
            Failure::new(message).hint("run `orc backup close`, and open a backup of that service")
        );
    }
    let mut copy = crate::project::existing_stack(global, output).await?;
    copy.name = stack.copy().0;
    exec::run_in(&mut client, &copy, args, global).await
}

pub(super) async fn close(global: &Global, output: &Output) -> Outcome {
    let (mut client, stack, overview) = job::open(Role::Admin, global, output).await?;
    let (job, number) = require_open(&overview, &stack)?;
    client
        .change_jobs(Action::Cancel {
            job: job.clone(),
            number,
        })
        .await?;
    client
        .follow_run(&job, number, "", &Messages::default())
        .await?;
    await_removal(&mut client, &stack).await;
    show_done(&job.service.service, "closed", "", output);
    Ok(())
}

/// Returns the job and the number of the run that keeps a backup open.
fn find_open(overview: &Overview, stack: &StackName) -> Option<(JobKey, u64)> {
    overview.of(stack).find_map(|view| {
        let run = view
            .job
            .running
            .as_ref()
            .filter(|run| run.options.opened_backup.is_some())?;
        Some((view.key.clone(), run.number))
    })
}

fn require_open(overview: &Overview, stack: &StackName) -> Outcome<(JobKey, u64)> {
    find_open(overview, stack).ok_or_else(|| {
        Failure::new(format!("stack `{stack}` has no open backup"))
            .hint("run `orc backup open SERVICE`")
    })
}

/// A stack has only one copy at a time.
async fn make_way(client: &mut Client, stack: &StackName, overview: &Overview) -> Outcome {
    if let Some((job, _)) = find_open(overview, stack) {
        let message = format!("a backup of `{}` is open", job.service.service);
        return Err(Failure::new(message).hint("run `orc backup close` first"));
    }
    await_removal(client, stack).await;
    Ok(())
}

async fn await_removal(client: &mut Client, stack: &StackName) {
    if let Ok(mut copy) = StackWatch::open(client, &stack.copy().0).await {
        let removal = async {
            while copy.view().is_some_and(|view| view.removing) && copy.changed().await.is_ok() {}
        };
        let _ = tokio::time::timeout(REMOVAL, removal).await;
    }
}
