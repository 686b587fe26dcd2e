//! Answers users: lists jobs, follows runs, and does what needs the keys of a target.

use std::collections::BTreeSet;
use std::pin::Pin;

use api::control::{FollowRunRequest, JobsAnswer, JobsCall, ListJobsRequest, RunProgress};
use api::convert::{from_json, to_json};
use api::now;
use cluster::jobs::{Action, Call, JobKey, Repository, RollbackStep, Step, Target};
use cluster::{ChangeKind, ClusterVersion, State};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use super::core::brief_order;
use super::limits::{QUEUE, TARGET_BYTES};
use super::{Jobs, refuse, site};
use crate::drive;

type Answer<T> = Result<Response<T>, Status>;
type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The variables that a target can have, beside those that begin with `AWS_`. Others would let `restic` run programs.
const VARIABLES: [&str; 6] = [
    "RESTIC_CACERT",
    "RESTIC_COMPRESSION",
    "RESTIC_PACK_SIZE",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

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
            Call::FetchSite(target, at) => {
                check_settings(&target).map_err(refuse)?;
                return self.fetch_site(&target, at, &parts).await;
            }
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
            Call::Dump(service, id) => {
                let restic = self.restic(self.repository(&service).await?.1);
                return site::read_file(&restic, &id, backup::DUMP, &parts).await;
            }
        };
        for part in json.chunks(api::limits::CHUNK_BYTES) {
            // The caller may have disconnected.
            let _ = parts.send(part.to_vec()).await;
        }
        Ok(())
    }

    /// Sends a new key before anything depends on it.
    async fn add_target(
        &self,
        name: String,
        mut target: Repository,
        answer: &mpsc::Sender<Vec<u8>>,
    ) -> Result<(), Status> {
        check_settings(&target).map_err(refuse)?;
        let (own, location) = (name.clone(), target.location.clone());
        let allowed = self
            .context
            .state
            .read(move |state| state.check_target(&own))
            .await?;
        allowed.map_err(|refusal| api::refusal::to_status(&refusal))?;
        if target.key.is_empty() {
            target.key = self
                .target(&name)
                .await
                .map(|old| old.key)
                .unwrap_or_default();
        }
        let new_key = target.key.is_empty().then(manager::Backup::new_key);
        target.key = new_key.clone().unwrap_or(target.key);
        let marker = self.restic(target.marker());
        let opened = match marker.check().await {
            Err(error) if error.is_missing() => {
                if location.starts_with('/') && !std::path::Path::new(&location).is_dir() {
                    return Err(refuse(format!(
                        "the directory {location} does not exist; create it, or mount its disk"
                    )));
                }
                if let Some(key) = new_key.clone() {
                    answer
                        .send(key.into_bytes())
                        .await
                        .map_err(|_| refuse("the caller has gone"))?;
                }
                marker.create().await
            }
            checked => checked,
        };
        opened.map_err(|error| match error.is_wrong_key() && new_key.is_some() {
            true => refuse(format!(
                "{location} has backups already; give their key with `--key`"
            )),
            false => refuse(error),
        })?;
        let mut client = self.context.client().await?;
        let store = async {
            let digest = client.put_blob(&to_json(&target)).await?;
            client
                .change_jobs(Action::Target(
                    name.clone(),
                    Some(Target { location, digest }),
                ))
                .await
        };
        store.await.map_err(|failure| refuse(failure.in_one_line()))
    }

    /// Returns the problems that nodes have with targets.
    async fn check_targets(&self, names: BTreeSet<String>) -> Result<Vec<String>, Status> {
        let nodes = |state: &State| {
            let up = state
                .nodes
                .values()
                .filter(|node| state.is_up(node.id) && node.release() >= ClusterVersion::JOBS);
            let name = |node: &cluster::Node| {
                state
                    .cluster
                    .as_ref()
                    .map_or("this machine", |_| node.name())
                    .to_owned()
            };
            Vec::from_iter(up.map(|node| (node.id, name(node))))
        };
        let (nodes, mut checks) = (self.context.state.read(nodes).await?, JoinSet::new());
        for name in names {
            let marker = self.target(&name).await?.marker();
            for (node, shown) in nodes.clone() {
                let (this, name, step) = (self.clone(), name.clone(), Step::Check(marker.clone()));
                checks.spawn(async move {
                    let order = brief_order(&JobKey::of_target(&name), String::new(), step);
                    let reason = this.ask(node, &order).await.err()?.reason;
                    Some(format!("{shown} cannot use target `{name}`: {reason}"))
                });
            }
        }
        Ok(Vec::from_iter(BTreeSet::from_iter(
            checks.join_all().await.into_iter().flatten(),
        )))
    }
}

fn check_settings(target: &Repository) -> Result<(), String> {
    let (location, mut names) = (&target.location, target.variables.keys());
    if !["/", "s3:", "sftp:"]
        .iter()
        .any(|start| location.starts_with(start))
        || location.contains(char::is_control)
    {
        let forms = "an absolute path, `s3:https://HOST/BUCKET` or `sftp:USER@HOST:/PATH`";
        return Err(format!("`{}` is not {forms}", location.escape_debug()));
    }
    if location.starts_with("s3:") && location.contains('@') {
        return Err(
            "readers see the location, so put the keys of the server into `--env-file`".to_owned(),
        );
    }
    if let Some(name) =
        names.find(|name| !name.starts_with("AWS_") && !VARIABLES.contains(&name.as_str()))
    {
        return Err(format!(
            "a target cannot have the variable `{name}`; it takes `AWS_*`, `{}`",
            VARIABLES.join("`, `")
        ));
    }
    match to_json(target).len() > TARGET_BYTES {
        true => Err(format!(
            "the settings of a target can have {TARGET_BYTES} bytes"
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_cannot_make_restic_run_a_program() {
        for (location, variable, is_valid) in [
            ("/mnt/backups", "RESTIC_COMPRESSION", true),
            ("s3:https://s3.example.org/b", "AWS_ACCESS_KEY_ID", true),
            ("sftp:a@b:/c", "NO_PROXY", true),
            ("backups", "NO_PROXY", false),
            ("rclone:a:b", "NO_PROXY", false),
            ("s3:https://a:b@s3.example.org/b", "NO_PROXY", false),
            ("/mnt/a\nb", "NO_PROXY", false),
            ("/mnt/backups", "RESTIC_PASSWORD_COMMAND", false),
            ("/mnt/backups", "LD_PRELOAD", false),
        ] {
            let variables = [(variable.to_owned(), String::new())].into();
            let target = Repository {
                location: location.to_owned(),
                variables,
                ..Repository::default()
            };
            assert_eq!(
                check_settings(&target).is_ok(),
                is_valid,
                "{location} {variable}"
            );
        }
    }
}
