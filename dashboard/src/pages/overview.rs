//! The first page: problems, stacks and nodes.

use std::cmp::Reverse;

use cluster::short_commit;
use cluster::view::StackView;
use maud::{Html, html};

use super::parts::{badge, maintenance_badge, nothing};
use super::problems::Stacks;
use super::{Tab, View};
use client::status::summary::{Health, Tone};

impl View<'_> {
    pub(super) fn overview(&self) -> Html {
        let mut stacks = self.stacks();
        let problems = self.problems(&stacks);
        let is_searching = !self.place.query.get("filter").trim().is_empty();
        let found = is_searching.then(|| self.found_services(&stacks));
        // Previews have a table of their own.
        stacks.retain(|(stack, _)| {
            self.model
                .source_of(&stack.name)
                .is_none_or(|it| it.preview.is_none())
        });
        html! {
            (problems)
            section #stacks {
                header.heading {
                    h2 { @if is_searching { "Matching services" } @else { "Stacks" span.count { (stacks.len()) } } }
                    (self.filter_form("Find a service in any stack"))
                }
                (found.unwrap_or_else(|| self.stack_table(&stacks)))
            }
            section #previews { (self.previews(None)) }
            section #nodes { (self.node_table()) }
        }
    }

    /// Lists the services of all stacks that pass the filter.
    fn found_services(&self, stacks: &Stacks<'_>) -> Html {
        let mut found = Vec::new();
        for (stack, services) in stacks {
            for (name, health) in services {
                let full_name = format!("{}/{name}", stack.name);
                if self.passes_filter(&full_name, &stack.services[*name], health) {
                    found.push((&stack.name, *name, health));
                }
            }
        }
        found.sort_by_key(|(.., health)| Reverse(health.tone == Tone::Bad));
        let (shown, pages) = self.page_of(&found);
        html! {
            @if found.is_empty() {
                (nothing("No service matches", "Search for a part of a service's name, stack, image or state."))
            } @else {
                div.card { table {
                    thead { tr { th { "Service" } th { "Stack" } th { "State" } th.wide { "Ready" } th { span.hidden { "Actions" } } } }
                    tbody { @for (stack, name, health) in shown { tr {
                        th { a href=(self.link(stack, Tab::Overview, name)) { (name) } }
                        td { (stack) }
                        td { (badge(health.tone, health.word)) }
                        td.wide { (health.ready) " of " (health.wanted) }
                        td.actions { a href=(self.link(stack, Tab::Logs, name)) aria-label={ "Logs of " (stack) "/" (name) } { "Logs" } }
                    } } }
                } }
                (pages)
            }
        }
    }

    fn stack_table(&self, stacks: &Stacks<'_>) -> Html {
        let (shown, pages) = self.page_of(stacks);
        html! {
            @if stacks.is_empty() {
                (nothing("No stacks yet", "Run `orc up -d` in a directory with a Compose file, or deploy from a Git repository with `orc git add URL`."))
            } @else {
                div.card { table {
                    thead { tr { th { "Name" } th { "State" } th { "Replicas" } th.wide { "Services" } th.wide { "Source" } } }
                    tbody { @for (stack, services) in shown { (self.stack_row(stack, services)) } }
                } }
                (pages)
            }
        }
    }

    fn stack_row(&self, stack: &StackView, services: &[(&String, Health)]) -> Html {
        let (sum, source) = (Health::sum(services), self.model.source_of(&stack.name));
        let running = source.and_then(|source| source.stacks.get(&stack.name)?.running.as_ref());
        let mut services = Vec::from_iter(services);
        services.sort_by_key(|(_, health)| {
            (
                Reverse(health.tone >= Tone::Busy),
                Reverse(health.tone == Tone::Bad),
            )
        });
        html! {
            tr {
                th { a href=(self.link(&stack.name, Tab::Overview, "")) { (stack.name) } }
                td { (badge(sum.tone, sum.word)) @if stack.maintenance.is_some() { " " (maintenance_badge()) } }
                td { (sum.ready) " of " (sum.wanted) }
                td.wide.chips {
                    @for (name, health) in services.iter().take(8) { a.chip.(health.tone.name()) href=(self.link(&stack.name, Tab::Overview, name)) title=(health.word) { (name) } }
                    @if services.len() > 8 { span.muted { "+" (services.len() - 8) } }
                }
                td.wide.muted.short {
                    (source.map_or("orc up", |source| &source.name))
                    @if let Some((commit, _)) = running { " " code { (short_commit(commit)) } }
                }
            }
        }
    }
}
