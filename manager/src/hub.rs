//! Sends changes of the state to watchers. A slow watcher is disconnected, so that the state never waits for one.

use std::collections::{BTreeSet, VecDeque};

use api::control::WatchEvent;
use api::convert::WatchUpdate;
use cluster::view::{StackView, Waits};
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

struct Watcher {
    /// The stack to watch; `None` means all stacks.
    stack: Option<StackName>,
    /// The channel has room for the backlog and one more message, which reports that the watcher was disconnected.
    sender: mpsc::Sender<WatchResult>,
    /// The sizes of the events in the channel.
    sizes: VecDeque<usize>,
    /// Their sum.
    bytes: usize,
}

/// An event and its stack. Events without a stack go to all watchers.
type Message = (Option<StackName>, WatchEvent);

impl Hub {
    /// Adds a watcher and sends it the current state.
    pub(crate) fn add(
        &mut self,
        stack: Option<StackName>,
        state: &State,
        waits: &Waits,
    ) -> mpsc::Receiver<WatchResult> {
        let (sender, receiver) = mpsc::channel(MAX_WATCH_BACKLOG + 1);
        self.watchers.retain(|watcher| !watcher.sender.is_closed());
        self.down
            .extend(state.nodes.keys().filter(|node| !state.is_up(**node)));
        let mut watcher = Watcher {
            stack,
            sender,
            sizes: VecDeque::new(),
            bytes: 0,
        };
        if self.watchers.len() >= MAX_WATCHERS {
            watcher.disconnect(Status::resource_exhausted(format!(
                "there are already {MAX_WATCHERS} watchers"
            )));
            return receiver;
        }
        let mut is_connected = true;
        for view in list(watcher.stack.as_ref(), state, waits).1 {
            is_connected = is_connected
                && watcher.send(&WatchUpdate::Stack(Box::new(view)).to_event(state.index));
        }
        if is_connected && watcher.send(&WatchUpdate::Synced.to_event(state.index)) {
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
        let messages = messages(changes, tasks, state, waits);
        let synced = WatchUpdate::Synced.to_event(state.index);
        self.watchers
            .retain_mut(|watcher| watcher.send_all(&messages, &synced));
    }
}

impl Watcher {
    /// Sends the events that the watcher is interested in. Returns whether the watcher is still connected.
    fn send_all(&mut self, messages: &[Message], synced: &WatchEvent) -> bool {
        let stack = self.stack.clone();
        let concerns = |about: &Option<StackName>| match (&stack, about) {
            (own, Some(about)) => is_selected(own.as_ref(), about),
            (_, None) => true,
        };
        let mut own = messages
            .iter()
            .filter(|(about, _)| concerns(about))
            .map(|(_, event)| event);
        // `synced` comes last: the watcher's view is consistent again only after all events of a version.
        own.all(|event| self.send(event)) && self.send(synced)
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
            Event::StackGone(name) => {
                let gone = WatchUpdate::StackGone(name.clone()).to_event(state.index);
                messages.push((Some(name.clone()), gone));
            }
            Event::Service(key) | Event::ServiceGone(key) => _ = services.insert(key.clone()),
            Event::Task(id, key) | Event::TaskGone(id, key) => _ = tasks.insert((*id, key.clone())),
            Event::Network(name) => match state.networks.get(name) {
                Some(network) => _ = stacks.insert(network.stack.clone()),
                None => stacks.extend(state.stacks.keys().cloned()),
            },
            Event::Volume(name) => match state.volumes.get(name) {
                Some(volume) if !volume.is_in_stack_view() => {}
                Some(volume) => _ = stacks.insert(volume.stack.clone()),
                None => stacks.extend(state.stacks.keys().cloned()),
            },
            Event::Node(_)
            | Event::Membership
            | Event::Files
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
    for name in &stacks {
        if let Some(view) = state.stack_view(name, waits) {
            messages.push((
                Some(name.clone()),
                WatchUpdate::Stack(Box::new(view)).to_event(state.index),
            ));
        }
    }
    for key in services.iter().filter(|key| !stacks.contains(&key.stack)) {
        let view = state
            .service(key)
            .map(|service| Box::new(state.service_view(key, service, waits)));
        let about = WatchUpdate::Service {
            stack: key.stack.clone(),
            service: key.service.clone(),
            view,
        };
        messages.push((Some(key.stack.clone()), about.to_event(state.index)));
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
        messages.push((Some(key.stack), about.to_event(state.index)));
    }
    messages
}

/// Returns the views of all stacks, or of one.
pub(crate) fn list(
    stack: Option<&StackName>,
    state: &State,
    waits: &Waits,
) -> (Version, Vec<StackView>) {
    let stacks = state.stacks.keys().filter(|name| is_selected(stack, name));
    (
        state.index,
        stacks
            .filter_map(|name| state.stack_view(name, waits))
            .collect(),
    )
}

/// Returns whether a reader gets a stack: the one that it named, or else all except [`StackName::standalone`].
fn is_selected(named: Option<&StackName>, stack: &StackName) -> bool {
    named.map_or(!stack.is_standalone(), |named| named == stack)
}

#[cfg(test)]
mod tests {
    use cluster::{ApplyStack, Change, ChangeKind, FileDigests, StackSpec, Timestamp};
    use tonic::Code;

    use super::*;

    fn apply(state: &mut State, stack: &str) -> StateChanges {
        let project = serde_json::json!({"name": stack, "services": {"web": {"image": "a"}}});
        let project = serde_json::from_value(project).unwrap();
        let spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        let apply = ApplyStack {
            force_recreate: ["web".to_owned()].into(),
            ..ApplyStack::new(spec)
        };
        let kind = ChangeKind::ApplyStack(Box::new(apply));
        let events = state
            .apply(Change {
                at: Timestamp(1),
                kind,
            })
            .unwrap();
        StateChanges {
            events: events.into_iter().collect(),
            ..StateChanges::default()
        }
    }

    /// Returns the kinds of the events received so far.
    fn received(events: &mut mpsc::Receiver<WatchResult>) -> Vec<String> {
        let mut lines = Vec::new();
        while let Ok(received) = events.try_recv() {
            lines.push(
                match received.map(|event| WatchUpdate::from_event(event).unwrap()) {
                    Ok(WatchUpdate::Stack(view)) => format!("stack {}", view.name),
                    Ok(WatchUpdate::Service { service, .. }) => format!("service {service}"),
                    Ok(WatchUpdate::Task { task, .. }) => format!("task {task}"),
                    Ok(WatchUpdate::StackGone(name)) => format!("gone {name}"),
                    Ok(WatchUpdate::Synced) => "synced".to_owned(),
                    Err(status) => format!("{:?}", status.code()),
                },
            );
        }
        lines
    }

    #[test]
    fn watchers_get_changes_of_their_stack_and_every_version() {
        let (mut hub, mut state, waits) = (Hub::default(), State::new(), Waits::default());
        apply(&mut state, "own");
        let mut own = hub.add(Some(StackName("own".into())), &state, &waits);
        let mut all = hub.add(None, &state, &waits);
        for stack in ["other", "own"] {
            let changes = apply(&mut state, stack);
            hub.publish(&changes, &state, &waits);
        }
        let key = ServiceKey::new(&StackName("own".into()), "web");
        hub.publish(
            &StateChanges {
                waits: [key].into(),
                ..StateChanges::default()
            },
            &state,
            &waits,
        );
        let start = ["stack own", "synced"];
        let mine_only = ["synced", "stack own", "synced", "service web", "synced"];
        assert_eq!(received(&mut own), [&start[..], &mine_only[..]].concat());
        assert_eq!(
            received(&mut all),
            [&start[..], &["stack other"][..], &mine_only[..]].concat()
        );
    }

    #[test]
    fn slow_watchers_are_disconnected_with_an_error() {
        let (mut hub, mut state, waits) = (Hub::default(), State::new(), Waits::default());
        let changes = apply(&mut state, "shop");
        let mut slow = hub.add(None, &state, &waits);
        for _ in 0..MAX_WATCH_BACKLOG {
            hub.publish(&changes, &state, &waits);
        }
        assert!(hub.watchers.is_empty());
        let received = received(&mut slow);
        assert_eq!(
            (received.len(), received.last().map(String::as_str)),
            (MAX_WATCH_BACKLOG + 1, Some("Aborted"))
        );
    }

    #[test]
    fn watchers_above_the_limit_are_refused() {
        let (mut hub, state, waits) = (Hub::default(), State::new(), Waits::default());
        let watchers: Vec<_> = (0..MAX_WATCHERS)
            .map(|_| hub.add(None, &state, &waits))
            .collect();
        let refused = hub.add(None, &state, &waits).try_recv().unwrap();
        assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
        drop(watchers);
        assert_eq!(received(&mut hub.add(None, &state, &waits)), ["synced"]);
    }
}
