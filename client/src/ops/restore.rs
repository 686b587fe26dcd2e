//! Restores the data of a service from a backup.

use std::collections::BTreeSet;
use std::path::Path;

use cluster::jobs::{BACKUP, Call, Cause, JobKey, Location, Mark, Overview, RESTORE, Snapshot};
use cluster::view::{ServiceView, StackView};
use cluster::{PathKind, RunState, ServiceKey, ServiceSpec};
use compose_spec::{Mount, MountKind};

use super::wait::{self, WaitCondition};
use crate::Client;
use crate::convergence::Goal;
use crate::failure::{Failure, Outcome};
use crate::limits::RESTORED_START;
use crate::report::{Messages, Report};
use crate::requests::membership::find_node;
use crate::status::watch::StackWatch;

/// Returns the backups in the current repository of a service. The last one is the best choice for a restore.
pub async fn list(client: &mut Client, key: &ServiceKey) -> Outcome<Vec<Snapshot>> {
    let doing = format!("cannot list the backups of `{}`", key.service);
    client.call(&Call::List(key.clone()), &doing).await
}

/// Describes what sets a backup apart from an ordinary one.
pub fn notes(backup: &Snapshot, overview: &Overview) -> String {
    let notes = [
        (backup.has(Mark::Restored), "restored last"),
        (backup.has(Mark::Expired), "expired"),
        (backup.has(Mark::Damaged), "damaged"),
        (backup.has(Mark::Shrunk), "shrunk"),
        (backup.has(Mark::EarlierVolume), "earlier volume"),
        (backup.has(Mark::Failing), "service was failing"),
        (
            backup.listing_gap().is_some(),
            "another backup is unreadable",
        ),
        (backup.is_before_update, "before an update"),
        (backup.is_dump(), "dump"),
        (backup.has(Mark::SpareDump), "files and dump"),
        (backup.has(Mark::OriginalSite), "from the original site"),
        (
            backup.series != overview.series,
            "from another cluster or machine",
        ),
    ];
    let applying = notes.into_iter().filter(|(applies, _)| *applies);
    Vec::from_iter(applying.map(|(_, text)| text)).join(", ")
}

/// Returns the effects of a restore on its own stack that a user may not expect.
pub fn warnings(view: Option<&StackView>, key: &ServiceKey, snapshot: &Snapshot) -> Vec<String> {
    warnings_among(view.as_slice(), key, None, snapshot)
}

/// Returns the effects of a restore on these stacks that a user may not expect. `old_spec` is the service in the revision
/// that a rollback returns to.
pub fn warnings_among(
    stacks: &[&StackView],
    key: &ServiceKey,
    old_spec: Option<&ServiceSpec>,
    snapshot: &Snapshot,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let emptied = snapshot.mounts.iter().filter(|mount| mount.empty.is_some());
    let emptied = Vec::from_iter(emptied.map(|mount| mount.target.as_str()));
    if emptied.len() > 1 && !snapshot.has(Mark::Dump) {
        warnings.push(format!(
            "this dump has none of the files in `{}`; unless `covers` beside `dump` names the database's mount, all of them are emptied, and their files are kept aside",
            emptied.join("` and `")
        ));
    } else if snapshot.mounts.len() > 1 {
        let targets = Vec::from_iter(snapshot.mounts.iter().map(|mount| mount.target.as_str()));
        warnings.push(format!(
            "the restore replaces several mounts of `{}`: `{}`",
            key.service,
            targets.join("`, `")
        ));
    }
    let view = stacks.iter().find(|view| view.name == key.stack);
    let service = view.and_then(|view| view.services.get(&key.service));
    warnings.extend(other_data_warnings(
        stacks, key, service, old_spec, snapshot,
    ));
    let Some((view, service)) = view.zip(service) else {
        return warnings;
    };
    if let Some(place) = service
        .tasks
        .values()
        .find_map(|view| view.task.lost_place())
    {
        warnings.push(format!("if `{place}` belongs on a disk that is not mounted, mount that first; it would hide the restored files later"));
    }
    let written = service.spec.binds().filter(|(mount, _)| !mount.read_only);
    for directory in written.filter_map(|(mount, _)| mount.source.as_ref()) {
        let mut files = view.config_files.iter();
        if files.any(|file| Path::new(file).starts_with(directory)) {
            warnings.push(format!(
                "the restore replaces all of `{directory}`, including the Compose file; today's files are kept beside it"
            ));
        }
    }
    warnings
}

/// Names the data that a restore replaces only because it lies in one of the backup's mounts, such as another service's
/// database in a subdirectory.
fn other_data_warnings(
    stacks: &[&StackView],
    key: &ServiceKey,
    service: Option<&ServiceView>,
    old_spec: Option<&ServiceSpec>,
    snapshot: &Snapshot,
) -> Vec<String> {
    let is_saved_at = |mount: &Mount, target: &str| Path::new(&mount.target) == Path::new(target);
    let specs = old_spec.into_iter().chain(service.map(|view| &*view.spec));
    // Replicas with their own data load a dump, which replaces no files.
    let specs = Vec::from_iter(specs.filter(|spec| !spec.has_data_per_replica()));
    let replaced = Vec::from_iter(snapshot.mounts.iter().filter_map(|saved| {
        specs.iter().find_map(|spec| {
            let mut mounts = spec.compose.volumes.iter();
            spec.location_of(mounts.find(|mount| is_saved_at(mount, &saved.target))?)
        })
    }));
    let mut warnings = Vec::new();
    for stack in stacks {
        for (name, other) in stack.services.iter().filter(|(_, view)| !view.removing) {
            let other_key = ServiceKey::new(&stack.name, name);
            let is_elsewhere =
                service.is_some_and(|service| are_on_different_nodes(service, other));
            let is_affected = |mount: &&Mount| {
                let mut saved = snapshot.mounts.iter();
                let is_expected =
                    other_key == *key && saved.any(|saved| is_saved_at(mount, &saved.target));
                let is_local_path = mount.kind == MountKind::Bind
                    && other.spec.path_kind(mount) != PathKind::Shared;
                let is_on_other_disk = is_local_path && is_elsewhere;
                let is_inside = |inner: Location| {
                    // Users know which services of the stack share the same mount.
                    let is_shared = stack.name == key.stack && replaced.contains(&inner);
                    !is_shared && replaced.iter().any(|outer| outer.way_to(&inner).is_some())
                };
                !mount.read_only
                    && !is_expected
                    && !is_on_other_disk
                    && other.spec.location_of(mount).is_some_and(is_inside)
            };
            let mounts = other.spec.compose.volumes.iter().filter(is_affected);
            let targets = Vec::from_iter(mounts.map(|mount| mount.target.as_str()));
            if targets.is_empty() {
                continue;
            }
            let shown = match stack.name == key.stack {
                true => name.clone(),
                false => other_key.to_string(),
            };
            warnings.push(format!(
                "the restore also replaces the data of `{shown}` in `{}`, because a mount of `{}` contains it; to get back only some files, use `orc backup extract`",
                targets.join("` and `"),
                key.service
            ));
        }
    }
    warnings
}

/// Returns whether both services have containers, and no node has containers of both.
fn are_on_different_nodes(first: &ServiceView, second: &ServiceView) -> bool {
    let nodes = |service: &ServiceView| {
        BTreeSet::from_iter(service.tasks.values().map(|view| view.task.node))
    };
    let first = nodes(first);
    let second = nodes(second);
    !first.is_empty() && !second.is_empty() && first.is_disjoint(&second)
}

/// Waits until the current run of a job has ended, if it has one.
pub async fn await_idle(client: &mut Client, key: &JobKey) -> Outcome {
    let overview = client.jobs().await?;
    if let Some(run) = overview.job(key).and_then(|view| view.job.running.as_ref()) {
        client
            .follow_run(key, run.number, "", &Messages::default())
            .await?;
    }
    Ok(())
}

/// Starts a restore, and returns the number of its run of the job [`RESTORE`]. The default node is the one with the data, or
/// else the only one.
pub async fn start(
    client: &mut Client,
    key: &ServiceKey,
    snapshot: Snapshot,
    node: Option<&str>,
) -> Outcome<u64> {
    await_idle(client, &JobKey::new(key, BACKUP)).await?;
    let (overview, job) = (client.jobs().await?, JobKey::new(key, RESTORE));
    let node = match (node, overview.job(&job).and_then(|view| view.home)) {
        (Some(name), _) => find_node(&client.cluster().await?, name)?.node.id,
        (None, Some(home)) => home,
        (None, None) => {
            return Err(
                Failure::new(format!("no node has the data of `{}`", key.service))
                    .hint("choose one with `--node` of `orc backup restore`"),
            );
        }
    };
    let cause = Cause::Restore(Box::new(snapshot), node);
    client
        .change_jobs(cluster::jobs::Action::Start(job.clone(), cause))
        .await?;
    client.started_run(&job).await
}

/// Waits for a limited time until a restored service is healthy, unless it was stopped before.
pub async fn await_health(client: &mut Client, key: &ServiceKey, output: &dyn Report) -> Outcome {
    let mut watch = StackWatch::open(client, &key.stack.0).await?;
    if !running_services(watch.view()).contains(&key.service) {
        return Ok(());
    }
    let mut condition = WaitCondition::new([key.service.clone()], Goal::Healthy);
    condition.timeout = Some(RESTORED_START);
    let failure = "the data is restored, but its service is not healthy";
    wait::until_converged(&mut watch, &condition, output, failure).await
}

/// Returns the services that a restore must start again.
pub fn running_services(view: Option<&StackView>) -> Vec<String> {
    let services = view.into_iter().flat_map(|view| &view.services);
    let started = services.filter(|(_, service)| {
        service.run == RunState::Started && !service.removing && service.spec.one_off.is_none()
    });
    let health = view
        .map(cluster::health::StackHealth::of)
        .unwrap_or_default();
    // A service without tasks may be waiting for a node.
    let unfinished = started.filter(|(_, service)| {
        service.tasks.is_empty() && service.replicas > 0 || !health.has_completed(service)
    });
    unfinished.map(|(name, _)| name.clone()).collect()
}
