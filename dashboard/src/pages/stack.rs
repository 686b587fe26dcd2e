//! The pages of a stack: its heading, its services with their replicas, and the frame for its logs.

use client::task_text::{self, span};
use cluster::view::{ServiceView, StackView, TaskView};
use cluster::{ServiceKey, SourceView, short_commit};
use maud::{Markup, html};

use super::health::{Health, Tone};
use super::parts::{Action, badge, usage_cells};
use super::{Tab, View};
use crate::limits::{FIRST_REPLICAS, LOG_TASKS, PROBLEMS};

impl View<'_> {
    pub(super) fn stack(&self, stack: &StackView) -> Markup {
        let services = Health::of_all(stack, self.now);
        let sum = Health::sum(&services);
        let is_crowded = self.place.service.is_empty()
            && stack
                .services
                .values()
                .map(|service| service.tasks.len())
                .sum::<usize>()
                > LOG_TASKS;
        html! {
            header.title {
                h1 { (stack.name) } (badge(sum.tone, sum.word)) span.muted { (sum.ready) " of " (sum.wanted) " replicas ready" }
            }
            div { @if let Some(source) = self.model.source_of(&stack.name) { (self.commit(stack, source)) } }
            nav.tabs aria-label="Pages of the stack" {
                @for tab in Tab::ALL {
                    a href=(self.link(&stack.name, tab, "")) aria-current=[(tab == self.place.tab).then_some("page")] { (format!("{tab:?}")) }
                }
            }
            @match self.place.tab {
                Tab::Services => (self.services(stack, &services)),
                Tab::Logs => @if is_crowded { p.muted { "The page follows " (LOG_TASKS) " containers. Choose a service to see others." } },
                Tab::Revisions => (self.revisions(stack)),
            }
        }
    }

    fn commit(&self, stack: &StackView, source: &SourceView) -> Markup {
        let Some((followed, commit)) = source.stacks.get(&stack.name).zip(source.commit.as_ref())
        else {
            return html! {};
        };
        let effect = "The source is checked now. A commit that was rejected or rolled back gets another attempt.";
        html! {
            div.card.commit {
                (badge(Tone::of_sync(followed.state), &followed.state.to_string()))
                div {
                    p { code { (short_commit(&commit.id)) } " " strong { (commit.subject) } }
                    p.muted {
                        (commit.author) " · source " (source.name)
                        @if let Some((running, since)) = &followed.running { " · runs " (short_commit(running)) " for " (span(self.now, *since)) }
                        @if !followed.detail.is_empty() { " · " (followed.detail) }
                    }
                }
                (self.button(&Action { kind: "sync", label: "Sync", stack: &stack.name.0, name: &source.name, effect, replicas: None }))
            }
        }
    }

    fn services(&self, stack: &StackView, services: &[(&String, Health)]) -> Markup {
        let only = &self.place.service;
        let chosen = Vec::from_iter(
            services
                .iter()
                .filter(|(name, _)| only.is_empty() || *name == only),
        );
        let problems = chosen
            .iter()
            .filter_map(|(name, health)| self.service_problem(stack, name, health));
        let (shown, pages) = self.page_of(&chosen);
        html! {
            section #graph { (self.graph(stack, services)) }
            section { @for (tone, problem) in problems.take(PROBLEMS) { article.card.problem.(tone.class()) { (problem) } } }
            section #routes { (self.routes(stack)) }
            section #jobs { (self.jobs(stack)) }
            section #services {
                @if !only.is_empty() { p.muted { "Only " code { (only) } " is shown. " a href=(self.link(&stack.name, Tab::Services, "")) { "Show all services" } } }
                @for (name, health) in shown { (self.service(stack, name, &stack.services[*name], health)) }
                (pages)
            }
        }
    }

    fn service(
        &self,
        stack: &StackView,
        name: &str,
        service: &ServiceView,
        health: &Health,
    ) -> Markup {
        let mut tasks = Vec::from_iter(service.tasks.values());
        tasks.sort_by_key(|view| {
            (
                Tone::of_task(view) != Tone::Bad && service.tasks.len() > FIRST_REPLICAS,
                view.task.slot,
                view.task.created_at,
            )
        });
        let (shown, rest) = match tasks
            .get(..FIRST_REPLICAS)
            .filter(|first| self.place.service.is_empty() && first.len() < tasks.len())
        {
            Some(first) => (
                first,
                html! { nav.pages { a href=(self.link(&stack.name, Tab::Services, name)) { "Show all " (tasks.len()) " replicas" } } },
            ),
            None => self.page_of(&tasks),
        };
        let action = |kind, label, effect, replicas| {
            self.button(&Action {
                kind,
                label,
                stack: &stack.name.0,
                name,
                effect,
                replicas,
            })
        };
        let scaling = self
            .model
            .load
            .scaling
            .get(&ServiceKey::new(&stack.name, name));
        let scale = &effect_of_scaling(name, service, scaling.is_some());
        html! {
            article.card.service data-service=(name) {
                header {
                    h3 { (name) } (badge(health.tone, health.word)) span { (health.ready) " of " (health.wanted) }
                    span.muted.wide.facts {
                        (service.spec.compose.image.as_deref().unwrap_or_default())
                        @for port in service.ports.iter().take(3) { " · " (task_text::port(port)) }
                    }
                    div.actions {
                        a.button href=(self.link(&stack.name, Tab::Logs, name)) aria-label={ "Logs of " (name) } { "Logs" }
                        (action("restart", "Restart", "All its containers stop and start again, at the same time.", None))
                        @if !service.spec.is_global() { (action("scale", "Scale", scale, Some(service.replicas))) }
                    }
                }
                p.note { @if let Some(text) = scaling { (text) } }
                @if !shown.is_empty() {
                    table {
                        thead { tr { th { "Replica" } th.state { "State" } th.wide { "Node" } th.wide { "Restarts" } th.usage { "CPU" } th.usage.memory { "Memory" } } }
                        tbody { @for view in shown { (self.replica(name, view)) } }
                    }
                }
                (rest)
            }
        }
    }

    fn replica(&self, service: &str, view: &TaskView) -> Markup {
        let (task, text) = (&view.task, task_text::describe(view, self.now));
        let series = self
            .model
            .usage
            .get(&task.node)
            .and_then(|(_, tasks)| tasks.get(&task.id));
        let detail = Some(&text.detail)
            .filter(|detail| !detail.is_empty())
            .or(self.model.load.shares.get(&task.id));
        html! {
            tr {
                th { (client::pick::replica_name(service, task.slot)) }
                td { span.dot.(Tone::of_task(view).class()) { (text.status) } @if let Some(detail) = detail { small { (detail) } } }
                td.wide { (self.model.nodes.get(&task.node).map_or("", cluster::Node::name)) }
                td.wide { (task.container().map_or(0, |container| container.restarts)) }
                (usage_cells(series, None))
            }
        }
    }

    /// The script fills this in. It is outside of the content, so that an update does not disturb the user's typing.
    pub(super) fn log_pane(&self) -> Markup {
        let stack = self
            .place
            .stack
            .as_ref()
            .and_then(|name| self.model.stacks.get(name));
        html! {
            form.filters role="search" {
                select name="service" aria-label="Service" {
                    option value="" { "All services" }
                    @for name in stack.iter().flat_map(|stack| stack.services.keys()) { option selected[*name == self.place.service] { (name) } }
                }
                input type="search" name="search" value=(self.place.search) placeholder="Search the logs (press /)" aria-label="Search the logs" maxlength="200";
                button { "Search" }
                label { input #follow type="checkbox" checked; "Follow" }
            }
            div.card #log role="log" aria-live="off" aria-label="Logs" tabindex="0" data-empty=(if self.place.search.is_empty() { "No lines yet." } else { "No line contains this text yet." }) {}
        }
    }
}

/// Returns what the dashboard says before it scales a service.
fn effect_of_scaling(name: &str, service: &ServiceView, scales_itself: bool) -> String {
    let duration = match scales_itself {
        true => "The service scales itself, so its load will change this number again.",
        false => "The number lasts until the next `orc up`.",
    };
    let warning = service.spec.warning_of_writers(name);
    match warning.filter(|_| service.replicas <= 1) {
        Some(_) if service.spec.database_mount().is_some() => {
            format!("It keeps a database, so it can have only one replica. {duration}")
        }
        Some(warning) => format!("With more than one, {warning}. {duration}"),
        None => duration.to_owned(),
    }
}
