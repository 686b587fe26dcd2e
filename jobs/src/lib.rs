//! Starts jobs at their times, and leads each run to its end: commands, backups, restores and their tests. Only the leader
//! does this.
//!
//! ```text
//! state, time of day ──► scheduler::Timetable ──► Start ──► state ──► run ──► orders for nodes
//!                                                             ▲        │
//!                                                             └────────┘ Place, Hold, Switch, Finish
//! ```
//!
//! Invariant: a run is in the state before any of its work begins, and a new leader continues it from there.
//! Invariant: the end of a run undoes what it has stopped or created in the same change, however it ends.

mod alarm;
mod calls;
mod command;
mod data;
mod limits;
mod run;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use api::now;
use backup::Restic;
use client::Client;
use cluster::jobs::{Action, JobKey, RESTORE, Repository, Run, Step, VERIFY};
use cluster::{ChangeKind, NodeId, ResourceAction, State};
use scheduler::Timetable;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Status;

use crate::limits::{LOOK_PAUSE, RETRY_PAUSE};
use crate::run::Runner;

/// The work of a leader. Cheap to clone.
#[derive(Clone)]
pub struct Jobs {
    state: manager::Sources,
    whole: manager::WholeState,
    data_dir: PathBuf,
    /// Reaches all nodes, once this manager has led.
    client: Arc<watch::Sender<Option<Client>>>,
    /// What each run does now.
    progress: Arc<watch::Sender<BTreeMap<JobKey, String>>>,
}

/// The part of the state that the leader follows.
struct View {
    running: BTreeMap<(JobKey, String), Run>,
    /// The nodes that have the output of each job.
    outputs: BTreeMap<JobKey, BTreeSet<NodeId>>,
}

impl View {
    fn of(state: &State) -> Self {
        let running = state.jobs.iter().filter_map(|(key, job)| {
            let run = job.running.clone()?;
            Some(((key.clone(), run.id()), run))
        });
        let outputs = state.jobs.iter().map(|(key, job)| {
            let runs = job.history.iter().chain(&job.running);
            let places = runs.filter_map(|run| Some(run.place?.1));
            let has_restored = job.count > 0 && [RESTORE, VERIFY].contains(&key.name.as_str());
            let home = has_restored.then(|| state.node_with_data(&key.service));
            (key.clone(), places.chain(home.flatten()).collect())
        });
        Self {
            running: running.collect(),
            outputs: outputs.collect(),
        }
    }
}

impl Jobs {
    #[must_use]
    pub fn new(manager: &manager::Manager, data_dir: PathBuf) -> Self {
        let (client, progress) = Default::default();
        Self {
            state: manager.sources(),
            whole: manager.whole_state(),
            data_dir,
            client,
            progress,
        }
    }

    /// Runs until the manager stops. Drop the future when it stops leading. `client` must reach all nodes.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn lead(self, client: Client) -> Result<(), Status> {
        self.client.send_replace(Some(client));
        let (mut changes, mut timetable) = (self.state.changes().await?, Timetable::default());
        let (mut tasks, mut runs, mut known) = (JoinSet::new(), BTreeMap::new(), None::<View>);
        loop {
            changes.mark_unchanged();
            let look =
                move |state: &State| (timetable.decide(state, now()), timetable, View::of(state));
            let ((actions, mut wake_at), kept, view) = self.state.read(look).await?;
            timetable = kept;
            let ended = runs.extract_if(.., |id, _| !view.running.contains_key(id));
            ended.for_each(|(_, task): (_, tokio::task::AbortHandle)| task.abort());
            for (id, run) in &view.running {
                let runner = || Runner::new(&self, &id.0, run).perform(known.is_none());
                runs.entry(id.clone())
                    .or_insert_with(|| tasks.spawn(runner()));
            }
            let removed = known.take().into_iter().flat_map(|old| old.outputs);
            for (key, nodes) in removed.filter(|(key, _)| !view.outputs.contains_key(key)) {
                for node in nodes {
                    let (this, key) = (self.clone(), key.clone());
                    tasks.spawn(
                        async move { drop(this.ask(node, &key, "", Step::DropOutput).await) },
                    );
                }
            }
            known = Some(view);
            while tasks.try_join_next().is_some() {}
            let mut changing = JoinSet::from_iter(
                actions
                    .into_iter()
                    .map(|action| self.clone().submit(action)),
            );
            while let Some(result) = changing.join_next().await {
                if !matches!(result, Ok(Ok(()))) {
                    wake_at = Some(now().plus_ms(RETRY_PAUSE.as_millis() as u64));
                }
            }
            tokio::select! {
                changed = changes.changed() => {
                    changed.map_err(|_| stopped())?;
                    // This joins a burst of changes into one look.
                    tokio::time::sleep(LOOK_PAUSE).await;
                }
                () = alarm::ring(wake_at) => {}
            }
        }
    }

    async fn submit(self, action: Action) -> Result<(), Status> {
        let action = ResourceAction::Jobs(Box::new(action));
        self.state.submit(ChangeKind::SetResource(action)).await
    }

    /// Waits until the state gives a value.
    async fn wait<T: Send + 'static>(
        &self,
        look: impl Fn(&State) -> Option<T> + Send + Sync + 'static,
    ) -> Result<T, Status> {
        let (mut changes, look) = (self.state.changes().await?, Arc::new(look));
        loop {
            changes.mark_unchanged();
            let look = look.clone();
            if let Some(value) = self.state.read(move |state| look(state)).await? {
                return Ok(value);
            }
            changes.changed().await.map_err(|_| stopped())?;
            // This joins a burst of changes into one look.
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    async fn client(&self) -> Result<Client, Status> {
        let mut client = self.client.subscribe();
        let found = client
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|own| own.clone());
        found.ok_or_else(stopped)
    }

    /// Returns a target with its keys.
    async fn target(&self, name: &str) -> Result<Repository, Status> {
        let key = name.to_owned();
        let target = self
            .state
            .read(move |state| state.targets.get(&key).cloned())
            .await?;
        let missing = || {
            refuse(format!(
                "there is no target `{name}`; run `orc backup target add {name} LOCATION`"
            ))
        };
        api::convert::from_json(
            &self.state.blob(&target.ok_or_else(missing)?.digest).await?,
            "the target",
        )
    }

    fn restic(&self, repository: Repository) -> Restic {
        Restic::new(repository, &self.data_dir)
    }
}

fn stopped() -> Status {
    Status::unavailable("the manager has stopped")
}

fn refuse(reason: impl Into<String>) -> Status {
    Status::failed_precondition(reason)
}
