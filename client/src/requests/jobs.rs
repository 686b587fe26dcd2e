//! Requests about jobs and backups. The leader does the work, so it continues when a command ends.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::{FollowRunRequest, JobsCall, ListJobsRequest};
use api::convert::{from_json, to_json};
use api::node::RunOutputRequest;
use cluster::jobs::{
    Action, Call, Cause, JobKey, Overview, RESTORE, RollbackPlan, RollbackStatus, Run, RunOptions,
    Verdict,
};
use cluster::{ApplyStack, ResourceAction, ServiceKey, StackName};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::refusal::{Kind, refusal, refusal_in_one_line};
use crate::engine::service::Service;
use crate::failure::{Failure, Outcome};
use crate::limits::{ENGINE_START, LEADERLESS_WAIT};
use crate::report::Report;
use crate::report::progress::{Board, Status};
use crate::{Client, Reply, incompatible_reply};

impl Client {
    /// Returns all jobs and targets.
    pub async fn jobs(&mut self) -> Outcome<Overview> {
        let doing = "cannot list the jobs";
        match self.jobs.list_jobs(ListJobsRequest {}).await {
            Err(status) => Err(self.explain_refusal(doing, refusal(doing, &status)).await),
            Ok(reply) => read(&reply.into_inner().data),
        }
    }

    /// Changes jobs or targets.
    pub async fn change_jobs(&mut self, action: Action) -> Outcome {
        let action = ResourceAction::Jobs(Box::new(action));
        self.set_resource(&action, "cannot change the jobs")
            .await
            .map(drop)
    }

    /// Makes a call, and passes on each part of its answer.
    pub async fn stream_call(
        &mut self,
        call: &Call,
        doing: &str,
        mut take: impl FnMut(Vec<u8>),
    ) -> Outcome {
        let failed = |status| refusal_in_one_line(doing, &status);
        let mut parts = match self
            .jobs
            .call(JobsCall {
                call_json: to_json(call),
            })
            .await
        {
            Ok(parts) => parts.into_inner(),
            Err(status) => return Err(self.explain_refusal(doing, failed(status)).await),
        };
        while let Some(part) = parts.message().await.map_err(failed)? {
            take(part.data);
        }
        Ok(())
    }

    /// Makes a call whose answer is a value.
    pub async fn call<T: DeserializeOwned>(&mut self, call: &Call, doing: &str) -> Outcome<T> {
        let mut json = Vec::new();
        self.stream_call(call, doing, |part| json.extend(part))
            .await?;
        read(&json)
    }

    /// Reports what a run would do that a user starts now, and fails if the engine would refuse it.
    pub fn plan_run(view: &cluster::jobs::JobView, output: &dyn Report) -> Outcome {
        if let Some(reason) = &view.obstacle {
            return Err(Failure::new(format!(
                "job `{}` cannot start: {reason}",
                view.key
            )));
        }
        output.line(&format!("run  {}", view.key.short()));
        if view.is_backup() && !view.saves.is_empty() {
            let places = view.saves.join("`, `");
            output.note(&format!(
                "it saves `{places}`, and may pause the service briefly"
            ));
        }
        Ok(())
    }

    /// Starts a run for a user's command, and returns its number.
    pub async fn start_job(&mut self, key: &JobKey, options: RunOptions) -> Outcome<u64> {
        let job = key.clone();
        self.change_jobs(Action::StartWith { job, options }).await?;
        self.started_run(key).await
    }

    /// Returns the number of the last run that a user has started.
    pub(crate) async fn started_run(&mut self, key: &JobKey) -> Outcome<u64> {
        let overview = self.jobs().await?;
        let job = overview.job(key).map(|view| &view.job);
        // A due time may have been skipped since.
        let mut runs = job
            .iter()
            .flat_map(|job| job.history.iter().chain(&job.running));
        let run = runs.rfind(|run| !matches!(run.cause, Cause::Due(_)));
        run.map(|run| run.number)
            .ok_or_else(|| Failure::new(format!("job `{key}` was removed")))
    }

    /// Shows the progress of a run in a line with this label, and returns the run when it has ended.
    pub async fn follow_run(
        &mut self,
        key: &JobKey,
        number: u64,
        label: &str,
        output: &dyn Report,
    ) -> Outcome<Run> {
        let board = Board::new(output.progress(), [label].into_iter());
        let follow = async {
            let mut heard_at = Instant::now();
            loop {
                let show = |text| {
                    heard_at = Instant::now();
                    board.show(label, &key.name, text, Status::Working);
                };
                match self.await_run(key, number, show).await {
                    Ok(run) => break Ok(run),
                    // The next leader continues the run, but the request fails at once until the election has ended.
                    Err(status)
                        if Kind::of(&status) == Kind::Unavailable
                            && heard_at.elapsed() < ENGINE_START =>
                    {
                        let text = format!("waiting for a leader: {}", status.message());
                        if self.site.is_node() {
                            board.show(label, &key.name, text, Status::Working);
                        }
                        tokio::time::sleep(Duration::from_millis(cluster::limits::ELECTION_MS / 4))
                            .await;
                    }
                    Err(status) => {
                        break Err(refusal(&format!("cannot watch job `{key}`"), &status));
                    }
                }
            }
        };
        let with_result = async {
            let run = follow.await?;
            let verdict = run.verdict().unwrap_or(Verdict::Unknown);
            // The caller's error has the reason, in full.
            let (status, note) = match verdict {
                Verdict::Succeeded => (Status::Done, run.detail.clone()),
                _ => (Status::Failed, String::new()),
            };
            board.show(label, &format!("{} {verdict}", key.name), note, status);
            Ok(run)
        };
        board.during(with_result).await
    }

    /// Shows the progress of a run until that is the text `goal`. Returns false if the run ends first.
    pub async fn await_progress(
        &mut self,
        key: &JobKey,
        number: u64,
        goal: &str,
        output: &dyn Report,
    ) -> Outcome<bool> {
        let label = key.service.service.as_str();
        let board = Board::new(output.progress(), [label].into_iter());
        let is_reached = tokio::sync::Notify::new();
        let show = |text: String| match text == goal {
            true => is_reached.notify_one(),
            false => board.show(label, "opening", text, Status::Working),
        };
        let follow = async {
            tokio::select! {
                () = is_reached.notified() => {
                    board.show(label, "opened", String::new(), Status::Done);
                    Ok(true)
                }
                ended = self.await_run(key, number, show) => match ended {
                    Ok(_) => Ok(false),
                    Err(status) => Err(refusal(&format!("cannot watch job `{key}`"), &status)),
                },
            }
        };
        board.during(follow).await
    }

    async fn await_run(
        &mut self,
        key: &JobKey,
        number: u64,
        mut show: impl FnMut(String),
    ) -> Result<Run, tonic::Status> {
        let request = FollowRunRequest {
            job_json: to_json(key),
            number,
        };
        let mut messages = self.jobs.follow_run(request).await?.into_inner();
        let mut text = String::new();
        let ended = loop {
            match messages.message().await {
                // A step that has just begun or ended has no text.
                Ok(Some(message)) if message.run_json.is_empty() => {
                    text = Some(message.text)
                        .filter(|new| !new.is_empty())
                        .unwrap_or(text);
                }
                Ok(Some(message)) => return from_json(&message.run_json, "the run"),
                Ok(None) => break tonic::Status::unavailable("the leader has changed"),
                Err(status) => break status,
            }
            show(text.clone());
        };
        // The stream may have been quiet for long.
        show(text);
        Err(ended)
    }

    /// Lets the leader roll a stack back with its data, and shows the progress. The rollback continues without the caller.
    /// Returns the services that it stopped.
    pub async fn roll_back_with_data(
        &mut self,
        mut plan: RollbackPlan,
        output: &dyn Report,
    ) -> Outcome<BTreeSet<String>> {
        let stack = plan.request.spec.name.clone();
        let revision = plan.revision;
        let doing = format!("cannot roll back stack `{stack}`");
        plan.request.origin = Some(self.node_id().await?);
        let call_json = to_json(&Call::RollBack {
            plan: Box::new(plan),
        });
        let begin = async {
            self.jobs
                .call(JobsCall { call_json })
                .await?
                .into_inner()
                .message()
                .await
        };
        begin.await.map_err(|status| match Kind::of(&status) {
            Kind::Unavailable | Kind::Other => {
                refusal(&doing, &status).hint("it may have begun anyway; see `orc status`")
            }
            _ => refusal(&doing, &status),
        })?;
        output.note("stopping the stack; the rollback continues even if this command ends");
        let mut status = RollbackStatus::default();
        let mut stopped = BTreeSet::new();
        while status.ended_at.is_none() {
            let next = self.await_rollback(&stack, &status, output).await?;
            stopped.extend(next.stopped.iter().cloned());
            for (service, run) in next
                .restores
                .iter()
                .filter(|(service, _)| !status.restores.contains_key(*service))
            {
                let job = JobKey::new(&ServiceKey::new(&stack, service), RESTORE);
                // This only shows progress. The status of the rollback has the result.
                let _ = self.follow_run(&job, run.number, service, output).await;
            }
            status = next;
        }
        let Some(reason) = status.failure else {
            return Ok(stopped);
        };
        let hint = match status.is_mixed {
            true => format!(
                "the stack stays stopped; fix the cause, and run `orc -p {stack} rollback --with-data r{revision}`"
            ),
            false => "no data was changed, and the services are starting again".to_owned(),
        };
        Err(Failure::new(format!("{doing}: {reason}")).hint(hint))
    }

    /// Returns the next status of a rollback, from whichever manager leads by then.
    async fn await_rollback(
        &mut self,
        stack: &StackName,
        known: &RollbackStatus,
        output: &dyn Report,
    ) -> Outcome<RollbackStatus> {
        let call = Call::AwaitRollback {
            stack: stack.clone(),
            known: Box::new(known.clone()),
        };
        let mut failing_since = None::<Instant>;
        loop {
            let status = self
                .call::<Option<RollbackStatus>>(&call, "cannot watch the rollback")
                .await;
            match (status, failing_since) {
                (Ok(status), _) => {
                    return status.ok_or_else(|| {
                        Failure::new(format!(
                            "stack `{stack}` was taken down during the rollback"
                        ))
                    });
                }
                (Err(failure), None) => {
                    output.note(&format!("{}; trying again", failure.in_one_line()));
                    failing_since = Some(Instant::now());
                }
                // Requests fail at once during an election, so the retries need a pause.
                (Err(_), Some(since)) if since.elapsed() < LEADERLESS_WAIT => {
                    tokio::time::sleep(Duration::from_millis(cluster::limits::ELECTION_MS / 4))
                        .await
                }
                (Err(failure), Some(_)) => {
                    return Err(
                        failure.hint("the rollback continues in the background; see `orc status`")
                    );
                }
            }
        }
    }

    /// Returns the end of what a run has printed.
    pub async fn run_output(&mut self, key: &JobKey, run: &Run) -> Outcome<Vec<u8>> {
        let Some((_, node)) = run.place else {
            return Ok(Vec::new());
        };
        let mut client = self.on(node);
        let request = client.request(RunOutputRequest {
            job: key.to_string(),
            run: run.id(),
        });
        let reply = client.node.run_output(request).await;
        Ok(reply
            .or_refused("cannot read the output of the run from its node")?
            .data)
    }

    /// Warns about what would keep the jobs and backups of a request from running at night. Returns whether its targets
    /// can be used.
    pub(crate) async fn check_jobs(&mut self, put: &ApplyStack, output: &dyn Report) -> bool {
        let specs = put
            .spec
            .services
            .iter()
            .filter(|(name, spec)| put.selects(name) && spec.has_jobs());
        if specs.clone().next().is_none() {
            return true;
        }
        if self
            .site
            .dirs()
            .is_some_and(|dirs| Service::of(dirs).is_some() && Service::installed(dirs).is_none())
        {
            output.note("run `orc engine install` so that schedules continue after a reboot");
        }
        let targets = BTreeSet::from_iter(specs.filter_map(|(_, spec)| Some(spec.backup()?.to)));
        if targets.is_empty() {
            return true;
        }
        // The request itself is refused for a target that does not exist.
        let problems = self
            .call::<Vec<String>>(&Call::Check(targets), "cannot check the targets")
            .await;
        for text in problems.iter().flatten() {
            output.warning(text);
        }
        problems.is_ok_and(|problems| problems.is_empty())
    }
}

fn read<T: DeserializeOwned>(json: &[u8]) -> Outcome<T> {
    from_json(json, "the response").map_err(|status| incompatible_reply(&status))
}
