//! The runs of `x-backup`: backups, restores, and the tests of a stack's backups.

use std::collections::BTreeMap;

use cluster::compose_spec::{Backup, Consistency};
use cluster::jobs::{Action, Cause, Destination, Fetch, Repository, Save, Snapshot, Step};
use cluster::{
    DataAction, NodeId, RolloutProgress, ServiceKey, StackName, State, Task, VolumeName,
};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::command::ready_replica;
use crate::limits::{RETRY_PAUSE, SERVICES_WAIT};
use crate::run::{Done, Runner};
use crate::{Jobs, now, refuse};

impl Jobs {
    /// Returns the target of a service, and its repository there.
    pub(crate) async fn repository(
        &self,
        key: &ServiceKey,
    ) -> Result<(Repository, Repository), Status> {
        let own = key.clone();
        let found = self.state.read(move |state| {
            Some((
                state.service(&own)?.spec.backup()?.to,
                state.repository_of(&own),
            ))
        });
        let (name, path) = found
            .await?
            .ok_or_else(|| refuse(format!("{} has no `x-backup`", key.describe())))?;
        let target = self.target(&name).await?;
        Ok((target.clone(), target.below(&path)))
    }

    /// Removes the locks of a node that has left the cluster. They would stop the next backups.
    async fn break_locks(&self, key: &ServiceKey) {
        if let Ok((_, own)) = self.repository(key).await {
            // A restore needs no right to write.
            let _ = self.restic(own).break_locks().await;
        }
    }

    /// Returns the good backups of a service, the oldest first. Those of other clusters or of a wrong clock come before all.
    pub(crate) async fn backups(&self, key: &ServiceKey) -> Result<Vec<Snapshot>, Status> {
        let (target, own) = self.repository(key).await?;
        let all = match self.restic(own).list().await {
            Err(error) if error.is_missing() => self
                .restic(target.marker())
                .check()
                .await
                .map(|()| Vec::new()),
            listed => listed,
        };
        let (mut all, series) = (all.map_err(refuse)?, self.state.read(State::series).await?);
        all.retain(|own| own.is_complete);
        all.sort_by_key(|own| (own.series == series, is_past(own)));
        Ok(all)
    }
}

impl Runner {
    pub(crate) async fn save(&mut self, rule: &Backup) -> Done {
        let key = self.key.clone();
        // A container may be on its way. A lost node is worth no wait.
        let lost = self
            .read(move |state| crate::run::lost(state, state.node_with_data(&key.service)?))
            .await?;
        if let Some(ending) = lost.filter(|_| self.run.place.is_none()) {
            return Err(ending.1.into());
        }
        let is_dump = matches!(rule.consistency, Consistency::Dump { .. });
        let (task, node) = self
            .choose(if is_dump {
                ready_replica
            } else {
                State::task_with_data
            })
            .await?;
        let (target, repository) = self.jobs.repository(&self.key.service).await?;
        let (key, rule, is_before_update) = (
            self.key.clone(),
            rule.clone(),
            self.run.cause == Cause::Update,
        );
        let order = move |state: &State| {
            let spec = &state.tasks.get(&task)?.spec;
            let waiting = state
                .jobs
                .get(&key)?
                .update
                .as_ref()
                .map(|own| own.revision);
            let newest = state
                .histories
                .get(&key.service.stack)
                .and_then(|own| own.newest());
            let revision = waiting.or(newest.map(|own| own.number)).unwrap_or_default();
            Some(Save {
                task,
                skipped: spec.targets_without_data(),
                database: spec.database_mount().map(|own| own.target.clone()),
                repository,
                marker: target.marker(),
                labels: Snapshot {
                    series: state.series(),
                    revision,
                    is_before_update,
                    ..Snapshot::default()
                },
                consistency: rule.consistency,
                keep: rule.keep,
            })
        };
        let order = self
            .read(order)
            .await?
            .ok_or_else(|| "its container was removed".to_owned())?;
        self.order(node, Step::Save(Box::new(order))).await
    }

    /// Each step can be repeated by the next leader.
    pub(crate) async fn restore(&mut self, rule: &Backup) -> Done {
        let Cause::Restore(snapshot, node) = self.run.cause.clone() else {
            return Err("the run names no backup".to_owned().into());
        };
        let (service, load) = (
            self.key.service.clone(),
            load_command(&self.key.service, rule, &snapshot)?,
        );
        let mut kept = Vec::new();
        if !self.run.has_switched {
            let (own, wanted) = (service.clone(), snapshot.clone());
            let plan = move |state: &State| {
                let destinations = state.destinations(&own, &wanted)?;
                let places = Vec::from_iter(destinations.iter().map(|(_, place)| place.clone()));
                scheduler::check_restore(state, &own, &places, node)?;
                let is_gone = state
                    .node_with_data(&own)
                    .is_some_and(|old| !state.nodes.contains_key(&old));
                Ok::<_, String>((destinations, state.users_of_data(&own, &places), is_gone))
            };
            let (destinations, users, is_gone) = self.read(plan).await??;
            if is_gone {
                self.jobs.break_locks(&service).await;
            }
            self.fetch(&service, &snapshot, node, destinations).await?;
            self.show("stopping".to_owned());
            self.submit(Action::Hold(self.key.clone(), self.run.number))
                .await?;
            let have_stopped = move |state: &State| {
                let mut tasks = users.iter().flat_map(|user| state.tasks_of(user));
                let writes = |task: &&Task| {
                    state.is_up(task.node) && (task.is_alive() || !task.is_at_rest())
                };
                tasks.find(writes).map_or(Ok(()), |task| {
                    Err(format!("{} has not stopped", task.container_name()))
                })
            };
            self.wait_for(SERVICES_WAIT, have_stopped).await?;
            kept.extend(
                self.order(node, Step::Switch(service.service.clone()))
                    .await?
                    .lines()
                    .map(str::to_owned),
            );
            let volumes = kept
                .iter()
                .filter(|own| !own.starts_with('/'))
                .cloned()
                .map(VolumeName);
            self.submit(Action::Switch(
                self.key.clone(),
                self.run.number,
                volumes.collect(),
            ))
            .await?;
        }
        let note = match kept.is_empty() {
            true => String::new(),
            false => format!("; the replaced data is in `{}`", kept.join("`, `")),
        };
        if let Some(command) = load {
            let loaded = self.load(&service, &service, &snapshot, command).await;
            loaded.map_err(|ending| format!("cannot load the dump: {}{note}; the services stay stopped, so restore again and run `orc start`", ending.1))?;
        }
        Ok(format!("restored {}{note}", snapshot.short_id()))
    }

    async fn fetch(
        &mut self,
        key: &ServiceKey,
        snapshot: &Snapshot,
        node: NodeId,
        destinations: Vec<Destination>,
    ) -> Done {
        let (_, repository) = self.jobs.repository(key).await?;
        let fetch = Fetch {
            service: key.service.clone(),
            repository,
            snapshot: snapshot.id.clone(),
            destinations,
        };
        self.order(node, Step::Fetch(Box::new(fetch))).await
    }

    /// Loads the dump of one service into another, or into itself, once that is ready.
    async fn load(
        &mut self,
        from: &ServiceKey,
        into: &ServiceKey,
        snapshot: &Snapshot,
        command: Vec<String>,
    ) -> Done {
        self.show(format!("waiting for `{}` to start empty", into.service));
        let into = into.clone();
        let ready =
            move |state: &State| ready_replica(state, &into).map(|task| (task.id, task.node));
        let (task, node) = self.wait_for(SERVICES_WAIT, ready).await?;
        let (_, repository) = self.jobs.repository(from).await?;
        self.submit(Action::Place(self.key.clone(), self.run.number, task))
            .await?;
        self.order(
            node,
            Step::Load(
                from.service.clone(),
                task,
                command,
                repository,
                snapshot.id.clone(),
            ),
        )
        .await
    }

    pub(crate) async fn verify(&mut self) -> Done {
        let (stack, copy) = (
            self.key.service.stack.clone(),
            self.key.service.stack.copy(),
        );
        let (own, mut backups, mut loads) = (stack.clone(), BTreeMap::new(), Vec::new());
        for (name, rule) in self.read(move |state| state.backups_of(&own)).await? {
            let key = ServiceKey::new(&stack, &name);
            let snapshot = self.jobs.backups(&key).await?.pop();
            let snapshot = snapshot.ok_or_else(|| format!("`{name}` has no backup yet"))?;
            loads.extend(
                load_command(&key, &rule, &snapshot)?.map(|command| (key.clone(), command)),
            );
            let (own, wanted) = (key.clone(), snapshot.clone());
            let home = self.read(move |state| {
                state.destinations(&own, &wanted)?;
                Ok::<_, String>(state.node_with_data(&own).filter(|node| state.is_up(*node)))
            });
            let node = home
                .await??
                .unwrap_or(NodeId::of_member(self.jobs.whole.number));
            // The state knows the volume first, so that the end of the run removes it.
            let add =
                cluster::ResourceAction::Data(DataAction::Add(copy.restored_volume(&name), node));
            self.jobs
                .state
                .submit(cluster::ChangeKind::SetResource(add))
                .await?;
            self.fetch(&key, &snapshot, node, snapshot.in_copy(&key))
                .await?;
            self.order(node, Step::Switch(name.clone())).await?;
            backups.insert(name, snapshot);
        }
        let (key, number) = (self.key.clone(), self.run.number);
        let start = |only_dumps| Action::Copy(key.clone(), number, backups.clone(), only_dumps);
        if !loads.is_empty() {
            self.submit(start(true)).await?;
        }
        for (key, command) in loads {
            let loaded = self
                .load(
                    &key,
                    &ServiceKey::new(&copy, &key.service),
                    &backups[&key.service],
                    command,
                )
                .await;
            loaded.map_err(|ending| {
                format!("cannot load the dump of `{}`: {}", key.service, ending.1)
            })?;
        }
        self.submit(start(false)).await?;
        self.await_health(copy).await?;
        let ids = backups
            .iter()
            .map(|(name, own)| format!("{name} {}", own.short_id()));
        Ok(format!(
            "a copy of the stack became healthy with {}",
            Vec::from_iter(ids).join(", ")
        ))
    }

    async fn await_health(&self, copy: StackName) -> Done<()> {
        let (deadline, mut changes) = (
            Instant::now() + SERVICES_WAIT,
            self.jobs.state.changes().await?,
        );
        loop {
            let own = copy.clone();
            let progress = self
                .read(move |state| state.rollout_progress(&own, now()))
                .await?;
            match &progress {
                RolloutProgress::Ready => return Ok(()),
                RolloutProgress::Starting { .. } | RolloutProgress::Restarting(_)
                    if Instant::now() < deadline =>
                {
                    self.show(format!("starting the copy: {}", progress.reason()));
                }
                _ => {
                    self.keep_failed_output(copy).await;
                    return Err(format!(
                        "the copy of the stack does not work: {}",
                        progress.reason()
                    )
                    .into());
                }
            }
            // Time alone can end the watch on a container without a health check.
            let until = progress
                .look_again()
                .map_or(deadline, |_| Instant::now() + RETRY_PAUSE);
            let _ = timeout_at(until, changes.changed()).await;
        }
    }

    /// Saves the output of a container of the copy that has failed, because the copy is about to be removed.
    async fn keep_failed_output(&self, copy: StackName) {
        let find = move |state: &State| {
            let tasks = state.tasks.values().filter(|task| {
                task.service.stack == copy && task.status.phase == cluster::Phase::Started
            });
            tasks
                .min_by_key(|task| task.is_ready_or_completed())
                .map(|task| (task.id, task.node))
        };
        if let Ok(Some((task, node))) = self.read(find).await {
            // The run fails either way.
            let _ = self
                .submit(Action::Place(self.key.clone(), self.run.number, task))
                .await;
            let _ = self
                .jobs
                .ask(node, &self.key, &self.run.id(), Step::KeepOutput(task))
                .await;
        }
    }
}

pub(crate) fn is_past(snapshot: &Snapshot) -> bool {
    snapshot.at <= now().plus_ms(crate::limits::CLOCK_ERROR_MS)
}

/// Returns the command that loads a backup, if that is a dump.
fn load_command(
    key: &ServiceKey,
    rule: &Backup,
    snapshot: &Snapshot,
) -> Result<Option<Vec<String>>, String> {
    match &rule.consistency {
        _ if !snapshot.is_dump() => Ok(None),
        Consistency::Dump { load, .. } if !load.is_empty() => Ok(Some(load.clone())),
        _ => Err(format!(
            "the backup of `{0}` is a dump; add a `load` command beside `dump`, or print it with `orc backup dump {0}`",
            key.service
        )),
    }
}
