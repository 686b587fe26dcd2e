//! `orc cluster restore --from`: brings back a whole site, or a copy of it for a drill.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::api::membership::NodeOptions;
use client::cluster::jobs::{JobView, Mark, Overview, RESTORE, Recovery, Repository, Snapshot};
use client::cluster::{MembershipAction, ServiceKey, Timestamp};
use client::failure::{Failure, Outcome};
use client::ops::restore::{await_health, await_idle};

use super::choice::time;
use super::restore::service;
use super::{list, target};
use crate::command::join::show_done;
use crate::global::Global;
use crate::output::Output;
use client::ago;
use client::ops::backups::Backups;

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
    let is_repeated = |recovery: &Recovery| {
        recovery.location == settings.location
            && recovery.is_drill == is_drill
            && recovery.at.is_some() == at.is_some()
    };
    let recovery = match client.jobs().await?.recovery.filter(is_repeated) {
        Some(_) => {
            output.note("continuing the earlier restore on this machine");
            await_restores(client).await?
        }
        None => restore_state(client, &settings, at, is_drill, node, output).await?,
    };
    let overview = client.jobs().await?;
    for (node, name) in overview
        .nodes
        .iter()
        .filter(|(node, _)| recovery.nodes.contains(node))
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
    let restored = all_services(client, &overview, &recovery, output).await;
    warn_of_left_out(client, &overview, output).await;
    if is_drill {
        output.note("This is a drill: it writes no backups, runs no jobs, syncs no Git sources, orders no certificates and sends no notifications.");
    } else if at.is_some() {
        // The result of the restore matters more, and `orc git ls` shows the suspensions too.
        let _ = warn_of_suspended_sources(global, output).await;
    }
    restored
}

/// Restores the state and the images. Returns the remaining work.
async fn restore_state(
    client: &mut Client,
    settings: &Repository,
    at: Option<Timestamp>,
    is_drill: bool,
    node: NodeOptions,
    output: &Output,
) -> Outcome<Recovery> {
    output.note(&format!(
        "fetching the state and the images from {}",
        settings.location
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
    for key in overview.recovery.iter().flat_map(|saved| &saved.unpinned) {
        output.warning(&format!(
            "the backup does not say which image `{key}` ran, so it starts with the one that its tag points to now"
        ));
    }
    let mut recovery = Recovery {
        at,
        ..Recovery::default()
    };
    let others = overview
        .nodes
        .iter()
        .filter(|(_, name)| **name != restored.name);
    recovery.nodes = others.map(|(node, _)| *node).collect();
    let backups = overview.jobs.iter().filter(|view| view.is_backup());
    recovery.services = backups.map(|view| view.key.service.clone()).collect();
    Ok(recovery)
}

/// Waits for a restore that has outlived the interrupted command. Returns the remaining work.
async fn await_restores(client: &mut Client) -> Outcome<Recovery> {
    for view in client.jobs().await?.jobs {
        if view.key.name == RESTORE {
            await_idle(client, &view.key).await?;
        }
    }
    Ok(client.jobs().await?.recovery.unwrap_or_default())
}

/// Restores all services of a site, even if one fails.
async fn all_services(
    client: &mut Client,
    overview: &Overview,
    recovery: &Recovery,
    output: &Output,
) -> Outcome {
    let with_hint = |failure: Failure, key: &ServiceKey| {
        failure.hint(format!(
            "when that is solved, run `orc -p {} backup restore {}`",
            key.stack, key.service
        ))
    };
    let mut failures = BTreeMap::new();
    let (mut chosen, mut unsaved) = (Vec::new(), BTreeSet::new());
    for view in overview
        .jobs
        .iter()
        .filter(|view| view.is_backup() && recovery.services.contains(&view.key.service))
    {
        let key = &view.key.service;
        match best_backup(client, view, overview, recovery, output).await {
            Ok(Some(snapshot)) => chosen.push((key, snapshot)),
            Ok(None) => _ = unsaved.insert(key.clone()),
            Err(failure) => _ = failures.insert(key.clone(), with_hint(failure, key)),
        }
    }
    // If several services save one volume, its newest backup must come last.
    chosen.sort_by_key(|(_, snapshot)| snapshot.at);
    let mut restored = Vec::new();
    for (key, snapshot) in chosen {
        match service(client, key, snapshot, None, output).await {
            Ok(()) => restored.push(key),
            Err(failure) => _ = failures.insert(key.clone(), with_hint(failure, key)),
        }
    }
    let outlook = client.outlook(output).await.unwrap_or_default();
    unsaved.extend(outlook.ways.into_keys());
    for key in unsaved.iter().filter(|key| !failures.contains_key(*key)) {
        output.warning(&format!(
            "`{key}` had data without a backup; run `orc -p {} why` for recovery options",
            key.stack
        ));
    }
    let without_data = BTreeSet::from_iter(unsaved.into_iter().chain(failures.keys().cloned()));
    let mut failures = Vec::from_iter(failures.into_values());
    for key in restored {
        let started = await_start(client, key, &without_data, output).await;
        failures.extend(started.err());
    }
    if recovery.services.is_empty() {
        output.note("No service was left to restore, so no data was replaced.");
    }
    output.note("The other services start as soon as their images are pulled; see `orc ls`.");
    output.missing(&failures)
}

/// Waits until a restored service is healthy, unless it cannot start before other data is back.
async fn await_start(
    client: &mut Client,
    key: &ServiceKey,
    without_data: &BTreeSet<ServiceKey>,
    output: &Output,
) -> Outcome {
    let Some(view) = client.stack(&key.stack.0).await? else {
        return Ok(());
    };
    let needed = client::pick::with_dependencies(&view, std::slice::from_ref(&key.service));
    let lacks_data = |name: &String| without_data.contains(&ServiceKey::new(&key.stack, name));
    if needed.iter().any(lacks_data) {
        return Ok(());
    }
    await_health(client, key, output).await
}

/// Returns `None` if the service has never had a backup, or none at the time to restore.
async fn best_backup(
    client: &mut Client,
    view: &JobView,
    overview: &Overview,
    recovery: &Recovery,
    output: &Output,
) -> Outcome<Option<Snapshot>> {
    let backups = Backups::of_job(client, view).await?;
    let best = backups.last_before(recovery.at, |backup| {
        backup.series == overview.series && !backup.has(Mark::Damaged)
    });
    if best.is_err() && backups.gap().is_none() && view.job.last_success.is_none() {
        return Ok(None);
    }
    let best = best?;
    backups.warn_of_alternatives(best, output);
    Ok(Some(best.clone()))
}

async fn warn_of_suspended_sources(global: &Global, output: &Output) -> Outcome {
    for view in global.site()?.sources().await?.list().await? {
        if view.suspension.is_some() && view.preview.is_none() {
            output.warning(&format!(
                "source `{0}` is suspended, so that newer commits do not change the restored data; to deploy its newest commit, run `orc git resume {0}`",
                view.name
            ));
        }
    }
    Ok(())
}

/// Names the backups without a service.
async fn warn_of_left_out(client: &mut Client, overview: &Overview, output: &Output) {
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
