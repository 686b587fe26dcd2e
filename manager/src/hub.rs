//! Sends changes of the state to watchers. A slow watcher is disconnected, so that the state never waits for one.

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};

use api::control::WatchEvent;
use api::convert::WatchUpdate;
use cluster::view::{Object, StackView, Waits};
use cluster::{Event, NodeId, ServiceKey, StackName, State, TaskId, Version};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::core::StateChanges;
use crate::limits::{MAX_TASK_EVENT_BYTES, MAX_WATCH_BACKLOG, MAX_WATCH_BYTES, MAX_WATCHERS};

/// A message to a watcher.
pub(crate) type WatchResult = Result<WatchEvent, Status>;

/// All watchers.
#[derive(Default)]
pub(crate) struct Hub {
    watchers: Vec<Watcher>,
    /// The nodes that were down at the last change. The views of their tasks say so.
    down: BTreeSet<NodeId>,
    /// Wakes parts of the engine that read the state themselves.
    pub(crate) changed: watch::Sender<()>,
}

/// The part of the state that a watcher follows. It gets the stack of the proxy only by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Stack(StackName),
    /// All stacks except the standalone one.
    Stacks,
    /// All stacks, networks, volumes and nodes. The standalone stack is not sent again for its networks and volumes.
    Everything,
    /// The same for a worker, which gets reduced views while one of its tasks uses Docker's API.
    Node(NodeId),
    /// The services that a worker has brought, if only such a service uses that API.
    Brought(NodeId),
}

impl Scope {
    /// Returns whether the watcher gets the updates of a stack, or with `None` those of other objects.
    fn covers(&self, stack: Option<&StackName>) -> bool {
        match self {
            Self::Stack(own) => stack == Some(own),
            _ if stack.is_some_and(StackName::is_system) => false,
            Self::Stacks => stack.is_some_and(|stack| !stack.is_standalone()),
            Self::Everything | Self::Node(_) | Self::Brought(_) => true,
        }
    }

    /// Returns the scope that a worker's services entitle it to.
    fn of_worker(node: NodeId, state: &State) -> Option<Self> {
        let users = state
            .tasks_on(node)
            .filter(|task| task.spec.uses_docker_api());
        let is_brought = |task: &cluster::Task| {
            (state.service(&task.service)).is_none_or(|own| own.spec.brought_by().is_some())
        };
        match users.map(is_brought).min()? {
            true => Some(Self::Brought(node)),
            false => Some(Self::Node(node)),
        }
    }

    fn check(&self, state: &State) -> Result<(), Status> {
        let (Self::Node(node) | Self::Brought(node)) = self else {
            return Ok(());
        };
        match Self::of_worker(*node, state) {
            Some(scope) if scope == *self => Ok(()),
            Some(_) => Err(Status::aborted("the rights of this node have changed")),
            None => Err(Status::permission_denied(
                "this node is a worker, which sees the cluster only while one of its services mounts Docker's socket",
            )),
        }
    }
}

struct Watcher {
    scope: Scope,
    /// The channel has room for the backlog and one more message, which reports that the watcher was disconnected.
    sender: mpsc::Sender<WatchResult>,
    /// The sizes of the events in the channel.
    sizes: VecDeque<usize>,
    /// Their sum.
    bytes: usize,
}

/// An update, which is encoded at most once for all who get it in the same form.
struct Message {
    stack: Option<StackName>,
    update: WatchUpdate,
    whole: OnceCell<WatchEvent>,
    reduced: OnceCell<WatchEvent>,
}

impl Message {
    fn new(stack: Option<&StackName>, update: WatchUpdate) -> Self {
        let (whole, reduced) = Default::default();
        Self {
            stack: stack.cloned(),
            update,
            whole,
            reduced,
        }
    }

    fn event(&self, scope: &Scope, version: Version) -> &WatchEvent {
        match scope {
            Scope::Node(_) => self.reduced.get_or_init(|| {
                let mut update = self.update.clone();
                update.reduce();
                update.to_event(version)
            }),
            _ => self.whole.get_or_init(|| self.update.to_event(version)),
        }
    }
}

impl Hub {
    /// Adds a watcher and sends it the current state.
    pub(crate) fn add(
        &mut self,
        scope: Scope,
        state: &State,
        waits: &Waits,
    ) -> mpsc::Receiver<WatchResult> {
        let (sender, receiver) = mpsc::channel(MAX_WATCH_BACKLOG + 1);
        self.watchers.retain(|watcher| !watcher.sender.is_closed());
        self.down
            .extend(state.nodes.keys().filter(|node| !state.is_up(**node)));
        let scope = match scope {
            Scope::Node(node) => Scope::of_worker(node, state).unwrap_or(scope),
            other => other,
        };
        let mut watcher = Watcher {
            scope,
            sender,
            sizes: VecDeque::new(),
            bytes: 0,
        };
        if self.watchers.len() >= MAX_WATCHERS {
            watcher.disconnect(Status::resource_exhausted(format!(
                "{MAX_WATCHERS} clients are watching the state already, which is the limit"
            )));
            return receiver;
        }
        let stacks = state
            .stacks
            .keys()
            .filter(|name| watcher.scope.covers(Some(name)));
        let mut messages =
            Vec::from_iter(stacks.filter_map(|name| stack_message(name, state, waits)));
        if watcher.scope.covers(None) {
            let networks = state.networks.keys().cloned().map(Event::Network);
            let volumes = state.volumes.keys().cloned().map(Event::Volume);
            let all = Vec::from_iter(
                networks
                    .chain(volumes)
                    .chain(state.nodes.keys().copied().map(Event::Node)),
            );
            messages.extend(objects(&all, state));
        }
        if watcher.send_all(&messages, state) {
            self.watchers.push(watcher);
        }
        receiver
    }

    /// Sends the changes to the watchers of their stacks, and the new version to all watchers, because some wait for
    /// it.
    pub(crate) fn publish(&mut self, changes: &StateChanges, state: &State, waits: &Waits) {
        self.changed.send_replace(());
        let nodes = changes.events.iter().filter_map(|event| match event {
            Event::Node(node) if state.is_up(*node) => self.down.take(node),
            Event::Node(node) => self.down.insert(*node).then_some(*node),
            _ => None,
        });
        let tasks = nodes.flat_map(|node| state.tasks_on(node));
        let tasks = tasks.map(|task| (task.id, task.service.clone())).collect();
        self.down.retain(|node| state.nodes.contains_key(node));
        if self.watchers.is_empty() {
            return;
        }
        let mut messages = messages(changes, tasks, state, waits);
        if self
            .watchers
            .iter()
            .any(|watcher| watcher.scope.covers(None))
        {
            messages.extend(objects(&changes.events, state));
        }
        let standalone = Scope::Stack(StackName::standalone());
        let whole = OnceCell::new();
        self.watchers.retain_mut(|watcher| {
            if watcher.scope == standalone
                && let Some(whole) = whole.get_or_init(|| standalone_message(changes, state, waits))
            {
                return watcher.send_all(std::slice::from_ref(whole), state);
            }
            watcher.send_all(&messages, state)
        });
    }
}

impl Watcher {
    /// Sends the events that the watcher is interested in. Returns whether the watcher is still connected.
    fn send_all(&mut self, messages: &[Message], state: &State) -> bool {
        let scope = self.scope.clone();
        if let Err(status) = scope.check(state) {
            self.disconnect(status);
            return false;
        }
        let mut own = messages
            .iter()
            .filter(|message| scope.covers(message.stack.as_ref()));
        // `synced` comes last: the watcher's view is consistent again only after all events of a version.
        own.all(|message| match scope {
            Scope::Brought(node) => (message.update.brought_by(node))
                .is_none_or(|update| self.send(&update.to_event(state.index))),
            _ => self.send(message.event(&scope, state.index)),
        }) && self.send(&WatchUpdate::Synced.to_event(state.index))
    }

    fn send(&mut self, event: &WatchEvent) -> bool {
        if self.sender.is_closed() {
            return false;
        }
        let unread = self.sender.max_capacity() - self.sender.capacity();
        let read = self.sizes.len().saturating_sub(unread);
        self.bytes -= self.sizes.drain(..read).sum::<usize>();
        // The first two may be the view of a whole stack, and a newer one.
        if self.sender.capacity() <= 1 || self.bytes > MAX_WATCH_BYTES && unread > 2 {
            self.disconnect(Status::aborted(format!(
                "this watcher is {unread} events behind; start watching again"
            )));
            return false;
        }
        self.sizes.push_back(event.encoded_len());
        self.bytes += event.encoded_len();
        self.sender.try_send(Ok(event.clone())).is_ok()
    }

    fn disconnect(&self, status: Status) {
        // Fails only if the watcher has disconnected itself.
        let _ = self.sender.try_send(Err(status));
    }
}

/// Translates changes to events, without duplicates. Stacks come before their services, and services before their
/// tasks. `tasks` are further ones whose views have changed.
fn messages(
    changes: &StateChanges,
    mut tasks: BTreeSet<(TaskId, ServiceKey)>,
    state: &State,
    waits: &Waits,
) -> Vec<Message> {
    let mut stacks = BTreeSet::new();
    let mut services: BTreeSet<ServiceKey> = changes.waits.clone();
    let mut messages = Vec::new();
    for event in &changes.events {
        match event {
            Event::Stack(name) => _ = stacks.insert(name.clone()),
            Event::StackGone(name) => messages.push(Message::new(
                Some(name),
                WatchUpdate::StackGone(name.clone()),
            )),
            Event::Service(key) | Event::ServiceGone(key) => _ = services.insert(key.clone()),
            Event::Task(id, key) | Event::TaskGone(id, key) => _ = tasks.insert((*id, key.clone())),
            Event::Network(_) | Event::Volume(_) => {
                // See `standalone_message`.
                let stack = state.stack_listing(event);
                stacks.extend(stack.filter(|stack| !stack.is_standalone()));
            }
            Event::Node(_)
            | Event::Store(_)
            | Event::Membership
            | Event::Files
            | Event::Jobs
            | Event::Access
            | Event::Notifications
            | Event::SpecGone
            | Event::Source(_) => {}
        }
    }
    // The event of a task contains its spec, and that of its service contains each spec once.
    let specs = tasks
        .iter()
        .filter_map(|(id, _)| Some(&state.tasks.get(id)?.spec));
    if tasks.len() > MAX_WATCH_BACKLOG / 2 || api::views::spec_bytes(specs) > MAX_TASK_EVENT_BYTES {
        services.extend(std::mem::take(&mut tasks).into_iter().map(|(_, key)| key));
    }
    messages.extend(
        stacks
            .iter()
            .filter_map(|name| stack_message(name, state, waits)),
    );
    for key in services.iter().filter(|key| !stacks.contains(&key.stack)) {
        let view = state
            .service(key)
            .map(|service| Box::new(state.service_view(key, service, waits)));
        let about = WatchUpdate::Service {
            stack: key.stack.clone(),
            service: key.service.clone(),
            view,
        };
        messages.push(Message::new(Some(&key.stack), about));
    }
    for (task, key) in tasks {
        if stacks.contains(&key.stack) || services.contains(&key) {
            continue;
        }
        let view = state
            .tasks
            .get(&task)
            .map(|task| Box::new(state.task_view(task, waits)));
        let about = WatchUpdate::Task {
            stack: key.stack.clone(),
            service: key.service,
            task,
            view,
        };
        messages.push(Message::new(Some(&key.stack), about));
    }
    messages
}

fn stack_message(name: &StackName, state: &State, waits: &Waits) -> Option<Message> {
    let view = state.stack_view(name, waits)?;
    Some(Message::new(Some(name), WatchUpdate::Stack(Box::new(view))))
}

/// Returns the standalone stack if one of its networks or volumes has changed. Docker's clients change those one by one,
/// so only the watchers of that very stack get it. Those who watch everything learn the same from [`objects`].
fn standalone_message(changes: &StateChanges, state: &State, waits: &Waits) -> Option<Message> {
    let name = StackName::standalone();
    let mut stacks = changes
        .events
        .iter()
        .filter_map(|event| state.stack_listing(event));
    stacks
        .any(|stack| stack == name)
        .then(|| stack_message(&name, state, waits))?
}

/// Returns the networks, volumes and nodes that the events name, if there are any.
fn objects<'a>(events: impl IntoIterator<Item = &'a Event>, state: &State) -> Option<Message> {
    let object = |event: &Event| match event {
        Event::Network(name) => Some(Object::Network(
            name.clone(),
            state.networks.get(name).cloned(),
        )),
        Event::Volume(name) => Some(Object::Volume(
            name.clone(),
            state.volumes.get(name).cloned(),
        )),
        Event::Node(id) => Some(Object::Node(*id, state.nodes.get(id).cloned())),
        _ => None,
    };
    let objects = Vec::from_iter(events.into_iter().filter_map(object));
    (!objects.is_empty()).then(|| Message::new(None, WatchUpdate::Objects(objects)))
}

/// Returns the views of all stacks, or of one.
pub(crate) fn list(
    stack: Option<&StackName>,
    state: &State,
    waits: &Waits,
) -> (Version, Vec<StackView>) {
    let scope = stack.cloned().map_or(Scope::Stacks, Scope::Stack);
    let stacks = state.stacks.keys().filter(|name| scope.covers(Some(name)));
    (
        state.index,
        stacks
            .filter_map(|name| state.stack_view(name, waits))
            .collect(),
    )
}

#[cfg(test)]
#[path = "hub_tests.rs"]
mod tests;
