//! Keeps a copy of the state, and connects again when the engine was lost.

use std::collections::BTreeMap;

use api::control::WatchRequest;
use api::convert::WatchUpdate;
use client::failure::{Failure, Outcome};
use client::{Client, Kind};
use cluster::access::Caller;
use cluster::load::LoadView;
use cluster::view::{ClusterView, Object, StackView};
use cluster::{Node, NodeId, SourceView, StackName, Timestamp};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Ui;
use crate::events::EventLog;
use crate::limits::{DETAILS_PAUSE, ENGINE_SILENCE, HEARTBEAT, RECONNECT};
use crate::usage::Usage;

/// Everything that pages show, except logs and [`crate::details::Details`].
#[derive(Default)]
pub(crate) struct Model {
    /// `None` while the engine is not connected.
    pub(crate) client: Option<Client>,
    /// Why the connection was lost.
    pub(crate) lost: Option<String>,
    /// Whether the engine is connected, but has stopped answering.
    pub(crate) is_silent: bool,
    /// Why the last request for the problems has failed.
    pub(crate) failed_check: Option<String>,
    /// What the leader's last answers have left out.
    pub(crate) omissions: Vec<String>,
    /// The rights of the visitor; `None` until the engine has named them.
    pub(crate) caller: Option<Caller>,
    /// Whether the engine has refused the visitor at the last attempt to connect.
    pub(crate) is_refused: bool,
    /// Rises with each change of the state.
    pub(crate) changes: u64,
    pub(crate) stacks: BTreeMap<StackName, StackView>,
    pub(crate) events: EventLog,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// `None` on a single machine.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) sources: Vec<SourceView>,
    pub(crate) load: LoadView,
    /// These four are `None` until the first answer.
    pub(crate) problems: Option<Vec<cluster::problems::Problem>>,
    pub(crate) routes: Option<client::status::routes::Routes>,
    pub(crate) jobs: Option<cluster::jobs::Overview>,
    pub(crate) outlook: Option<cluster::view::Outlook>,
    pub(crate) usage: Usage,
    /// By the name of the node, which is empty on a single machine.
    pub(crate) disks: BTreeMap<String, (api::node::DiskUsageReply, Vec<api::node::Image>)>,
}

impl Model {
    fn apply(&mut self, update: WatchUpdate) {
        let WatchUpdate::Objects(objects) = update else {
            return self
                .events
                .apply(&mut self.stacks, update, Timestamp(api::now_ms()));
        };
        for object in objects {
            match object {
                Object::Node(id, Some(node)) => _ = self.nodes.insert(id, node),
                Object::Node(id, None) => _ = self.nodes.remove(&id),
                Object::Network(..) | Object::Volume(..) => {}
            }
        }
    }

    pub(crate) fn problems(&self) -> &[cluster::problems::Problem] {
        self.problems.as_deref().unwrap_or_default()
    }

    /// Returns the source of a stack.
    pub(crate) fn source_of(&self, stack: &StackName) -> Option<&SourceView> {
        self.sources.iter().find(|source| {
            source
                .stacks
                .get(stack)
                .is_some_and(|followed| followed.is_owned)
        })
    }
}

impl Ui {
    /// Never returns. It starts no engine, because the user may have stopped that on purpose.
    pub(crate) async fn follow_state(&self) {
        loop {
            let changed = Notify::new();
            let lost = match self.site.running().await {
                Ok(Some(mut client)) => match self.identify(&mut client).await {
                    Ok(()) => tokio::select! {
                        lost = self.watch(client.clone(), &changed) => lost.err(),
                        () = self.follow_details(client, &changed) => None,
                    },
                    refused => refused.err(),
                },
                other => other.err(),
            };
            let lost =
                Some(lost.map_or("the engine is not running".to_owned(), Failure::in_one_line));
            self.model.send_if_modified(|model| {
                model.client = None;
                std::mem::replace(&mut model.lost, lost) != model.lost
            });
            // No event announces a new engine.
            sleep(RECONNECT).await;
        }
    }

    /// Notices an engine that hangs, because its connection stays open. Never returns.
    pub(crate) async fn follow_pulse(&self) {
        let set_silent = |is_silent| {
            (self.model).send_if_modified(|model| {
                std::mem::replace(&mut model.is_silent, is_silent) != is_silent
            });
        };
        loop {
            if let Ok(mut client) = self.client() {
                let mut answer = std::pin::pin!(client.version());
                if timeout(ENGINE_SILENCE, &mut answer).await.is_err() {
                    set_silent(true);
                    let _ = answer.await;
                }
            }
            set_silent(false);
            sleep(HEARTBEAT).await;
        }
    }

    /// Learns the visitor's rights. If they have changed, forgets everything that was read with the earlier ones.
    async fn identify(&self, client: &mut Client) -> Outcome {
        let (caller, refusal) = match client.identify().await {
            Ok(caller) => (Some(caller), None),
            Err(status) if Kind::of(&status) == Kind::Denied => (None, Some(status)),
            // The watch reports a lost connection.
            Err(_) => return Ok(()),
        };
        self.model.send_if_modified(|model| {
            let rights =
                |caller: &Option<Caller>| caller.as_ref().map(|caller| caller.rights.clone());
            let has_changed =
                rights(&model.caller) != rights(&caller) || model.is_refused != refusal.is_some();
            if has_changed {
                *model = Model {
                    caller,
                    is_refused: refusal.is_some(),
                    changes: model.changes,
                    ..Model::default()
                };
            }
            has_changed
        });
        refusal.map_or(Ok(()), |status| {
            Err(client::refusal(
                "the engine has refused the dashboard",
                &status,
            ))
        })
    }

    async fn watch(&self, mut client: Client, changed: &Notify) -> Outcome {
        let failed = |status| client::refusal("cannot watch the engine for changes", &status);
        let mut events = client
            .control
            .watch(WatchRequest {
                stack: None,
                everything: true,
            })
            .await
            .map_err(failed)?
            .into_inner();
        let mut updates = Vec::new();
        while let Some(event) = events.message().await.map_err(failed)? {
            match WatchUpdate::from_event(event).map_err(failed)? {
                WatchUpdate::Synced => self.model.send_modify(|model| {
                    if model.client.replace(client.clone()).is_none() {
                        (model.stacks, model.events, model.nodes, model.lost) = Default::default();
                    }
                    updates.drain(..).for_each(|update| model.apply(update));
                    model.stacks.remove(&StackName::standalone());
                    model.changes += 1;
                    changed.notify_one();
                }),
                update => updates.push(update),
            }
        }
        Ok(())
    }

    async fn follow_details(&self, client: Client, changed: &Notify) {
        loop {
            changed.notified().await;
            self.read_details(client.clone()).await;
            // Many changes in a row need only one further request.
            sleep(DETAILS_PAUSE).await;
        }
    }

    /// Reads what the managers know besides the stacks. Without a leader, the last answers stay.
    pub(crate) async fn read_details(&self, mut client: Client) {
        let cluster = client.cluster().await.ok();
        self.model
            .send_modify(|model| model.cluster = cluster.or(model.cluster.take()));
        let polled = client.poll_problems().await;
        self.model.send_modify(|model| match polled {
            Ok(problems) => (model.problems, model.failed_check) = (Some(problems), None),
            Err(failure) => model.failed_check = Some(failure.in_one_line()),
        });
        if let Ok(sources) = async { self.site.sources().await?.list().await }.await {
            self.model.send_modify(|model| model.sources = sources);
        }
    }
}
