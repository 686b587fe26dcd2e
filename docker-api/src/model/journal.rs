//! The journal of events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use client::status::container_events::EventTracker;
use cluster::view::{ServiceView, TaskView};
use cluster::{NodeId, Timestamp};
use serde_json::{Value, json};

use super::container::Container;
use super::ids;
use crate::error::{Error, Result};
use crate::filters::Filters;
use crate::limits::EVENTS;

#[derive(Clone, Debug)]
pub(crate) struct Event {
    kind: &'static str,
    pub(crate) action: String,
    pub(crate) id: String,
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) at: Timestamp,
    /// The node of a container.
    pub(crate) node: Option<NodeId>,
}

impl Event {
    pub(crate) fn new(kind: &'static str, action: &str, id: String, at: Timestamp) -> Self {
        Self {
            kind,
            action: action.to_owned(),
            id,
            attributes: BTreeMap::new(),
            at,
            node: None,
        }
    }

    pub(crate) fn now(kind: &'static str, action: &str, id: String) -> Self {
        Self::new(kind, action, id, Timestamp(api::now_ms()))
    }

    pub(crate) fn of(
        container: Container<'_>,
        files: &[String],
        action: &str,
        at: Timestamp,
    ) -> Self {
        let event = Self {
            attributes: container.labels(None, files),
            node: Some(container.view.task.node),
            ..Self::new("container", action, container.id(), at)
        };
        event
            .with("name", container.name())
            .with("image", container.image())
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.attributes.insert(name.to_owned(), value.into());
        self
    }

    fn scope(&self) -> &'static str {
        if matches!(self.kind, "service" | "node") {
            "swarm"
        } else {
            "local"
        }
    }

    pub(crate) fn matches(&self, filters: &Filters) -> bool {
        let attribute = |name| self.attributes.get(name).map_or("", String::as_str);
        let names = |value: &str| self.id.starts_with(value) || attribute("name") == value;
        let image = attribute(if self.kind == "image" {
            "name"
        } else {
            "image"
        });
        let is_image = |value: &str| {
            image == value
                || self.id == value
                || image
                    .rsplit_once(':')
                    .is_some_and(|(name, _)| name == value)
        };
        // `exec_start` also selects `exec_start: sh`.
        filters.any("event", |value| {
            self.action == value || self.action.split(':').next() == Some(value)
        }) && filters.is("type", self.kind)
            && filters.is("scope", self.scope())
            && filters.labels(&self.attributes)
            && filters.any("image", is_image)
            && OBJECTS
                .iter()
                .all(|kind| filters.any(kind, |value| self.kind == *kind && names(value)))
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut event = json!({
            "Type": self.kind, "Action": self.action, "Actor": {"ID": self.id, "Attributes": self.attributes},
            "scope": self.scope(), "time": self.at.0 / 1000, "timeNano": self.at.0.saturating_mul(1_000_000),
        });
        if matches!(self.kind, "container" | "image") {
            (event["status"], event["id"]) = (json!(self.action), json!(self.id));
        }
        if let Some(image) = self.attributes.get("image") {
            event["from"] = json!(image);
        }
        event
    }
}

/// The filters that select events by the name or id of their object.
pub(crate) const OBJECTS: [&str; 9] = [
    "container",
    "network",
    "volume",
    "service",
    "node",
    "daemon",
    "plugin",
    "secret",
    "config",
];

/// The latest events. They have consecutive numbers.
#[derive(Default)]
pub(crate) struct Journal {
    events: VecDeque<Event>,
    /// The number of the oldest one.
    pub(crate) first: usize,
}

impl Journal {
    pub(crate) fn push(&mut self, event: Event) {
        if self.events.len() == EVENTS {
            self.events.pop_front();
            self.first += 1;
        }
        self.events.push_back(event);
    }

    /// Returns the number of the next event.
    pub(crate) fn end(&self) -> usize {
        self.first + self.events.len()
    }

    /// Returns the events from `cursor` on, and moves it to the end.
    pub(crate) fn read<'a>(
        &'a self,
        cursor: &mut usize,
    ) -> Result<impl Iterator<Item = &'a Event> + use<'a>> {
        let start = std::mem::replace(cursor, self.end())
            .checked_sub(self.first)
            .filter(|start| *start <= self.events.len());
        Ok(self.events.range(
            start.ok_or_else(|| {
                Error::failed("events were lost, because the client was too slow")
            })?..,
        ))
    }
}

/// Returns the events between two states of a task.
pub(crate) fn of_container(
    tracker: &mut EventTracker,
    service: &ServiceView,
    (old, new): (Option<&TaskView>, Option<&TaskView>),
    files: &[String],
    now: Timestamp,
) -> Vec<Event> {
    let [before, after] =
        [old, new].map(|view| view.and_then(|view| Container::new(service, view)));
    let Some(latest) = after.or(before).filter(|_| old != new) else {
        return Vec::new();
    };
    // The report of the removal may be the first that has the exit.
    let last = new
        .filter(|_| before.is_some())
        .or(after.map(|container| container.view));
    let mut found = tracker.of_task(before.map(|container| container.view), last, now);
    if after.is_none() && last.is_some() {
        found.extend(tracker.of_task(last, None, now));
    }
    let mut events = Vec::new();
    for change in found {
        let mut event = Event::of(latest, files, &change.action, change.at);
        event.attributes.extend(change.attributes);
        events.push(event);
    }
    if let Some((before, after)) = before.zip(after) {
        let event = |action| Event::of(after, files, action, now);
        events.extend(
            (before.name() != after.name())
                .then(|| event("rename").with("oldName", format!("/{}", before.name()))),
        );
        match (before.is_running(), after.is_running()) {
            // A proxy must stop using a container that drains, or whose node is down.
            (true, false) if after.view.task.is_alive() => {
                events.push(event("health_status: unhealthy"))
            }
            (false, true) if before.view.is_node_down => events.push(event("start")),
            _ => {}
        }
    }
    events.extend(of_interfaces(before, after, latest, now));
    events
}

fn of_interfaces(
    before: Option<Container<'_>>,
    after: Option<Container<'_>>,
    latest: Container<'_>,
    now: Timestamp,
) -> Vec<Event> {
    let [old, new] = [before, after].map(|container| {
        let alive = container
            .map(|container| &container.view.task)
            .filter(|task| task.is_alive());
        BTreeSet::from_iter(
            alive
                .iter()
                .flat_map(|task| &task.endpoints)
                .map(|endpoint| &endpoint.network.0),
        )
    });
    let changes = old
        .difference(&new)
        .map(|name| ("disconnect", *name))
        .chain(new.difference(&old).map(|name| ("connect", *name)));
    let event = |(action, name): (&str, &String)| Event {
        node: Some(latest.view.task.node),
        ..Event::new("network", action, ids::network(name), now)
            .with("name", name)
            .with("type", "bridge")
            .with("container", latest.id())
    };
    changes.map(event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_falls_behind_learns_it() {
        let (mut journal, mut slow, mut fast) = (Journal::default(), 0, 0);
        for _ in 0..=EVENTS {
            journal.push(Event::now("volume", "create", String::new()));
            assert_eq!(journal.read(&mut fast).unwrap().count(), 1);
        }
        assert!(journal.read(&mut slow).is_err());
    }

    #[test]
    fn filters_select_events() {
        let event = Event::now("container", "health_status: healthy", "abc123".into())
            .with("name", "web")
            .with("image", "shop:1");
        for (filter, value, expect) in [
            ("event", "health_status", true),
            ("event", "die", false),
            ("container", "abc", true),
            ("container", "web", true),
            ("volume", "web", false),
            ("image", "shop", true),
            ("type", "network", false),
            ("label", "name=web", true),
        ] {
            let filters = Filters::parse(&json!({filter: [value]}).to_string(), &[filter]).unwrap();
            assert_eq!(event.matches(&filters), expect, "{filter}={value}");
        }
    }
}
