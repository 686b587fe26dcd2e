//! Brings data back: that of a service, that of a revision, or that of a whole site.

use client::Client;
use client::api::membership::NodeOptions;
use client::cluster::jobs::{
    Action, BACKUP, Cause, JobKey, Overview, RESTORE, RollbackPlan, Snapshot, Verdict,
};
use client::cluster::view::StackView;
use client::cluster::{
    ApplyStack, MembershipAction, ResourceAction, Revision, RunAction, RunState, ServiceKey,
    StackName, Timestamp,
};
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::membership::find_node;
use client::ops::wait::{self, WaitCondition};
use client::watch::StackWatch;

use super::{await_rest, is_before, newest, select, start, target, time};
use crate::command::job::ago;
use crate::command::join::show_done;
use crate::global::Global;
use crate::output::Output;

/// Restores a backup on a node. The default is the node with the data, or else the only one.
pub(super) async fn service(
    client: &mut Client,
    key: &ServiceKey,
    snapshot: Snapshot,
    node: Option<&str>,
    output: &Output,
) -> Outcome {
    await_rest(client, &JobKey::new(key, BACKUP)).await?;
    let (overview, job) = (client.jobs().await?, JobKey::new(key, RESTORE));
    let home = overview.job(&job).and_then(|view| view.home);
    let node = match (node, home) {
        (Some(name), _) => find_node(&client.cluster().await?, name)?.node.id,
        (None, Some(home)) => home,
        (None, None) => {
            return Err(
                Failure::new(format!("no node has the data of `{}`", key.service))
                    .hint("choose one with `--node`"),
            );
        }
    };
    output.note(&format!(
        "restoring backup {} of `{}`, from {}",
        snapshot.short_id(),
        key.service,
        ago(snapshot.at)
    ));
    start(
        client,
        &job,
        Cause::Restore(Box::new(snapshot), node),
        output,
    )
    .await
}

/// Waits for a limited time until a restored service is healthy, unless it was stopped before.
pub(super) async fn await_health(
    client: &mut Client,
    key: &ServiceKey,
    output: &Output,
) -> Outcome {
    let mut watch = StackWatch::open(client, &key.stack.0).await?;
    if !running(watch.view()).contains(&key.service) {
        return Ok(());
    }
    let mut condition = WaitCondition::new([key.service.clone()], Goal::Healthy);
    condition.timeout = Some(crate::limits::RESTORED_START);
    wait::until_converged(
        &mut watch,
        &condition,
        output,
        "the data is restored, but its service is not healthy",
    )
    .await
}

/// The last backups of the data that a revision has written.
pub(crate) struct RevisionData(Vec<(ServiceKey, Snapshot)>);

impl RevisionData {
    /// Finds one for each service of the revision that has `before_update`. If none has, all with backups count.
    pub(crate) async fn find(
        client: &mut Client,
        stack: &str,
        revision: &Revision,
    ) -> Outcome<Self> {
        let (overview, stack, mut found) = (
            client.jobs().await?,
            StackName(stack.to_owned()),
            Vec::new(),
        );
        // Numbers begin again after `down`.
        let fits = |own: &Snapshot| {
            own.series == overview.series
                && own.revision == revision.number
                && own.at >= revision.at
        };
        let services = client
            .stack(&stack.0)
            .await?
            .into_iter()
            .flat_map(|view| view.services);
        let guarded =
            services.filter(|(_, own)| own.spec.backup().is_some_and(|rule| rule.before_update));
        let guarded = Vec::from_iter(guarded.map(|(name, _)| name));
        let keys = select(&overview, &stack, &guarded)?
            .into_iter()
            .map(|view| &view.key.service);
        for key in keys.filter(|key| revision.services.contains_key(&key.service)) {
            let missing = || {
                Failure::new(format!("`{}` has no backup of the data of r{}", key.service, revision.number))
                    .hint("run `orc rollback` alone, and then `orc backup restore` with one from `orc backup ls`; `before_update: true` makes one before each update")
            };
            let all = super::backups(client, key).await?;
            found.push((
                key.clone(),
                all.into_iter().rfind(fits).ok_or_else(missing)?,
            ));
        }
        Ok(Self(found))
    }

    /// Says what a restore would do.
    pub(crate) fn show(&self, output: &Output) {
        for (key, own) in &self.0 {
            let (name, id) = (&key.service, own.short_id());
            output.note(&format!("`{name}` goes back to backup {id}, from {}. Later writes stay only in a copy of the replaced data.", ago(own.at)));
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
        if client.jobs().await?.rollbacks.is_some() {
            // Otherwise the stack would be down for the rest of these backups.
            for (key, _) in &self.0 {
                await_rest(client, &JobKey::new(key, BACKUP)).await?;
            }
            let backups = self
                .0
                .into_iter()
                .map(|(key, snapshot)| (key.service, snapshot));
            let plan = RollbackPlan::new(revision, put.clone(), backups.collect());
            return Ok(Vec::from_iter(
                client.roll_back_with_data(plan, output).await?,
            ));
        }
        output.warning("do not interrupt this command: until all nodes run orc 0.4, that would leave the stack stopped");
        let mut watch = StackWatch::open(client, &put.spec.name.0).await?;
        let stopped = self
            .restore_from_here(client, &mut watch, put, output)
            .await?;
        client.apply(put, false).await?;
        Ok(stopped)
    }

    /// Takes the steps that a leader of cluster version 0.3 cannot take itself.
    async fn restore_from_here(
        self,
        client: &mut Client,
        watch: &mut StackWatch,
        put: &ApplyStack,
        output: &Output,
    ) -> Outcome<Vec<String>> {
        let (stack, names) = (&put.spec.name, running(watch.view()));
        let keys = names.iter().map(|name| ServiceKey::new(stack, name));
        let stop = ResourceAction::Jobs(Box::new(Action::Stop(keys.collect())));
        watch
            .wait_for_version(client.set_resource(&stop, "cannot stop the stack").await?)
            .await?;
        let stopped = WaitCondition::new(names.clone(), Goal::Stopped);
        wait::until_converged(watch, &stopped, output, "cannot stop all services").await?;
        let mut has_changed = false;
        for (key, snapshot) in self.0 {
            // The old version must create the database that gets the dump.
            if snapshot.is_dump()
                && put
                    .spec
                    .services
                    .get(&key.service)
                    .is_some_and(|spec| spec.backup().is_some())
            {
                client
                    .apply(
                        &ApplyStack {
                            no_start: true,
                            ..put.clone()
                        },
                        false,
                    )
                    .await?;
                has_changed = true;
            }
            if let Err(failure) = service(client, &key, snapshot, None, output).await {
                let (overview, job) = (client.jobs().await?, JobKey::new(&key, RESTORE));
                let last = overview.job(&job).and_then(|own| own.job.history.last());
                if has_changed
                    || last.is_some_and(|run| {
                        run.has_switched && run.verdict() != Some(Verdict::Succeeded)
                    })
                {
                    return Err(failure.hint(
                        "the stack stays stopped; run the command again, and name the revision",
                    ));
                }
                if !names.is_empty() {
                    client.set_run(&stack.0, &names, &RunAction::Start).await?;
                }
                return Err(failure);
            }
            has_changed = true;
        }
        Ok(names)
    }
}

fn running(view: Option<&StackView>) -> Vec<String> {
    let services = view.into_iter().flat_map(|view| &view.services);
    let started = services.filter(|(_, own)| {
        own.run == RunState::Started && !own.removing && own.spec.one_off.is_none()
    });
    let unfinished =
        started.filter(|(_, own)| !own.tasks.values().all(|view| view.task.has_completed()));
    unfinished.map(|(name, _)| name.clone()).collect()
}

/// Makes this empty machine the site in a target: first its state and images, then the data of each service.
pub(crate) async fn site(
    client: &mut Client,
    (location, key): (&str, String),
    at: Option<&str>,
    node: NodeOptions,
    global: &Global,
    output: &Output,
) -> Outcome {
    let (settings, at) = (target::settings(location, key, global, output)?, time(at)?);
    output.note(&format!(
        "fetching the state and the images from {location}"
    ));
    let (restored, saved_at) = client.restore_site(settings.clone(), at, node).await?;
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
    all_services(client, &overview, at, output).await
}

/// Restores all services of a site, even if one fails.
async fn all_services(
    client: &mut Client,
    overview: &Overview,
    at: Option<Timestamp>,
    output: &Output,
) -> Outcome {
    let mut failures = Vec::new();
    for key in overview
        .jobs
        .iter()
        .filter(|view| view.is_backup())
        .map(|view| &view.key.service)
    {
        let restored = async {
            let snapshot = newest(client, key, |own| {
                own.series == overview.series && is_before(own, at)
            })
            .await?;
            service(client, key, snapshot, None, output).await
        };
        let hint = format!(
            "when that is solved, run `orc -p {} backup restore {}`",
            key.stack, key.service
        );
        failures.extend(restored.await.err().map(|failure| failure.hint(hint)));
    }
    output.note("The services start as soon as their images are pulled; see `orc ls`.");
    let waiting = client.outlook().await.unwrap_or_default().ways;
    for key in waiting.keys().filter(|key| {
        !overview
            .job(&JobKey::new(key, BACKUP))
            .is_some_and(|own| own.is_backup())
    }) {
        output.warning(&format!(
            "`{key}` had data without a backup; `orc -p {} why` shows how to go on",
            key.stack
        ));
    }
    output.missing(&failures)
}
