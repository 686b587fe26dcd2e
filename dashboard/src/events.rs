//! Remembers the recent events of each replica. The engine stores none, so they are derived from the changes of the state.

use std::collections::{BTreeMap, VecDeque};

use api::convert::WatchUpdate;
use client::status::container_events::{ContainerEvent, EventTracker};
use cluster::view::{StackView, TaskView};
use cluster::{ServiceKey, StackName, TaskId, Timestamp};

use crate::limits::REPLICA_EVENTS;

type Stacks = BTreeMap<StackName, StackView>;

#[derive(Default)]
pub(crate) struct EventLog {
    tracker: EventTracker,
    /// The time and description of each event, by service and slot.
    replicas: BTreeMap<(ServiceKey, u32), VecDeque<(Timestamp, String)>>,
}

/// The tasks that an update can change.
struct Scope {
    stack: StackName,
    service: Option<String>,
    task: Option<TaskId>,
}

impl Scope {
    fn of(update: &WatchUpdate) -> Option<Self> {
        let (stack, service, task) = match update {
            WatchUpdate::Stack(view) => (&view.name, None, None),
            WatchUpdate::StackGone(stack) => (stack, None, None),
            WatchUpdate::Service { stack, service, .. } => (stack, Some(service), None),
            WatchUpdate::Task {
                stack,
                service,
                task,
                ..
            } => (stack, Some(service), Some(*task)),
            WatchUpdate::Objects(_) | WatchUpdate::Synced => return None,
        };
        Some(Self {
            stack: stack.clone(),
            service: service.cloned(),
            task,
        })
    }

    /// Returns the tasks in the scope that have a container.
    fn containers(&self, stacks: &Stacks) -> BTreeMap<TaskId, TaskView> {
        let services = stacks
            .get(&self.stack)
            .into_iter()
            .flat_map(|stack| &stack.services);
        let services =
            services.filter(|(name, _)| self.service.as_ref().is_none_or(|only| only == *name));
        let tasks = services.flat_map(|(_, service)| match self.task {
            Some(id) => service.tasks.range(id..=id),
            None => service.tasks.range(..),
        });
        let started = tasks.filter(|(_, view)| view.task.container().is_some());
        started.map(|(id, view)| (*id, view.clone())).collect()
    }
}

impl EventLog {
    /// Applies an update to the stacks, and records its events.
    pub(crate) fn apply(&mut self, stacks: &mut Stacks, update: WatchUpdate, now: Timestamp) {
        let Some(scope) = Scope::of(&update) else {
            return;
        };
        let before = scope.containers(stacks);
        client::status::watch::apply(stacks, update);
        let after = scope.containers(stacks);
        let removed = before.iter().filter(|(id, _)| !after.contains_key(id));
        for (id, view) in removed.chain(&after) {
            let mut events = self.tracker.of_task(before.get(id), after.get(id), now);
            // When a container is first seen, the time of its health change or pause is unknown.
            events.retain(|event| before.contains_key(id) || event.at != now);
            let replica = (view.task.service.clone(), view.task.slot);
            let list = self.replicas.entry(replica).or_default();
            list.extend(events.iter().map(|event| (event.at, describe(event))));
            list.drain(..list.len().saturating_sub(REPLICA_EVENTS));
        }
        if scope.task.is_none() {
            let has_service = |key: &ServiceKey| {
                (stacks.get(&key.stack))
                    .is_some_and(|stack| stack.services.contains_key(&key.service))
            };
            self.replicas.retain(|(key, _), _| has_service(key));
        }
    }

    /// Returns the events of a replica and of its predecessors, the newest first.
    pub(crate) fn of(&self, service: &ServiceKey, slot: u32) -> Vec<&(Timestamp, String)> {
        let list = self.replicas.get(&(service.clone(), slot));
        let mut events = Vec::from_iter(list.into_iter().flatten());
        events.sort_by_key(|(at, _)| *at);
        events.reverse();
        events
    }
}

fn describe(event: &ContainerEvent) -> String {
    let attribute = |name: &str| event.attributes.get(name).map_or("", String::as_str);
    match event.action.as_str() {
        "create" => format!("Created from `{}`", attribute("image")),
        "start" => "Started".to_owned(),
        "restart" => "Restarted on request".to_owned(),
        "kill" => format!("Received signal {}", attribute("signal")),
        "oom" => "Ran out of memory".to_owned(),
        "die" => format!("Exited with code {}", attribute("exitCode")),
        "stop" => "Stopped on request".to_owned(),
        "pause" => "Paused".to_owned(),
        "unpause" => "Resumed".to_owned(),
        "destroy" => "Removed".to_owned(),
        other => other.replace("health_status:", "Became"),
    }
}
