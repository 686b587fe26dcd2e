//! Restores the data of a service from a backup.

use cluster::jobs::{BACKUP, Call, Cause, JobKey, Mark, Overview, RESTORE, Snapshot};
use cluster::view::StackView;
use cluster::{NodeId, RunState, ServiceKey};

use super::wait::{self, WaitCondition};
use crate::Client;
use crate::convergence::Goal;
use crate::failure::{Failure, Outcome};
use crate::limits::RESTORED_START;
use crate::pick::tasks_of;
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
        (backup.has(Mark::UnusedDump), "files and dump"),
        (backup.has(Mark::OriginalSite), "from the original site"),
        (
            backup.series != overview.series,
            "from another cluster or machine",
        ),
    ];
    let applying = notes.into_iter().filter(|(applies, _)| *applies);
    Vec::from_iter(applying.map(|(_, text)| text)).join(", ")
}

/// Returns the effects of a restore that a user may not expect.
pub fn warnings(view: Option<&StackView>, key: &ServiceKey, snapshot: &Snapshot) -> Vec<String> {
    let mut warnings = Vec::new();
    let emptied = snapshot.mounts.iter().filter(|mount| mount.empty.is_some());
    let emptied = Vec::from_iter(emptied.map(|mount| mount.target.as_str()));
    if emptied.len() > 1 && !snapshot.has(Mark::Dump) {
        warnings.push(format!(
            "this dump has none of the files in `{}`; unless `covers` beside `dump` names the database's mount, all of them are emptied",
            emptied.join("` and `")
        ));
    }
    let mut tasks = tasks_of(view, &key.service);
    if let Some(place) = tasks.find_map(|view| view.task.lost_place()) {
        warnings.push(format!("if `{place}` belongs on a disk that is not mounted, mount that first; it would hide the restored files later"));
    }
    warnings
}

/// Reports what the restore of a backup would do, and fails if the engine would refuse it.
pub async fn plan(
    client: &mut Client,
    key: &ServiceKey,
    snapshot: &Snapshot,
    output: &dyn Report,
) -> Outcome {
    let (service, overview) = (&key.service, client.jobs().await?);
    for warning in warnings(client.stack(&key.stack.0).await?.as_ref(), key, snapshot) {
        output.warning(&warning);
    }
    let call = Call::PlanRestore {
        service: key.clone(),
        snapshot: Box::new(snapshot.clone()),
    };
    let places: Vec<String> = client
        .call(&call, &format!("cannot restore `{service}`"))
        .await?;
    let (id, time) = (snapshot.short_id(), time_of(snapshot));
    output.note(&match places.is_empty() {
        true => format!("backup {id} from {time} is loaded into `{service}`, while the services that depend on it are stopped"),
        false => format!(
            "backup {id} from {time} replaces the files in `{}`, while the services that use them are stopped; a volume's current files go to the trash, and a bind mount's to `{}`",
            places.join("`, `"),
            units::RESTORE_DIRECTORY
        ),
    });
    let notes = notes(snapshot, &overview);
    if !notes.is_empty() {
        output.note(&format!("about this backup: {notes}"));
    }
    let backup = overview.job(&JobKey::new(key, BACKUP));
    if backup.is_some_and(|view| view.job.running.is_some()) {
        output.note("the restore begins when the running backup has ended");
    }
    Ok(())
}

/// Returns the time of a backup in whole seconds, as listings print it.
#[must_use]
pub fn time_of(snapshot: &Snapshot) -> String {
    crate::docker::rfc3339(cluster::Timestamp(snapshot.at.0 / 1_000 * 1_000))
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

/// Returns the node of a restore. The default is the one with the data, or else the only one.
pub async fn destination(
    client: &mut Client,
    key: &ServiceKey,
    name: Option<&str>,
) -> Outcome<NodeId> {
    if let Some(name) = name {
        return Ok(find_node(&client.cluster().await?, name)?.node.id);
    }
    let overview = client.jobs().await?;
    let job = overview.job(&JobKey::new(key, RESTORE));
    job.and_then(|view| view.home).ok_or_else(|| {
        Failure::new(format!("no node has the data of `{}`", key.service))
            .hint("choose one with `--node` of `orc backup restore`")
    })
}

/// Starts a restore, and returns the number of its run of the job [`RESTORE`]. The engine lets the run wait for a backup that
/// is under way.
pub async fn start(
    client: &mut Client,
    key: &ServiceKey,
    snapshot: Snapshot,
    node: Option<&str>,
) -> Outcome<u64> {
    let (node, job) = (
        destination(client, key, node).await?,
        JobKey::new(key, RESTORE),
    );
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
