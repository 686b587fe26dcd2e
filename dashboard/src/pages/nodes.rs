//! The nodes: a table for the overview, and a page with their usage, their disks, and the cost of their loss.

use std::collections::BTreeMap;

use api::node::{DiskUsageReply, Image};
use client::requests::membership::node_state;
use cluster::{Availability, Node, NodeId, NodeState};
use maud::{Html, html};

use super::View;
use super::offers::Action;
use super::parts::{badge, prose, size};
use super::plot::Plotted;
use crate::limits::ROWS;
use client::status::summary::Tone;

fn state(node: &Node) -> Html {
    let tone = match node.state {
        NodeState::Ready if node.member.availability == Availability::Active => Tone::Good,
        NodeState::Ready => Tone::Idle,
        NodeState::Suspect { .. } => Tone::Busy,
        NodeState::Down { .. } => Tone::Bad,
    };
    badge(tone, &node_state(node))
}

fn whole(node: &Node) -> [f64; 2] {
    [
        node.description.cpu_nanos as f64 / 1e9,
        node.description.memory_bytes as f64,
    ]
}

impl View<'_> {
    fn sorted_nodes(&self) -> Vec<&Node> {
        let mut nodes = Vec::from_iter(self.model.nodes.values());
        nodes.sort_by_key(|node| node.name());
        nodes
    }

    pub(super) fn node_table(&self) -> Html {
        let (nodes, mut tasks) = (self.sorted_nodes(), BTreeMap::<_, usize>::new());
        let services = self
            .model
            .stacks
            .values()
            .flat_map(|stack| stack.services.values());
        for view in services.flat_map(|service| service.tasks.values()) {
            *tasks.entry(view.task.node).or_default() += 1;
        }
        let (shown, pages) = self.page_of(&nodes);
        html! {
            h2 {
                "Nodes" span.count { (nodes.len()) }
                @if let Some(cluster) = &self.model.cluster { small { "cluster " (cluster.id) @if cluster.is_encrypted { ", encrypted" } } }
            }
            div.card { table {
                thead { tr { th { "Name" } th { "State" } th.wide { "Role" } th.wide { "Tasks" } th { "CPU" } th.memory { "Memory" } td {} } }
                tbody { @for node in shown { tr {
                    th { (node.name()) }
                    td { (state(node)) }
                    td.wide { (self.role(node)) }
                    td.wide { (tasks.get(&node.id).unwrap_or(&0)) }
                    (self.usage_cells(&self.usage_of(node)))
                    td.actions { (self.node_button(node)) }
                } } }
            } }
            (pages)
        }
    }

    pub(super) fn nodes(&self) -> Html {
        let nodes = self.sorted_nodes();
        let (shown, pages) = self.page_of(&nodes);
        let costs = self
            .model
            .outlook
            .as_ref()
            .zip(self.model.cluster.as_ref())
            .map(|(own, cluster)| own.costs(cluster));
        html! {
            section #machines {
                @for node in shown { article.card data-node=(node.name()) {
                    header {
                        h2 { (node.name()) } (state(node))
                        span.muted { (self.role(node)) " · " (whole(node)[0]) " CPUs · " (size(whole(node)[1])) }
                        div.actions { (self.node_button(node)) }
                    }
                    (self.charts(&self.usage_of(node)))
                    dl.sheet {
                        @if let Some((usage, images)) = self.disk_of(node.id) { (disk(usage, images)) }
                        @if let Some(effects) = costs.as_ref().and_then(|all| all.get(node.name())) {
                            dt { "If it fails" }
                            dd.loss { @if effects.is_empty() { "Its services continue on other nodes." } @for effect in effects { p { (prose(effect)) } } }
                        } @else if self.model.cluster.is_none() {
                            dt { "If it fails" }
                            dd.loss { "All services stop. " (self.data_risk(node)) }
                        }
                    }
                } }
                (pages)
                (self.recording_note())
            }
        }
    }

    /// Says what a single machine would lose with its disk.
    fn data_risk(&self, node: &Node) -> Html {
        let Some(outlook) = &self.model.outlook else {
            return Html::default();
        };
        let text = match outlook.backup_gap(node.name()) {
            Some(gap) => format!("Data would be lost: {gap}."),
            None => "All volumes are backed up.".to_owned(),
        };
        html! { a href={ (self.ui.root) "/volumes" } { (prose(&text)) } }
    }

    pub(super) fn disk_of(&self, node: NodeId) -> Option<&(DiskUsageReply, Vec<Image>)> {
        let disks = &self.model.disks;
        disks
            .get("")
            .or_else(|| disks.get(self.model.nodes.get(&node)?.name()))
    }

    fn usage_of(&self, node: &Node) -> Plotted<'_> {
        Plotted {
            series: Vec::from_iter(self.model.usage.series.get(&(None, node.id))),
            whole: Some(whole(node)),
        }
    }

    fn role(&self, node: &Node) -> &str {
        (self.model.cluster.as_ref()).map_or("single machine", |cluster| {
            cluster.group.role_of(node.id).unwrap_or("worker")
        })
    }

    fn node_button(&self, node: &Node) -> Html {
        let (kind, label) = match node.member.availability {
            Availability::Active => ("drain", "Drain"),
            _ => ("activate", "Activate"),
        };
        html! { @if self.model.cluster.is_some() { (self.button(&Action { kind, label, name: node.name(), ..Action::default() })) } }
    }
}

fn disk(usage: &DiskUsageReply, images: &[Image]) -> Html {
    let parts = [
        ("images", usage.images),
        ("volumes", usage.volumes),
        ("containers", usage.containers),
        ("logs", usage.logs),
        ("caches", usage.caches),
    ];
    let mut images = Vec::from_iter(images);
    images.sort_by_key(|image| std::cmp::Reverse(image.size_bytes));
    html! {
        dt { "Disk" }
        dd.disk.bad[usage.is_full] {
            svg aria-hidden="true" { rect height="100%" width={ (100_u64.saturating_sub(usage.free / (usage.size / 100).max(1))) "%" } {} }
            (size(usage.free as f64)) " free of " (size(usage.size as f64)) @if usage.is_full { ", nearly full" }
            p.muted { (parts.map(|(name, bytes)| format!("{name} {}", size(bytes as f64))).join(" · ")) }
        }
        dt { "Images" }
        dd { details.images {
            summary { (images.len()) }
            @for image in images.iter().take(ROWS) { p { (image.references.first().unwrap_or(&image.id)) " " span.muted { (size(image.size_bytes as f64)) } } }
        } }
    }
}
