//! The details of one replica: its container, mounts, networks, labels and events.

use client::status::task_text::{self, span};
use cluster::compose_spec::{Mount, MountKind};
use cluster::view::{StackView, TaskView};
use cluster::{Node, ServiceSpec, Task};
use maud::{Html, html};

use super::parts::{badge, nothing, prose};
use super::{Tab, View};
use client::status::summary::Tone;

impl View<'_> {
    pub(super) fn container(&self, stack: &StackView) -> Html {
        let (service, slot) = (self.place.service(), self.place.query.get("slot"));
        let tasks = stack
            .services
            .get(service)
            .into_iter()
            .flat_map(|view| view.tasks.values());
        // During an update, a replica has two tasks.
        let newest = tasks
            .filter(|view| slot.parse() == Ok(view.task.slot))
            .max_by_key(|view| (view.task.container().is_some(), view.task.created_at));
        let Some(view) = newest else {
            return nothing(
                "This replica has no container",
                "It appears here when its service starts.",
            );
        };
        let task = &view.task;
        let tone = Tone::of_task(
            &cluster::health::StackHealth::of(stack),
            &stack.services[service],
            view,
        );
        let labels = task.spec.compose.labels.iter();
        let events = self.model.events.of(&task.service, task.slot).into_iter();
        html! {
            section #container { (self.summary(view, tone)) }
            (listing("mounts", &["Mount", "Type", "Source", "Access"], mounts(&task.spec)))
            (listing("networks", &["Network", "IPv4 address", "IPv6 address", "Aliases"], networks(task)))
            (listing("labels", &["Label", "Value"], labels.map(|(name, value)| vec![name.clone(), value.clone()]).collect()))
            section #events { div.card {
                table {
                    thead { tr { th { "Time" } th { "Event" } } }
                    tbody { @for (at, text) in events { tr { td.short { (span(self.now, *at)) " ago" } td.long { (prose(text)) } } } }
                }
                p.note { "Events are collected while " code { "orc ui" } " is connected. Earlier ones may be missing." }
            } }
        }
    }

    fn summary(&self, view: &TaskView, tone: Tone) -> Html {
        let (task, text) = (&view.task, task_text::describe(view, self.now));
        let (key, compose) = (&task.service, &task.spec.compose);
        let node = self.model.nodes.get(&task.node).map(Node::name);
        let facts = [
            ("Image", compose.image.clone()),
            (
                "Image ID",
                task.container().map(|container| container.image.clone()),
            ),
            ("Node", node.map(str::to_owned)),
            ("User", compose.user.clone()),
            ("Network", compose.network_mode.clone()),
            (
                "Restarts",
                task.container()
                    .map(|container| container.restarts.to_string()),
            ),
        ];
        let facts = facts
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.filter(|text| !text.is_empty())?)));
        html! {
            div.card {
                header {
                    h2 { (view.container_name) } (badge(tone, &text.status))
                    div.actions { a.button href=(self.link(&key.stack, Tab::Logs, &key.service)) { "Logs" } }
                }
                p.note { (prose(&text.detail)) }
                dl.sheet { @for (name, value) in facts { dt { (name) } dd { (value) } } }
            }
        }
    }
}

/// Returns a table, or nothing if it has no rows.
fn listing(id: &str, headings: &[&str], rows: Vec<Vec<String>>) -> Html {
    html! {
        section id=(id) {
            @if !rows.is_empty() {
                div.card { table.stacked {
                    thead { tr { @for heading in headings { th { (heading) } } } }
                    tbody { @for row in rows { tr { @for (heading, cell) in headings.iter().zip(row) { td.long data-label=(heading) { (cell) } } } } }
                } }
            }
        }
    }
}

fn mounts(spec: &ServiceSpec) -> Vec<Vec<String>> {
    let row = |target: &str, kind: &str, source: &str, is_read_only: bool| {
        let access = if is_read_only {
            "read-only"
        } else {
            "read-write"
        };
        [target, kind, source, access].map(str::to_owned).to_vec()
    };
    let of_mount = |mount: &Mount| {
        let source = mount.source.as_deref().unwrap_or_default();
        let (kind, source) = match (mount.kind, spec.volumes.get(source)) {
            (MountKind::Volume, Some(name)) => ("volume".to_owned(), name.0.as_str()),
            (MountKind::Volume, None) => ("anonymous volume".to_owned(), source),
            (kind, _) => (format!("{kind:?}").to_lowercase(), source),
        };
        row(&mount.target, &kind, source, mount.read_only)
    };
    let tmpfs = spec.compose.tmpfs.iter().map(|entry| {
        let (target, options) = entry.split_once(':').unwrap_or((entry, ""));
        row(
            target,
            "tmpfs",
            "",
            options.split(',').any(|option| option == "ro"),
        )
    });
    let files = spec
        .files
        .iter()
        .map(|file| row(&file.target, "secret or config", "", true));
    let mut rows = Vec::from_iter(
        spec.compose
            .volumes
            .iter()
            .map(of_mount)
            .chain(tmpfs)
            .chain(files),
    );
    rows.sort();
    rows
}

fn networks(task: &Task) -> Vec<Vec<String>> {
    let rows = task.endpoints.iter().map(|endpoint| {
        let attachment = task.spec.networks.get(&endpoint.network);
        let aliases = attachment
            .into_iter()
            .flat_map(|attachment| &attachment.aliases);
        vec![
            endpoint.network.to_string(),
            endpoint
                .v4
                .map(|address| address.to_string())
                .unwrap_or_default(),
            endpoint
                .v6
                .map(|address| address.to_string())
                .unwrap_or_default(),
            Vec::from_iter(aliases.map(String::as_str)).join(", "),
        ]
    });
    rows.collect()
}
