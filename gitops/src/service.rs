//! The Sources service, see `api/proto/sources.proto`.

use std::time::Instant;

use api::convert::{from_json, to_json};
use api::refusal;
use api::sources::sources_server::Sources;
use api::sources::{
    AnnounceReply, AnnounceRequest, ChangeReply, ChangeRequest, ListReply, ListRequest, PlanReply,
    PlanRequest, SyncReply, SyncRequest,
};
use client::failure::Failure;
use client::now_ms;
use cluster::{SourceAction, SourceSettings, SourceView, StackName, State, Timestamp};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use crate::{Follower, limits, lock, plan, sleep_until};

type Answer<T> = Result<Response<T>, Status>;

impl Follower {
    /// Returns all sources, or the one with this name.
    async fn views(&self, only: Option<String>) -> Result<Vec<SourceView>, Status> {
        let read = move |state: &State| -> Vec<SourceView> {
            let names = state
                .sources
                .keys()
                .filter(|name| only.as_ref().is_none_or(|only| only == *name));
            names
                .filter_map(|name| state.source_view(name, Timestamp(now_ms())))
                .collect()
        };
        let mut views = self.0.sources.read(read).await?;
        for view in &mut views {
            view.check = self.0.remotes.status(&view.name);
            let warnings = lock(&self.0.warnings);
            for (name, stack) in &mut view.stacks {
                let found = warnings.get(&(view.name.clone(), name.clone()));
                stack.warnings.extend(found.cloned().unwrap_or_default());
            }
        }
        Ok(views)
    }

    /// Sends a source after each change, until it is removed.
    async fn send_views(
        &self,
        name: String,
        began: Instant,
        sender: &mpsc::Sender<Result<SyncReply, Status>>,
    ) -> Result<(), Status> {
        let mut changes = self.0.sources.changes().await?;
        while let Some(view) = self.views(Some(name.clone())).await?.pop() {
            // The caller notices that the client has left.
            let _ = sender
                .send(Ok(SyncReply {
                    source_json: to_json(&view),
                }))
                .await;
            // Each message has all stacks, so their number must not grow with the stacks that are deployed.
            let busy = view.stacks.values().filter(|stack| stack.is_progressing);
            let pause = limits::SYNC_VIEW_PAUSE_PER_STACK * busy.count() as u32;
            let pause = pause.min(began.elapsed() / 3).max(limits::SYNC_VIEW_PAUSE);
            tokio::time::sleep(pause).await;
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(view.stacks.values().filter_map(|stack| stack.look_again).min()) => {}
            }
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Sources for Follower {
    type SyncStream = ReceiverStream<Result<SyncReply, Status>>;

    async fn change(&self, request: Request<ChangeRequest>) -> Answer<ChangeReply> {
        let ChangeRequest { name, action_json } = request.into_inner();
        let action: SourceAction = from_json(&action_json, "the change of a source")?;
        match &action {
            SourceAction::Follow(settings) => check_source(&name, settings)?,
            SourceAction::Rename(new) => check_name(new)?,
            _ => {}
        }
        self.0.sources.change(&name, action).await?;
        self.forget_removed().await;
        self.0.remotes.refresh().await;
        Ok(Response::new(ChangeReply {}))
    }

    async fn announce(&self, request: Request<AnnounceRequest>) -> Answer<AnnounceReply> {
        self.0.remotes.announce(&request.into_inner().name);
        Ok(Response::new(AnnounceReply {}))
    }

    async fn list(&self, _: Request<ListRequest>) -> Answer<ListReply> {
        let sources_json = to_json(&self.views(None).await?);
        Ok(Response::new(ListReply { sources_json }))
    }

    async fn sync(&self, request: Request<SyncRequest>) -> Answer<Self::SyncStream> {
        let SyncRequest { name, retry_json } = request.into_inner();
        let retry = from_json(&retry_json, "the options of a sync")?;
        if self.0.sources.read(State::is_drill).await? {
            let reason = "this machine runs a restore drill, which syncs no Git sources";
            return Err(Status::failed_precondition(reason));
        }
        let (follower, (sender, views)) = (self.clone(), mpsc::channel(1));
        let checked = self.0.remotes.check(&name).await;
        checked.map_err(|failure| status_of(failure, "sync", &name))?;
        let began = Instant::now();
        // A task of its own finishes the read, also if the client leaves.
        host_ops::task::spawn(async move {
            let result = async {
                follower.read_newest(&name, true).await?;
                follower.record_branches(&name).await?;
                if let Some(retry) = retry {
                    follower
                        .0
                        .sources
                        .change(&name, SourceAction::Retry(retry))
                        .await?;
                }
                tokio::select! {
                    result = follower.send_views(name, began, &sender) => result,
                    () = sender.closed() => Ok(()),
                }
            };
            if let Err(status) = result.await {
                let _ = sender.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(views)))
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Answer<PlanReply> {
        let PlanRequest {
            name,
            settings_json,
        } = request.into_inner();
        let settings = from_json(&settings_json, "the options of a source")?;
        check_source(&name, &settings)?;
        let snapshot = self.0.remotes.fetch_once(&name, &settings).await;
        let snapshot = snapshot.map_err(|failure| status_of(failure, "plan", &name))?;
        let (mut state, now) = (
            self.0.sources.read(State::clone).await?,
            Timestamp(now_ms()),
        );
        plan::change_source(&mut state, &name, SourceAction::Follow(settings), now)
            .map_err(|refused| refusal::to_status(&refused))?;
        let (source, commit_json) = (state.sources[&name].clone(), to_json(&snapshot.commit));
        let manager = self.0.sources.clone();
        let stacks = self
            .with_reader(&name, source, snapshot, move |reader| {
                let plan = plan::plan(&*manager, reader, state, now);
                plan.map_err(|error| (error, reader.manifest_errors()))
            })
            .await?;
        let (mut stacks, mut known) = stacks.map_err(|(error, excerpts)| {
            refusal::with_excerpts(&status_of(Failure::new(error), "plan", &name), excerpts)
        })?;
        for plan in &mut stacks {
            let known = known.remove(&StackName(plan.stack.clone()));
            if let Some(prepared) = known.and_then(|known| known.prepared) {
                let (up, warnings) = self.check(&prepared).await;
                plan.warnings.extend(warnings);
                // A port that is in use now may be free when the commit arrives.
                plan.warnings.extend(up.err().map(Failure::in_one_line));
                plan.mistake = prepared.hidden.mask(&plan.mistake);
            }
        }
        Ok(Response::new(PlanReply {
            commit_json,
            stacks,
        }))
    }
}

/// Converts a failure with its hint.
fn status_of(mut failure: Failure, verb: &str, source: &str) -> Status {
    let hint = match &mut failure {
        Failure::Problem(problem) => problem.hint.take(),
        Failure::Exit(_) => None,
    };
    let message = format!("cannot {verb} `{source}`: {}", failure.in_one_line());
    refusal::status(Code::FailedPrecondition, &message, hint.as_deref())
}

fn check_source(name: &str, settings: &SourceSettings) -> Result<(), Status> {
    check_name(name)?;
    // The client has checked whether an unencrypted URL is intended.
    client::source::check_url(&settings.url, true).map_err(Status::invalid_argument)
}

/// Refuses names that are not safe as the name of a directory.
fn check_name(name: &str) -> Result<(), Status> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= 63
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if is_valid {
        return Ok(());
    }
    let message = format!("`{name}` is not a name for a source");
    let hint = "use letters, digits, `-`, `_` and `.`, at most 63: `--name infra`";
    Err(refusal::status(Code::InvalidArgument, &message, Some(hint)))
}
