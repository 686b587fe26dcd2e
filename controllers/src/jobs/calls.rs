//! Answers users: lists jobs, follows runs, and does what needs the keys of a target.

use std::pin::Pin;

use api::control::{FollowRunRequest, JobsAnswer, JobsCall, ListJobsRequest, RunProgress};
use api::convert::{from_json, to_json};
use api::now;
use cluster::ChangeKind;
use cluster::jobs::{Call, JobKey, RepositoryName, RollbackStep, Snapshot};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use super::limits::QUEUE;
use super::{Jobs, fetch, refuse};
use crate::drive;

type Answer<T> = Result<Response<T>, Status>;
type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Streams what `work` sends, followed by its error. The work ends when the caller disconnects.
fn stream<T: Send + 'static, F>(
    work: impl FnOnce(mpsc::Sender<T>) -> F,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let ((parts, sent), (end, ended)) = (mpsc::channel(QUEUE), mpsc::channel(1));
    let work = work(parts);
    tokio::spawn(async move {
        tokio::select! {
            result = work => drop(result.map_err(|status| end.try_send(Err(status)).is_ok())),
            () = end.closed() => {}
        }
    });
    ReceiverStream::new(sent)
        .map(Ok)
        .chain(ReceiverStream::new(ended))
}

#[tonic::async_trait]
impl api::control::jobs_server::Jobs for Jobs {
    type FollowRunStream = Answers<RunProgress>;
    type CallStream = Answers<JobsAnswer>;

    async fn list_jobs(&self, _: Request<ListJobsRequest>) -> Answer<JobsAnswer> {
        let overview = self
            .context
            .state
            .read(|state| state.jobs_overview(now()))
            .await?;
        Ok(Response::new(JobsAnswer {
            data: to_json(&overview),
        }))
    }

    async fn follow_run(
        &self,
        request: Request<FollowRunRequest>,
    ) -> Answer<Self::FollowRunStream> {
        let (this, request) = (self.clone(), request.into_inner());
        let key = from_json(&request.job_json, "the job")?;
        Ok(Response::new(Box::pin(stream(move |parts| {
            this.follow(key, request.number, parts)
        }))))
    }

    async fn call(&self, request: Request<JobsCall>) -> Answer<Self::CallStream> {
        let (this, call) = (
            self.clone(),
            from_json(&request.get_ref().call_json, "the call")?,
        );
        let parts = stream(move |parts| this.answer(call, parts));
        Ok(Response::new(Box::pin(
            parts.map(|part| part.map(|data| JobsAnswer { data })),
        )))
    }
}

impl Jobs {
    async fn follow(
        self,
        key: JobKey,
        number: u64,
        parts: mpsc::Sender<RunProgress>,
    ) -> Result<(), Status> {
        let (own, mut progress) = (key.clone(), self.progress.subscribe());
        let ended = drive::wait_for(&self.context.state, move |state| {
            // A rollback keeps the result of its restore, even if the old revision then removes the job.
            let Some(job) = state.jobs.get(&own) else {
                let rollback = state
                    .rollbacks
                    .get(&own.service.stack)
                    .filter(|_| own.name == cluster::jobs::RESTORE);
                let restore = rollback
                    .and_then(|rollback| rollback.status.restores.get(&own.service.service));
                return Some(restore.filter(|run| run.number == number).cloned());
            };
            let runs =
                job.count < number || job.running.as_ref().is_some_and(|run| run.number == number);
            (!runs).then(|| job.history.iter().find(|run| run.number == number).cloned())
        });
        let show = async {
            loop {
                let text = progress
                    .borrow_and_update()
                    .get(&key)
                    .cloned()
                    .unwrap_or_default();
                // The end of the caller or of the manager also ends the other branch.
                let _ = parts
                    .send(RunProgress {
                        text,
                        run_json: Vec::new(),
                    })
                    .await;
                let _ = progress.changed().await;
            }
        };
        let run = tokio::select! { run = ended => run?, () = show => None };
        let run = run.ok_or_else(|| refuse(format!("job `{key}` was removed")))?;
        let _ = parts
            .send(RunProgress {
                text: String::new(),
                run_json: to_json(&run),
            })
            .await;
        Ok(())
    }

    async fn answer(self, call: Call, parts: mpsc::Sender<Vec<u8>>) -> Result<(), Status> {
        let json = match call {
            Call::AddTarget(name, target) => return self.add_target(name, target, &parts).await,
            Call::Check(names) => to_json(&self.check_targets(names).await?),
            Call::List(service) => to_json(&self.backups(&service).await?),
            Call::PlanRestore { service, snapshot } => {
                let state = &self.context.state;
                let places = state
                    .read(move |state| state.plan_restore(&service, &snapshot))
                    .await?;
                to_json(&places.map_err(|refusal| api::refusal::to_status(&refusal))?)
            }
            Call::FetchSite(target, at) => {
                return self.fetch_site(&target, at, false, &parts).await;
            }
            Call::FetchDrill { target, at } => {
                return self.fetch_site(&target, at, true, &parts).await;
            }
            Call::Catalog { target } => to_json(&self.catalog(&target).await?),
            Call::ListRepository { repository } => to_json(&self.backups_in(repository).await?),
            Call::Read {
                repository,
                snapshot,
                path,
            } => {
                return self
                    .read(&repository, &snapshot, path.as_deref(), &parts)
                    .await;
            }
            Call::ListFiles {
                repository,
                snapshot,
                path,
            } => {
                let restic = self.restic(self.open(&repository).await?.1);
                return restic
                    .list_files(&snapshot, &path, &parts)
                    .await
                    .map_err(refuse);
            }
            Call::Remove { repository, ids } => {
                return self.remove_backups(&repository, &ids).await;
            }
            Call::Repair { target } => to_json(&self.repair(&target).await?),
            Call::RollBack { plan } => {
                let stack = plan.request.spec.name.clone();
                return self
                    .context
                    .state
                    .submit(ChangeKind::RollBack {
                        stack,
                        step: RollbackStep::Begin { plan },
                    })
                    .await;
            }
            Call::AwaitRollback { stack, known } => {
                let changed = drive::wait_for(&self.context.state, move |state| {
                    let status = state.rollbacks.get(&stack).map(|rollback| &rollback.status);
                    (status != Some(&known)).then(|| status.cloned())
                });
                to_json(&changed.await?)
            }
        };
        for part in json.chunks(api::limits::CHUNK_BYTES) {
            // The caller may have disconnected.
            let _ = parts.send(part.to_vec()).await;
        }
        Ok(())
    }

    async fn read(
        &self,
        repository: &RepositoryName,
        snapshot: &Snapshot,
        path: Option<&str>,
        parts: &mpsc::Sender<Vec<u8>>,
    ) -> Result<(), Status> {
        let restic = self.restic(self.open(repository).await?.1);
        let reading = match path {
            Some(path) => restic.read_path(snapshot, path).await,
            None => restic.read(&snapshot.id, backup::DUMP).await,
        };
        fetch::send_output(reading.map_err(refuse)?, parts).await
    }
}
