//! `orc rollback`: restores an earlier revision of a stack.

use std::collections::BTreeSet;

use client::cluster::view::StackView;
use client::cluster::{ApplyStack, History, Revision, RevisionOrigin, Rollout};
use serde_json::json;

use super::backup::restore::{RevisionData, WorkingDirectory};
use super::history::{StackFlags, no_history};
use super::up;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::project;
use client::Client;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::history::{self, ServiceChange};
use client::ops::wait::{self, WaitCondition};
use client::stack_request::StackRequest;
use client::watch::StackWatch;

/// Flags of `orc rollback`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc rollback                Return to the previous successful revision
  orc rollback r2             Return to a revision from `orc history`
  orc rollback --with-data    Also restore the data from backups")]
pub(crate) struct Args {
    #[command(flatten)]
    stack: StackFlags,
    /// Do not wait until all services are healthy
    #[arg(short, long)]
    detach: bool,
    /// Reason for the rollback, shown by `orc history`
    #[arg(short, long, value_name = "TEXT")]
    message: Option<String>,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Also restore the data from the last backups taken while that revision ran
    ///
    /// orc asks for confirmation, and stops the stack during the restore. Without this flag,
    /// volumes keep their current data.
    #[arg(long)]
    with_data: bool,
    #[command(flatten)]
    format: Form,
    /// Revision to restore, such as `r2` [default: the last different successful one]
    ///
    /// By default, orc restores the newest successful revision that differs from the running stack.
    /// After a rollback, `--with-data` keeps the restored revision.
    /// `orc history` lists the revisions.
    revision: Option<String>,
}

/// Restores a revision with its images, secrets and configs. Without `--with-data`, volumes keep their data.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let global = &args.stack.added_to(global);
    let stack = project::stack(global, output).await?.name;
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    let found = client.history(&stack).await?;
    let found = found.ok_or_else(|| no_history(&stack))?;
    let waiting = waiting_services(&mut client, &stack).await?;
    let target = target_of(args, &found, &stack, !waiting.is_empty())?;
    let mut watch = StackWatch::open(&mut client, &stack).await?;
    let note = client
        .site()
        .note(RevisionOrigin::Rollback, args.message.as_deref());
    let mut put = history::restore(&found, target, watch.view(), &stack, note);
    put.stop_options = client::ops::grace(args.timeout);
    let data = match args.with_data {
        true => Some(RevisionData::find(&mut client, &stack, &found, target, output).await?),
        false => None,
    };
    if let Some(data) = &data {
        data.show(&client.list(None).await?, &put, output);
    }
    let _directory = WorkingDirectory::watch(output);
    warn_of_ended_backups(&put, watch.view(), target, output);
    let flags = (global.dry_run, args.with_data);
    client.check_restored_images(&put, flags, output).await?;
    if global.dry_run {
        let reply = client.apply(&put, true).await?;
        // A plan of the containers alone would say that there is nothing to do.
        if !args.with_data || !is_newest(&found, target) {
            output.data(up::plan_text(&reply));
        }
        return Ok(());
    }
    let mut changed = changed_services(&found, target, &waiting);
    changed.retain(|name| put.selects(name));
    let request = StackRequest::restoring(put);
    request.check_ports(&mut client, output).await?;
    if let Some(data) = data {
        let number = target.number;
        let question = format!("Stop the stack, and restore r{number} with this data?");
        global.confirm(&question)?;
        // A refusal must come before the data is replaced.
        client.apply(&request.put, true).await?;
        let stopped = data
            .roll_back(&mut client, target.number, &request.put, output)
            .await?;
        let remains = |name: &String| target.services.contains_key(name);
        changed.extend(stopped.into_iter().filter(remains));
        // The old watch has gone unread for as long as the restores took.
        watch = StackWatch::open(&mut client, &stack).await?;
    } else {
        let reply = client.apply(&request.put, false).await?;
        watch.wait_for_version(reply.version).await?;
    }
    // The rollback is under way, so a failure to warn must not report it as failed.
    let _ = (client.warn_of_moved_data(&found, &request.put, output)).await;
    for name in skipped_migrations(&request.put, watch.view()) {
        changed.remove(name);
        output.note(&skipped_note(name, target.number));
    }
    if !args.detach && !changed.is_empty() {
        let condition = WaitCondition::new(changed, Goal::Healthy);
        let failure = "cannot restore all services";
        wait::until_converged(&mut watch, &condition, output, failure).await?;
    }

    let new = client.history(&stack).await?;
    let newest = new.as_ref().and_then(|history| history.newest());
    // A waiting revision with the target's content takes effect now.
    let old = found.newest().filter(|_| waiting.is_empty());
    let newest = newest.filter(|new| old.is_none_or(|old| old.number != new.number));
    show_result(args, &stack, newest, target, output)
}

/// Returns the services of a revision that get new containers when it is restored.
fn changed_services(
    found: &History,
    target: &Revision,
    waiting: &BTreeSet<String>,
) -> BTreeSet<String> {
    let changes = history::compare(
        &history::running_services(Some(found)),
        &history::services_of(found, target),
    );
    let changed = changes
        .into_iter()
        .filter(|(_, change)| *change != ServiceChange::Removed);
    let waiting = waiting
        .iter()
        .filter(|name| target.services.contains_key(*name));
    changed
        .map(|(name, _)| name)
        .chain(waiting.cloned())
        .collect()
}

/// Returns the services that do not run the newest revision yet, because it waits for a backup.
async fn waiting_services(client: &mut Client, stack: &str) -> Outcome<BTreeSet<String>> {
    let jobs = client.jobs().await?.jobs.into_iter();
    let own = jobs.filter(|view| view.key.service.stack.0 == stack);
    let updates = own.filter_map(|view| view.job.update);
    Ok(updates.flat_map(|update| update.services).collect())
}

fn is_newest(history: &History, revision: &Revision) -> bool {
    history
        .newest()
        .is_some_and(|newest| history.has_same_content(newest, revision))
}

fn skipped_note(name: &str, revision: u64) -> String {
    format!("`{name}` does not run again, because it had completed in r{revision}")
}

fn warn_of_ended_backups(
    put: &ApplyStack,
    view: Option<&StackView>,
    target: &Revision,
    output: &Output,
) {
    for (name, service) in view.into_iter().flat_map(|view| &view.services) {
        let restored = put.spec.services.get(name).filter(|_| put.selects(name));
        if service.spec.backup().is_some() && restored.is_some_and(|spec| spec.backup().is_none()) {
            output.warning(&format!(
                "r{} has no `x-backup` for `{name}`, so its backups end with this rollback",
                target.number
            ));
        }
    }
}

/// Returns the run-once services that a rollback has left without a container.
fn skipped_migrations<'a>(put: &'a ApplyStack, view: Option<&StackView>) -> Vec<&'a String> {
    let services = &put.spec.services;
    let is_skipped = |name: &&String| {
        let service = view.and_then(|view| view.services.get(*name));
        service.is_some_and(|service| service.replicas == 0 && service.spec.replicas() > 0)
            && services
                .values()
                .any(|other| other.awaits_completion_of(name))
    };
    services.keys().filter(is_skipped).collect()
}

/// Returns the revision to restore. `is_waiting` means that the newest one has not been applied yet.
fn target_of<'a>(
    args: &Args,
    found: &'a History,
    stack: &str,
    is_waiting: bool,
) -> Outcome<&'a Revision> {
    if let Some(name) = &args.revision {
        return history::find(found, stack, name);
    }
    match restored_after_failures(found)[..] {
        _ if !args.with_data => {}
        [] => {}
        [only] => return Ok(only),
        // The first may lose much good data, and the last may have the damage of an earlier failure.
        [last, .., first] => {
            let command = format!("orc -p {stack} rollback --with-data");
            let (first, last) = (first.number, last.number);
            return Err(Failure::new(format!(
                "several releases of stack `{stack}` have failed in a row, and each may have changed the data"
            ))
            .hint(format!(
                "run `{command} r{first}` for the data from before the first failure, or `{command} r{last}` for the data from before the last"
            )));
        }
    }
    let newest = found.newest().filter(|_| is_waiting);
    let last_good = newest.and_then(|newest| found.last_success_before(newest.number));
    last_good.or(found.rollback_target()).ok_or_else(|| {
        Failure::new(format!(
            "stack `{stack}` has no other revision that succeeded"
        ))
        .hint("`orc history` lists all revisions; name one to restore it anyway")
    })
}

/// Returns the revisions that ran before each of the failed releases that the history ends with, the newest first, if
/// the stack was rolled back to them. The data still has the changes of those releases. A user's rollback counts as the
/// failure of the last release.
fn restored_after_failures(history: &History) -> Vec<&Revision> {
    let mut found = Vec::new();
    let mut revisions = &history.revisions[..];
    while let [earlier @ .., failed, rollback] = revisions
        && rollback.note.origin == RevisionOrigin::Rollback
        && (found.is_empty() || failed.rollout != Rollout::Succeeded)
        && let Some(index) = earlier.iter().rposition(|revision| {
            revision.rollout == Rollout::Succeeded && history.has_same_content(revision, rollback)
        })
    {
        found.push(&earlier[index]);
        revisions = &earlier[..=index];
    }
    found
}

/// Prints the new revision, and says that volumes keep their data. Without a new revision, nothing has changed.
fn show_result(
    args: &Args,
    stack: &str,
    new: Option<&Revision>,
    target: &Revision,
    output: &Output,
) -> Outcome {
    let volumes = history::volumes_of(new.unwrap_or(target));
    let volumes = volumes.into_iter().filter(|_| !args.with_data);
    let volumes: Vec<String> = volumes.map(|name| name.0).collect();
    let old = format!("r{}", target.number);
    let new = new.map(|new| format!("r{}", new.number));
    if !args.format.is_table() {
        let result = json!({"stack": stack, "revision": new, "restores": old, "volumes": volumes});
        return args.format.objects(&[result], output);
    }
    match new {
        None if args.with_data => output.note(&format!("the stack has the data of {old}")),
        None => output.note(&format!("nothing to do: the stack runs {old} already")),
        Some(new) => {
            output.note(&format!("{new} restores {old}{}", volumes_text(&volumes)));
        }
    }
    Ok(())
}

fn volumes_text(volumes: &[String]) -> String {
    match volumes {
        [] => String::new(),
        [one] => format!("; volume `{one}` keeps its current data"),
        [first @ .., last] => {
            format!(
                "; volumes `{}` and `{last}` keep their current data",
                first.join("`, `")
            )
        }
    }
}
