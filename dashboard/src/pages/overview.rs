//! The first page: problems, stacks and nodes.

use cluster::short_commit;
use cluster::view::StackView;
use maud::{Markup, html};

use super::health::Health;
use super::parts::{badge, nothing};
use super::problems::Stacks;
use super::{Tab, View};

impl View<'_> {
    pub(super) fn overview(&self) -> Markup {
        let mut stacks = self.stacks();
        let problems = self.problems(&stacks);
        // Previews have a table of their own.
        stacks.retain(|(stack, _)| {
            self.model
                .source_of(&stack.name)
                .is_none_or(|it| it.preview.is_none())
        });
        html! {
            (problems)
            section #stacks { h2 { "Stacks" span.count { (stacks.len()) } } (self.stack_table(&stacks)) }
            section #previews { (self.previews(None)) }
            section #nodes { (self.node_table()) }
        }
    }

    fn stack_table(&self, stacks: &Stacks<'_>) -> Markup {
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

    fn stack_row(&self, stack: &StackView, services: &[(&String, Health)]) -> Markup {
        let (sum, source) = (Health::sum(services), self.model.source_of(&stack.name));
        let running = source.and_then(|source| source.stacks.get(&stack.name)?.running.as_ref());
        html! {
            tr {
                th { a href=(self.link(&stack.name, Tab::Overview, "")) { (stack.name) } }
                td { (badge(sum.tone, sum.word)) }
                td { (sum.ready) " of " (sum.wanted) }
                td.wide.chips {
                    @for (name, health) in services.iter().take(8) { a.chip.(health.tone.class()) href=(self.link(&stack.name, Tab::Overview, name)) title=(health.word) { (name) } }
                    @if services.len() > 8 { span.muted { "+" (services.len() - 8) } }
                }
                td.wide.muted {
                    (source.map_or("orc up", |source| &source.name))
                    @if let Some((commit, _)) = running { " " code { (short_commit(commit)) } }
                }
            }
        }
    }
}
