//! Sources: the requests of `orc git`, and loading a stack from the files of a commit.

mod load;
mod remote;
pub mod ssh;
mod tags;

use api::convert::{from_json, to_json};
use api::relay::{LOST, NO_LEADER, STALE_HEADER};
use api::sources::sources_client::SourcesClient;
use api::sources::{
    AnnounceRequest, ChangeRequest, ListRequest, PlanRequest, StackPlan, SyncReply, SyncRequest,
};
use cluster::{Commit, FollowedView, Retry, SourceAction, SourceSettings, StackName};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

pub use cluster::SourceView;
pub use load::{StackLoader, located, manifest_errors, read_manifest};
pub use remote::*;
pub use tags::is_moved;

use crate::client::{Client, incompatible_reply, refusal};
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{CLUSTER_CHANGE, CLUSTER_PAUSE};
use crate::report::Report;
use crate::{Reply, Site};

/// The part of the engine that follows sources.
pub struct Sources {
    client: SourcesClient<Channel>,
    /// The warning of a manager that has answered the last listing without a leader.
    stale: Option<String>,
}

/// The states of a source during a sync.
pub struct SyncWatch {
    client: SourcesClient<Channel>,
    name: String,
    /// `None` after the leader has changed.
    states: Option<Streaming<SyncReply>>,
}

/// Repeats a call that is safe to repeat, while the managers elect a leader.
async fn across_elections<T, F: Future<Output = Result<T, Status>>>(
    call: impl Fn() -> F,
) -> Result<T, Status> {
    let deadline = Instant::now() + CLUSTER_CHANGE;
    loop {
        match call().await {
            Err(status)
                if [LOST, NO_LEADER].contains(&status.message()) && Instant::now() < deadline =>
            {
                tokio::time::sleep(CLUSTER_PAUSE).await;
            }
            result => return result,
        }
    }
}

async fn open_sync(
    client: &SourcesClient<Channel>,
    name: &str,
    retry: Option<&Retry>,
) -> Outcome<Streaming<SyncReply>> {
    let reply = across_elections(|| async {
        let (name, retry_json) = (name.to_owned(), to_json(&retry));
        client.clone().sync(SyncRequest { name, retry_json }).await
    });
    reply.await.or_refused(&format!("cannot sync `{name}`"))
}

impl Site {
    /// Connects to the sources of the running engine.
    pub async fn sources(&self) -> Outcome<Sources> {
        let channel = match self.remote() {
            Some(remote) => remote.channel(),
            None => api::unix::connect(&self.own_dirs()?.socket())
                .await
                .doing(|| "cannot reach the engine".to_owned())?,
        };
        Ok(Sources {
            client: api::sources_client(channel),
            stale: None,
        })
    }
}

impl Sources {
    /// Adds, changes or removes a source.
    pub async fn change(&mut self, name: &str, action: &SourceAction) -> Outcome {
        let request = ChangeRequest {
            name: name.to_owned(),
            action_json: to_json(action),
        };
        let reply = self.client.change(request).await;
        reply
            .or_refused(&format!("cannot change source `{name}`"))
            .map(drop)
    }

    /// Reports a push to the leading manager.
    pub async fn announce(&mut self, name: &str) -> Outcome {
        let name = name.to_owned();
        let reply = self.client.announce(AnnounceRequest { name }).await;
        reply.or_refused("cannot announce the push").map(drop)
    }

    /// Returns all sources.
    pub async fn list(&mut self) -> Outcome<Vec<SourceView>> {
        let reply =
            across_elections(|| async { self.client.clone().list(ListRequest {}).await }).await;
        let reply = reply.map_err(|status| refusal("cannot list the sources", &status))?;
        let warning = reply.metadata().get(STALE_HEADER);
        self.stale = warning.and_then(|text| Some(text.to_str().ok()?.to_owned()));
        from_json(&reply.into_inner().sources_json, "the sources")
            .map_err(|status| incompatible_reply(&status))
    }

    /// Checks a source now. Fails if its newest commit cannot be fetched.
    pub async fn sync(&mut self, name: &str, retry: Option<&Retry>) -> Outcome<SyncWatch> {
        Ok(SyncWatch {
            states: Some(open_sync(&self.client, name, retry).await?),
            client: self.client.clone(),
            name: name.to_owned(),
        })
    }

    /// Warns if the last listing may be outdated, and says how old it is.
    pub fn warn_if_stale(&self, output: &dyn crate::report::Report) {
        self.stale
            .iter()
            .for_each(|warning| output.warning(warning));
    }

    /// Returns the commit that a source with these options would apply, and the plan for each stack. Reports the errors
    /// in `orc.yaml` with excerpts of that file.
    pub async fn plan(
        &mut self,
        name: &str,
        settings: &SourceSettings,
        report: &dyn Report,
    ) -> Outcome<(Commit, Vec<StackPlan>)> {
        let request = PlanRequest {
            name: name.to_owned(),
            settings_json: to_json(settings),
        };
        let reply = self.client.plan(request).await;
        if let Err(status) = &reply
            && let Some(excerpts) = api::refusal::Details::of(status).excerpts
        {
            report.note(&excerpts);
        }
        let reply = reply
            .map_err(|status| refusal(&format!("cannot plan `{name}`"), &status))?
            .into_inner();
        let commit = from_json(&reply.commit_json, "a commit")
            .map_err(|status| incompatible_reply(&status))?;
        Ok((commit, reply.stacks))
    }
}

impl SyncWatch {
    /// Reports the errors in a rejected `orc.yaml` with excerpts of that file, if the caller may plan the source.
    pub async fn explain(&self, view: &SourceView, report: &dyn Report) {
        // Only an error with a line number has an excerpt.
        let location = view
            .mistake
            .as_ref()
            .and_then(|error| error.split_once("orc.yaml:"));
        if location.is_some_and(|(_, line)| line.starts_with(|c: char| c.is_ascii_digit())) {
            let mut sources = Sources {
                client: self.client.clone(),
                stale: None,
            };
            // The view has the error itself.
            let _ = sources.plan(&self.name, &view.settings, report).await;
        }
    }

    /// Returns the next state. No state is lost if the call is cancelled.
    pub async fn next(&mut self) -> Outcome<SourceView> {
        let reply = loop {
            let states = match &mut self.states {
                Some(states) => states,
                none => {
                    let reopened = open_sync(&self.client, &self.name, None).await;
                    let hint = "this manager lost its leader during the sync; check the result with `orc git ls` on another manager";
                    none.insert(reopened.map_err(|failure| failure.hint(hint))?)
                }
            };
            match states.message().await {
                // The next leader continues the sync.
                Err(status) if status.message() == LOST => self.states = None,
                reply => {
                    break reply.map_err(|status| refusal("cannot watch the sync", &status))?;
                }
            }
        };
        let reply =
            reply.ok_or_else(|| Failure::new("cannot watch the sync: the source was removed"))?;
        from_json(&reply.source_json, "a source").map_err(|status| incompatible_reply(&status))
    }
}

impl Client {
    /// Returns all stacks that belong to a source, with the source's name. Commands about stacks also work without a
    /// manager, so the list is empty if none answers.
    pub async fn followed_stacks(&self) -> Vec<(StackName, String, FollowedView)> {
        let list = async { self.site.sources().await?.list().await };
        let stacks = list
            .await
            .unwrap_or_default()
            .into_iter()
            .flat_map(|source| {
                let owned = source
                    .stacks
                    .into_iter()
                    .filter(|(_, stack)| stack.is_owned);
                owned.map(move |(name, stack)| (name, source.name.clone(), stack))
            });
        stacks.collect()
    }

    /// Returns the name of a stack's source and the stack's state, if it has a source.
    pub async fn followed(&self, stack: &str) -> Option<(String, FollowedView)> {
        let mut stacks = self.followed_stacks().await.into_iter();
        stacks
            .find(|(name, ..)| name.0 == stack)
            .map(|(_, source, view)| (source, view))
    }

    /// Fails if users may not change a stack. The engine refuses each change anyway; this is for commands with several
    /// steps, which must not stop halfway.
    pub async fn refuse_followed(&self, stack: &str) -> Outcome {
        match self
            .followed(stack)
            .await
            .and_then(|(_, view)| view.refusal)
        {
            Some(refused) => Err(refusal(
                "cannot change the stack",
                &api::refusal::to_status(&refused),
            )),
            None => Ok(()),
        }
    }
}
