//! The first page: problems, stacks and nodes.

use std::collections::BTreeMap;

use client::membership::{self, node_state};
use cluster::view::StackView;
use cluster::{Availability, Node, NodeState, SyncState, short_commit};
use maud::{Markup, html};

use super::health::{Health, Tone};
use super::parts::{Action, badge, size, stages, usage_cells};
use super::{Tab, View};
use crate::limits::PROBLEMS;

type Stacks<'a> = Vec<(&'a StackView, Vec<(&'a String, Health)>)>;

impl View<'_> {
    pub(super) fn overview(&self) -> Markup {
        let stacks: Stacks<'_> = self
            .model
            .stacks
            .values()
            .map(|stack| (stack, Health::of_all(stack, self.now)))
            .collect();
        let mut problems = self.cluster_problems();
        problems.extend(stacks.iter().flat_map(|(stack, services)| {
            services
                .iter()
                .filter_map(|(name, health)| self.service_problem(stack, name, health))
        }));
        problems.sort_by_key(|(tone, _)| std::cmp::Reverse(*tone));
        html! {
            h1.hidden { "Overview" }
            section #problems {
                @if problems.is_empty() {
                    p.calm { (badge(Tone::Good, "No problems")) "Everything runs as configured." }
                } @else {
                    h2 { "Problems" span.count { (problems.len()) } }
                    @for (tone, problem) in problems.iter().take(PROBLEMS) { article.card.problem.(tone.class()) { (problem) } }
                    @if problems.len() > PROBLEMS { p.muted { "The pages of the stacks show " (problems.len() - PROBLEMS) " more." } }
                }
            }
            section #stacks { h2 { "Stacks" span.count { (stacks.len()) } } (self.stack_table(&stacks)) }
            section #nodes { (self.node_table()) }
        }
    }

    fn cluster_problems(&self) -> Vec<(Tone, Markup)> {
        let mut texts = Vec::new();
        if let Some(cluster) = &self.model.cluster {
            texts.extend(cluster.group.problem_texts());
            texts.extend(membership::problems(cluster, self.now));
            texts.extend(client::certificates::problems(cluster, self.now));
        }
        let mut problems = Vec::from_iter(texts.iter().map(|text| html! { h3 { (text) } }));
        for source in &self.model.sources {
            problems.extend(
                source
                    .check
                    .problem(self.now)
                    .or(source.mistake.clone())
                    .map(|text| html! { h3 { "Source " (source.name) } p { (text) } }),
            );
            // The problem of an unhealthy stack is that of its service.
            let is_stuck = |state| {
                source.mistake.is_none()
                    && Tone::of_sync(state) == Tone::Bad
                    && state != SyncState::Unhealthy
            };
            problems.extend(source.stacks.iter().filter(|(_, stack)| is_stuck(stack.state)).map(|(name, stack)| html! {
                h3 { a href=(self.link(name, Tab::Revisions, "")) { (name) } " of source " (source.name) ": " (stack.state) }
                p { (stack.detail) }
            }));
        }
        problems
            .into_iter()
            .map(|problem| (Tone::Bad, problem))
            .collect()
    }

    pub(super) fn service_problem(
        &self,
        stack: &StackView,
        name: &str,
        health: &Health,
    ) -> Option<(Tone, Markup)> {
        let replica = health.troubles.first()?;
        let problem = html! {
            h3 {
                a href=(self.link(&stack.name, Tab::Services, name)) { (stack.name) "/" (replica.name) } " " (replica.summary())
                @if health.troubles.len() > 1 { span.muted { ", and " (health.troubles.len() - 1) " more" } }
                a.button href=(self.link(&stack.name, Tab::Logs, name)) { "Logs" }
            }
            (stages(replica))
        };
        Some((Tone::of_stage(replica.state()), problem))
    }

    fn stack_table(&self, stacks: &Stacks<'_>) -> Markup {
        let (shown, pages) = self.page_of(stacks);
        html! {
            @if stacks.is_empty() {
                div.card.empty {
                    h3 { "No stack runs yet" }
                    p { "Run " code { "orc up -d" } " beside a Compose file, or follow a repository with " code { "orc git add URL" } "." }
                }
            } @else {
                div.card { table {
                    thead { tr { th { "Name" } th { "State" } th { "Replicas" } th.wide { "Services" } th.wide { "Source" } } }
                    tbody { @for (stack, services) in shown { (self.stack_row(stack, services)) } }
                } }
                (pages)
            }
        }
    }

    fn stack_row(&self, stack: &StackView, services: &[(&String, Health)]) -> Markup {
        let (sum, source) = (Health::sum(services), self.model.source_of(&stack.name));
        let running = source.and_then(|source| source.stacks.get(&stack.name)?.running.as_ref());
        html! {
            tr {
                th { a href=(self.link(&stack.name, Tab::Services, "")) { (stack.name) } }
                td { (badge(sum.tone, sum.word)) }
                td { (sum.ready) " of " (sum.wanted) }
                td.wide.chips {
                    @for (name, health) in services.iter().take(8) { a.chip.(health.tone.class()) href=(self.link(&stack.name, Tab::Services, name)) title=(health.word) { (name) } }
                    @if services.len() > 8 { span.muted { "+" (services.len() - 8) } }
                }
                td.wide.muted {
                    (source.map_or("orc up", |source| &source.name))
                    @if let Some((commit, _)) = running { " " code { (short_commit(commit)) } }
                }
            }
        }
    }

    fn node_table(&self) -> Markup {
        let mut nodes = Vec::from_iter(self.model.nodes.values());
        nodes.sort_by_key(|node| node.name());
        let mut tasks = BTreeMap::<_, usize>::new();
        let services = self
            .model
            .stacks
            .values()
            .flat_map(|stack| stack.services.values());
        services
            .flat_map(|service| service.tasks.values())
            .for_each(|view| *tasks.entry(view.task.node).or_default() += 1);
        let (shown, pages) = self.page_of(&nodes);
        html! {
            h2 {
                "Nodes" span.count { (nodes.len()) }
                @if let Some(cluster) = &self.model.cluster { small { "cluster " (cluster.id) @if cluster.is_encrypted { ", encrypted" } } }
            }
            div.card { table {
                thead { tr { th { "Name" } th { "State" } th.wide { "Role" } th.wide { "Tasks" } th { "CPU" } th.memory { "Memory" } th.wide { "Machine" } td {} } }
                tbody { @for node in shown { (self.node_row(node, tasks.get(&node.id).copied().unwrap_or(0))) } }
            } }
            (pages)
        }
    }

    fn node_row(&self, node: &Node, tasks: usize) -> Markup {
        let (name, machine, cluster) =
            (node.name(), &node.description, self.model.cluster.as_ref());
        let (cpus, bytes) = (machine.cpu_nanos as f64 / 1e9, machine.memory_bytes as f64);
        let role = cluster.map_or("single machine", |cluster| {
            cluster.group.role_of(node.id).unwrap_or("worker")
        });
        let is_active = node.member.availability == Availability::Active;
        let tone = match node.state {
            NodeState::Ready if is_active => Tone::Good,
            NodeState::Ready => Tone::Idle,
            NodeState::Suspect { .. } => Tone::Busy,
            NodeState::Down { .. } => Tone::Bad,
        };
        let (kind, label, effect) = match is_active {
            true => (
                "drain",
                "Drain",
                "Its tasks move to other nodes, and it gets no new ones. Tasks with data on it stay.",
            ),
            false => (
                "activate",
                "Activate",
                "It gets new tasks again. Running ones stay where they are.",
            ),
        };
        html! {
            tr {
                th { (name) }
                td { (badge(tone, &node_state(node))) }
                td.wide { (role) }
                td.wide { (tasks) }
                (usage_cells(self.model.usage.get(&node.id).map(|(own, _)| own), Some((cpus, bytes))))
                td.wide.muted { (cpus) " CPUs, " (size(bytes)) }
                td.actions { @if cluster.is_some() { (self.button(&Action { kind, label, name, effect, ..Action::default() })) } }
            }
        }
    }
}
