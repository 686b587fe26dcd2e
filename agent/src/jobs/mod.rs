//! Performs the steps of runs that the leader orders. A step belongs to this node, so it survives a change of leader.
//!
//! ```text
//! <data_dir>/jobs/<job>/<run>/
//!   output, output.1   the newest output of the run
//!   began-<service>    exists once a command has begun, so that no restart of the engine repeats it
//!   mounts-<service>   lists the places that a restore replaces
//!   disks-<service>    lists the restored disks, with the ids of their previous and restored data
//!   switch-<service>   tells whether restored data is in its place
//!   reversal-<service> says how to put the previous data back
//!   revert-<service>   tells whether that is done
//! <data_dir>/path-ids/<id>        the id that a restored directory of the host has inherited from its backup
//! <data_dir>/backup-serials/<id>  the number of this node's last backup of a service
//! ```

mod command;
mod data;
mod export;
mod freeze;
mod initialization;
mod kept_dump;
mod lineage;
mod output;
mod project;
mod restore;
mod save;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::node::WorkProgress;
use backup::Restic;
use cluster::jobs::{BackupWarnings, JobKey, Order, OrderResult, Repository, Save, Step, Verdict};
use futures_util::Stream;
use images::volume::Replacement;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Status;

use crate::NodeService;

/// The newest run of each job. The next run of the job ends what is left of it.
pub(crate) type Runs = Arc<Mutex<BTreeMap<JobKey, Run>>>;

#[derive(Default)]
pub(crate) struct Run {
    id: String,
    /// The progress of each step that has begun, by its name.
    steps: BTreeMap<String, watch::Receiver<WorkProgress>>,
    work: JoinSet<()>,
    /// The restored files that wait for their places, by service.
    fetched: BTreeMap<String, Replacement>,
}

/// A step at work.
#[derive(Clone)]
struct Work {
    node: NodeService,
    job: JobKey,
    run: String,
    progress: watch::Sender<WorkProgress>,
}

/// The end of a step that has not succeeded.
struct Failure {
    verdict: Verdict,
    reason: String,
    /// Whether the user's command has failed, rather than orc or the backup target.
    is_from_command: bool,
}

/// The result of a step, in words.
type Done<T = String> = Result<T, Failure>;

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        failed(crate::chain(&error))
    }
}

fn failed(text: impl Into<String>) -> Failure {
    Failure {
        verdict: Verdict::Failed,
        reason: text.into(),
        is_from_command: false,
    }
}

fn command_failed(text: impl Into<String>) -> Failure {
    Failure {
        is_from_command: true,
        ..failed(text)
    }
}

impl NodeService {
    fn runs(&self) -> MutexGuard<'_, BTreeMap<JobKey, Run>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a step unless it has begun, and returns its progress.
    pub(crate) fn follow_order(
        &self,
        order: Order,
    ) -> impl Stream<Item = Result<WorkProgress, Status>> + use<> {
        let Order {
            job,
            run,
            timeout_ms,
            step,
        } = order;
        let (progress, mut followed) = watch::channel(WorkProgress::default());
        let work = Work {
            node: self.clone(),
            job: job.clone(),
            run: run.clone(),
            progress,
        };
        match name_of(&step) {
            None => drop(host_ops::task::spawn(work.perform(step, timeout_ms))),
            Some(name) => {
                let mut runs = self.runs();
                let own = runs.entry(job).or_default();
                if own.id != run {
                    let old = std::mem::replace(
                        own,
                        Run {
                            id: run,
                            ..Run::default()
                        },
                    );
                    host_ops::task::spawn_blocking(|| drop(old));
                }
                let begin = || {
                    own.work.spawn(work.perform(step, timeout_ms));
                    followed
                };
                followed = own.steps.entry(name).or_insert_with(begin).clone();
            }
        }
        followed.mark_changed();
        futures_util::stream::unfold(followed, async |mut followed| {
            followed.changed().await.ok()?;
            let progress = followed.borrow_and_update().clone();
            Some((Ok(progress), followed))
        })
    }
}

/// Returns the name by which a repeated order finds its step, or `None` if it can simply be done again.
fn name_of(step: &Step) -> Option<String> {
    Some(match step {
        Step::Check(_) | Step::CheckRoom { .. } | Step::Cancel | Step::DropOutput => return None,
        Step::KeepOutput(_) | Step::Exec(..) | Step::Save(_) => String::new(),
        Step::CheckData { task, .. } => format!("check {task}"),
        Step::Fetch(fetch) => format!("fetch {}", fetch.service),
        Step::Switch(service) => format!("switch {service}"),
        Step::Revert { service } => format!("revert {service}"),
        Step::AwaitInitialization(order) => format!("initialize {}", order.task),
        Step::Load(service, ..) => format!("load {service}"),
        Step::KeepDump { volume, .. } => format!("keep {volume}"),
        Step::LoadKeptDump { volume, .. } => format!("reload {volume}"),
    })
}

impl Work {
    async fn perform(self, step: Step, timeout_ms: u64) {
        let mut warnings = BackupWarnings::default();
        let work = Box::pin(self.dispatch(step, &mut warnings));
        let result = tokio::time::timeout(Duration::from_millis(timeout_ms), work).await;
        let end = match result.unwrap_or_else(|_| Err(failed("it has reached its time limit"))) {
            Ok(text) => OrderResult(Verdict::Succeeded, text, warnings),
            Err(failure) => OrderResult(failure.verdict, failure.reason, Default::default()),
        };
        self.progress
            .send_modify(|own| own.end_json = api::convert::to_json(&end));
    }

    async fn dispatch(&self, step: Step, warnings: &mut BackupWarnings) -> Done {
        match step {
            Step::Check(repository) => self.restic(repository, "").check().await?,
            Step::CheckRoom { repository, bytes } => {
                let volumes = &self.node.volumes;
                tokio::task::block_in_place(|| {
                    crate::trash::make_room(volumes, volumes.path(), bytes)
                })
                .map_err(failed)?;
                self.restic(repository, "").check().await?;
            }
            Step::Revert { service } => return self.revert(&service).await,
            Step::KeepOutput(task) => self.keep_output(task).await?,
            Step::Cancel => self.end_run(|run| run.id == self.run).await?,
            Step::DropOutput => {
                self.end_run(|_| true).await?;
                tokio::fs::remove_dir_all(self.node.job_directory(&self.job.to_string())).await?;
            }
            Step::Exec(task, command) => self.exec(task, command).await?,
            Step::CheckData { task, command } => {
                let command = self.start_command(task, command, false).await?;
                self.finish_command(command, None).await?;
            }
            Step::Save(save) => return self.save_with_fallback(*save, warnings).await,
            Step::Fetch(fetch) => return self.fetch(*fetch).await,
            Step::Switch(service) => return self.switch(&service).await,
            Step::KeepDump {
                task,
                command,
                volume,
            } => self.keep_dump(task, command, &volume).await?,
            Step::LoadKeptDump {
                task,
                command,
                volume,
            } => self.load_kept_dump(task, command, &volume).await?,
            Step::AwaitInitialization(order) => self.await_initialization(order).await?,
            Step::Load(service, task, command, repository, snapshot) => {
                self.begin_once(&service)?;
                self.load(task, command, (repository, &snapshot)).await?;
            }
        }
        Ok(String::new())
    }

    /// Saves the files if the order allows that, and the dump command has failed rather than the target.
    async fn save_with_fallback(&self, mut order: Save, warnings: &mut BackupWarnings) -> Done {
        match (self.save(&order, warnings).await, order.fallback.take()) {
            (Err(failure), Some(fallback)) if failure.is_from_command => {
                order.consistency = fallback;
                let reason = &failure.reason;
                let summary = self.save(&order, warnings).await;
                let summary = summary.map_err(|second| Failure {
                    reason: format!("{reason}; cannot save the files instead: {}", second.reason),
                    ..second
                })?;
                warnings.dump_failure = Some(reason.clone());
                Ok(format!(
                    "{summary}; the files were saved instead of the dump, because {reason}"
                ))
            }
            (result, _) => result,
        }
    }

    async fn end_run(&self, is_meant: impl Fn(&Run) -> bool) -> Done<()> {
        let ended = {
            let mut runs = self.node.runs();
            runs.get(&self.job)
                .is_some_and(is_meant)
                .then(|| runs.remove(&self.job))
        };
        Ok(host_ops::task::spawn_blocking(|| drop(ended)).await?)
    }

    fn show(&self, text: String) {
        self.progress.send_modify(|own| own.text = text);
    }

    /// Returns a repository whose progress shows after a verb.
    fn restic(&self, repository: Repository, verb: &'static str) -> Restic {
        let this = self.clone();
        let restic = Restic::new(repository, &self.node.data_dir);
        restic.showing(move |bytes| this.show(format!("{verb} {bytes}")))
    }

    fn directory(&self) -> PathBuf {
        self.node.run_directory(&self.job.to_string(), &self.run)
    }
}
