//! Keeps a local copy of a stack up to date while a command waits for it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use api::control::WatchEvent;
use api::convert::WatchUpdate;
use api::node::RunningPulls;
use cluster::StackName;
use cluster::health::Observer;
use cluster::view::{ServiceView, StackView};
use tonic::Streaming;

use super::compose_containers::{self, ComposeContainer};
use super::leader_loss::{LeaderLoss, missing_leader};
use super::pulls::Pulls;
use crate::client::{self, Client};
use crate::failure::{Failure, Outcome};
use crate::limits::LEADER_CHECK;
use crate::pick;
use crate::report::Report;
use crate::report::progress::{Renderer, ticking};

/// A stack, and on request the image pulls that it may wait for.
pub struct StackWatch {
    client: Client,
    leader_loss: LeaderLoss,
    stack: StackStream,
    /// The standalone stack, if the view includes the containers that Docker Compose created.
    standalone: Option<StackStream>,
    /// The stack with these containers, while there are any.
    merged: Option<StackView>,
    name: String,
    observer: Observer,
    pulls: Pulls,
    pull_stream: Option<Streaming<RunningPulls>>,
    /// The replicas that the view shows as services of their own, with their services and slots.
    replicas: BTreeMap<String, (String, u32)>,
    /// The URLs that the progress shows, by service.
    pub(crate) urls: BTreeMap<String, String>,
}

impl StackWatch {
    /// Starts to follow a stack, which need not exist yet, and waits for its current state.
    pub async fn open(client: &mut Client, stack: &str) -> Outcome<Self> {
        let mut watch = Self {
            observer: Observer::default(),
            stack: StackStream::open(client, stack).await?,
            client: client.clone(),
            leader_loss: LeaderLoss::default(),
            standalone: None,
            merged: None,
            name: stack.to_owned(),
            pulls: Pulls::default(),
            pull_stream: None,
            replicas: BTreeMap::new(),
            urls: BTreeMap::new(),
        };
        watch.update_view();
        Ok(watch)
    }

    /// Like [`StackWatch::open`], but the view is that of [`Client::project`].
    pub async fn open_project(client: &mut Client, stack: &str) -> Outcome<Self> {
        let mut watch = Self::open(client, stack).await?;
        watch.standalone = Some(StackStream::open(client, &StackName::standalone().0).await?);
        watch.update_view();
        Ok(watch)
    }

    /// Returns the containers in the view that Docker Compose created.
    pub(crate) fn compose_containers(&self) -> Vec<ComposeContainer<'_>> {
        let standalone = self.standalone.as_ref().and_then(StackStream::view);
        compose_containers::of_project(standalone, &self.name)
    }

    /// Returns the stack without these containers.
    pub(crate) fn stored(&self) -> Option<&StackView> {
        self.stack.view()
    }

    /// Adds the replicas among these names (`web-2`) to the view, as services of their own. Commands can then treat them
    /// like services. Returns the names as the view contains them.
    pub fn show_replicas(&mut self, names: &[String]) -> Vec<String> {
        let mut shown = Vec::new();
        for name in names {
            match pick::replica(self.view(), name) {
                Some((service, _)) if names.iter().any(|name| name == service) => {}
                Some((service, slot)) => {
                    let name = pick::replica_name(service, slot);
                    let replica = (service.to_owned(), slot);
                    self.replicas.insert(name.clone(), replica);
                    shown.push(name);
                }
                None => shown.push(name.clone()),
            }
        }
        self.update_view();
        shown
    }

    /// Returns the service and slot of a replica that the view shows as a service of its own.
    pub fn replica(&self, name: &str) -> Option<&(String, u32)> {
        self.replicas.get(name)
    }

    fn update_view(&mut self) {
        self.merged = compose_containers::merge(self.stored(), &self.compose_containers());
        for view in self.merged.iter_mut().chain(self.stack.stacks.values_mut()) {
            for (name, (service, slot)) in &self.replicas {
                show_replica(view, name, service, *slot);
            }
        }
        if let Some(view) = self
            .merged
            .as_mut()
            .or(self.stack.stacks.values_mut().next())
        {
            self.observer.complete(view, api::now());
        }
    }

    /// Returns the stack, or `None` if it does not exist.
    pub fn view(&self) -> Option<&StackView> {
        self.merged.as_ref().or(self.stored())
    }

    /// Returns the image pulls that run; none unless [`StackWatch::follow_pulls`] was called.
    pub fn pulls(&self) -> &Pulls {
        &self.pulls
    }

    /// From now on, [`StackWatch::changed`] also returns when a pull has made progress.
    pub async fn follow_pulls(&mut self) -> Outcome {
        self.pull_stream = Some(self.client.watch_pulls().await?);
        Ok(())
    }

    /// Reverses [`StackWatch::follow_pulls`].
    pub fn ignore_pulls(&mut self) {
        self.pull_stream = None;
        self.pulls = Pulls::default();
    }

    /// Waits for the next change. Cancel safe.
    pub async fn changed(&mut self) -> Outcome {
        loop {
            tokio::select! {
                received = self.stack.receive() => received?,
                received = receive_from(&mut self.standalone) => received?,
                pulls = next_pulls(&mut self.pull_stream) => self.pulls = pulls,
            }
            if self.streams().all(|stream| stream.is_complete) {
                self.update_view();
                return Ok(());
            }
        }
    }

    fn streams(&self) -> impl Iterator<Item = &StackStream> {
        self.standalone.iter().chain([&self.stack])
    }

    /// Like [`StackWatch::changed`], but keeps a renderer's spinners turning, and reports a lost leader there.
    pub(crate) async fn changed_with_progress(&mut self, renderer: &mut dyn Renderer) -> Outcome {
        loop {
            let next = self.change_or_leader_check();
            match ticking(next, renderer.interval(), || renderer.tick()).await {
                ControlFlow::Break(changed) => {
                    changed?;
                    return self.leader_loss.update(None, renderer);
                }
                ControlFlow::Continue(reason) => self.leader_loss.update(reason, renderer)?,
            }
        }
    }

    /// Like [`StackWatch::changed`], but warns when the manager loses its leader, and keeps waiting. Cancel safe.
    pub async fn changed_with_warnings(&mut self, output: &dyn Report) -> Outcome {
        loop {
            match self.change_or_leader_check().await {
                ControlFlow::Break(changed) => {
                    changed?;
                    self.leader_loss.warn(None, output);
                    return Ok(());
                }
                ControlFlow::Continue(reason) => self.leader_loss.warn(reason, output),
            }
        }
    }

    /// Waits for the next change. If none comes for a while, returns why the manager has no leader, if that is so.
    async fn change_or_leader_check(&mut self) -> ControlFlow<Outcome, Option<String>> {
        let client = self.client.clone();
        let is_node = client.site().is_node();
        let check_leader = async {
            tokio::time::sleep(LEADER_CHECK).await;
            missing_leader(client).await
        };
        tokio::select! {
            changed = self.changed() => ControlFlow::Break(changed),
            reason = check_leader, if is_node => ControlFlow::Continue(reason),
        }
    }

    /// Returns the version of the state that the view shows.
    pub(crate) fn version(&self) -> u64 {
        self.stack.version
    }

    /// Waits until the view is at least as new as a version.
    pub async fn wait_for_version(&mut self, version: u64) -> Outcome {
        while self.streams().any(|stream| stream.version < version) {
            self.changed().await?;
        }
        Ok(())
    }
}

/// Adds a replica to the view as a service of its own, or updates it.
fn show_replica(view: &mut StackView, name: &str, service: &str, slot: u32) {
    let Some(whole) = view.services.get(service) else {
        view.services.remove(name);
        return;
    };
    let mut replica = ServiceView {
        replicas: 1,
        run: whole.run_of(slot).clone(),
        stopped_slots: BTreeMap::new(),
        ..whole.clone()
    };
    replica.tasks.retain(|_, task| task.task.slot == slot);
    replica.pending.retain(|other, _| *other == slot);
    view.services.insert(name.to_owned(), replica);
}

/// Waits for the next list of pulls; forever if nobody follows them. Cancel safe.
async fn next_pulls(stream: &mut Option<Streaming<RunningPulls>>) -> Pulls {
    if let Some(open) = stream {
        if let Ok(Some(pulls)) = open.message().await {
            return pulls.into();
        }
        // The engine has stopped. The stream of the stack reports that.
        *stream = None;
    }
    std::future::pending().await
}

/// Applies the next message of a stream; waits forever if there is no stream. Cancel safe.
async fn receive_from(stream: &mut Option<StackStream>) -> Outcome {
    match stream {
        Some(stream) => stream.receive().await,
        None => std::future::pending().await,
    }
}

struct StackStream {
    stream: Streaming<WatchEvent>,
    name: String,
    site: crate::Site,
    /// The stack, if it exists.
    stacks: BTreeMap<StackName, StackView>,
    version: u64,
    /// Whether the view contains all changes of its version.
    is_complete: bool,
}

impl StackStream {
    /// Starts to follow a stack, and waits for its current state.
    async fn open(client: &mut Client, stack: &str) -> Outcome<Self> {
        let mut opened = Self {
            stream: client.watch(Some(stack)).await?,
            name: stack.to_owned(),
            site: client.site().clone(),
            stacks: BTreeMap::new(),
            version: 0,
            is_complete: false,
        };
        while !opened.is_complete {
            opened.receive().await?;
        }
        Ok(opened)
    }

    fn view(&self) -> Option<&StackView> {
        self.stacks.values().next()
    }

    /// Applies one message to the view. Cancel safe.
    async fn receive(&mut self) -> Outcome {
        let message = self
            .stream
            .message()
            .await
            .map_err(|status| client::refusal("cannot follow the stack", &status))?;
        let message = message.ok_or_else(|| {
            Failure::new("the engine has stopped")
                .hint("containers keep running, and the next command starts the engine again; check with `orc ps`")
        })?;
        let version = message.version;
        let watched = WatchUpdate::from_event(message)
            .map_err(|status| client::incompatible_reply(&status))?;
        self.is_complete = matches!(watched, WatchUpdate::Synced);
        apply(&mut self.stacks, watched);
        if self.is_complete {
            self.version = self.version.max(version);
            self.site.notify_observer(&self.name, self.view());
        }
        Ok(())
    }
}

/// Applies an update to copies of stacks.
pub fn apply(stacks: &mut BTreeMap<StackName, StackView>, update: WatchUpdate) {
    match update {
        WatchUpdate::Stack(view) => _ = stacks.insert(view.name.clone(), *view),
        WatchUpdate::Task {
            stack,
            service,
            task,
            view,
        } => {
            // A service's first task follows the stack that names the service.
            if let Some(service) = stacks
                .get_mut(&stack)
                .and_then(|stack| stack.services.get_mut(&service))
            {
                match view {
                    Some(view) => _ = service.tasks.insert(task, *view),
                    None => _ = service.tasks.remove(&task),
                }
            }
        }
        WatchUpdate::Service {
            stack,
            service,
            view,
        } => {
            if let Some(stack) = stacks.get_mut(&stack) {
                match view {
                    Some(view) => _ = stack.services.insert(service, *view),
                    None => _ = stack.services.remove(&service),
                }
            }
        }
        WatchUpdate::StackGone(stack) => _ = stacks.remove(&stack),
        WatchUpdate::Objects(_) | WatchUpdate::Synced => {}
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ContainerState, RunState};

    use super::*;
    use crate::status::task_text::tests::{service, stack, task};

    #[test]
    fn a_replica_is_shown_as_a_service_while_it_exists() {
        let mut second = task(2, None);
        second.task.slot = 2;
        let mut web = service(2, vec![task(1, Some(ContainerState::Running)), second]);
        web.stopped_slots = [(2, RunState::Absent)].into();
        let mut view = stack(vec![("web", web)]);
        show_replica(&mut view, "web-2", "web", 2);
        let replica = &view.services["web-2"];
        let slots: Vec<u32> = replica.tasks.values().map(|task| task.task.slot).collect();
        assert_eq!((replica.replicas, slots), (1, vec![2]));
        assert_eq!(replica.run, RunState::Absent);
        view.services.remove("web");
        show_replica(&mut view, "web-2", "web", 2);
        assert!(view.services.is_empty());
    }
}
