//! `orc cluster restore --from`: brings back a whole site, or a copy of it for a drill.

use client::Client;
use client::api::membership::NodeOptions;
use client::cluster::jobs::{BACKUP, JobKey, Mark, Overview};
use client::cluster::{MembershipAction, ServiceKey, Timestamp};
use client::failure::{Failure, Outcome};
use client::ops::restore::await_health;

use super::choice::{Backups, time};
use super::restore::service;
use super::{list, target};
use crate::command::job::ago;
use crate::command::join::show_done;
use crate::global::Global;
use crate::output::Output;

/// Makes this empty machine the site in a target: first its state and images, then the data of each service.
pub(crate) async fn restore(
    client: &mut Client,
    (location, key): (&str, String),
    (at, is_drill): (Option<&str>, bool),
    node: NodeOptions,
    global: &Global,
    output: &Output,
) -> Outcome {
    let (settings, at) = (target::settings(location, key, global, output)?, time(at)?);
    output.note(&format!(
        "fetching the state and the images from {location}"
    ));
    let (restored, saved_at) = match is_drill {
        true => client.restore_drill(settings.clone(), at, node).await?,
        false => client.restore_site(settings.clone(), at, node).await?,
    };
    let label = if restored.cluster.is_empty() {
        "machine"
    } else {
        "cluster"
    };
    show_done(
        label,
        "restored",
        &format!("as it was {}", ago(saved_at)),
        output,
    );
    let overview = client.jobs().await?;
    for (node, name) in overview
        .nodes
        .iter()
        .filter(|(_, name)| **name != restored.name)
    {
        let action = MembershipAction::RemoveNode {
            node: *node,
            lose_volumes: false,
            force: true,
            leaving: false,
        };
        client
            .set_membership(&action, &format!("cannot remove node {name}"))
            .await?;
        show_done(name, "removed", "", output);
    }
    // The target may have moved, or its server may have new keys.
    let is_meant = |(_, own): &(&String, &String)| *own == location || overview.targets.len() == 1;
    if let Some((name, _)) = overview.targets.iter().find(is_meant) {
        target::add(client, name, settings, output).await?;
    }
    let restored = all_services(client, &overview, at, output).await;
    warn_of_left_out(client, &overview, output).await;
    if is_drill {
        output.note("This is a drill: it writes no backups, runs no jobs, syncs no Git sources, orders no certificates and sends no notifications.");
    }
    restored
}

/// Restores all services of a site, even if one fails.
async fn all_services(
    client: &mut Client,
    overview: &Overview,
    at: Option<Timestamp>,
    output: &Output,
) -> Outcome {
    let with_hint = |failure: Failure, key: &ServiceKey| {
        failure.hint(format!(
            "when that is solved, run `orc -p {} backup restore {}`",
            key.stack, key.service
        ))
    };
    let mut failures = Vec::new();
    let mut chosen = Vec::new();
    for view in overview.jobs.iter().filter(|view| view.is_backup()) {
        let key = &view.key.service;
        let found = Backups::of_job(client, view).await.and_then(|backups| {
            let best = backups.last_before(at, |backup| {
                backup.series == overview.series && !backup.has(Mark::Damaged)
            })?;
            backups.warn_of_alternatives(best, output);
            Ok(best.clone())
        });
        match found {
            Ok(snapshot) => chosen.push((key, snapshot)),
            Err(failure) => failures.push(with_hint(failure, key)),
        }
    }
    // If several services save one volume, its newest backup must come last.
    chosen.sort_by_key(|(_, snapshot)| snapshot.at);
    let mut restored = Vec::new();
    for (key, snapshot) in chosen {
        match service(client, key, snapshot, None, output).await {
            Ok(()) => restored.push(key),
            Err(failure) => failures.push(with_hint(failure, key)),
        }
    }
    // Otherwise a service might wait for one that lacks its data.
    if failures.is_empty() {
        for key in restored {
            failures.extend(await_health(client, key, output).await.err());
        }
    }
    output.note("The other services start as soon as their images are pulled; see `orc ls`.");
    output.missing(&failures)
}

/// Names the services without a backup, and the backups without a service.
async fn warn_of_left_out(client: &mut Client, overview: &Overview, output: &Output) {
    for key in client.outlook().await.unwrap_or_default().ways.keys() {
        let job = overview.job(&JobKey::new(key, BACKUP));
        if !job.is_some_and(|view| view.is_backup()) {
            output.warning(&format!(
                "`{key}` had data without a backup; run `orc -p {} why` for recovery options",
                key.stack
            ));
        }
    }
    for target in overview.targets.keys() {
        for repository in list::catalog(client, target).await.unwrap_or_default() {
            let mut jobs = overview.jobs.iter();
            if jobs.any(|view| view.repository.as_ref() == Some(&repository)) {
                continue;
            }
            let backups = Backups::of_repository(client, repository).await;
            if let Ok(Backups { name, all, .. }) = backups
                && let Some(last) = all.last()
            {
                output.warning(&format!(
                    "`{name}` was not deployed when the state was saved, so its backup from {} was not restored; if you need it, run `orc up -d` for its stack, and `orc backup restore SERVICE --from {name}`",
                    ago(last.at)
                ));
            }
        }
    }
}
