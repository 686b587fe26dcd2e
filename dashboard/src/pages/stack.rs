//! The frame of a stack's pages, and its overview.

use client::status::task_text::span;
use cluster::jobs::RESTORE;
use cluster::view::StackView;
use cluster::{ServiceKey, SourceView, StackName, short_commit};
use maud::{Html, html};

use super::offers::Action;
use super::parts::{badge, maintenance_badge, nothing, prose};
use super::plot::Plotted;
use super::{Tab, View};
use crate::limits::LOG_TASKS;
use client::status::summary::{Health, Tone};

impl View<'_> {
    pub(super) fn stack(&self, stack: &StackView) -> Html {
        let stacks = vec![(
            stack,
            Health::of_all(stack, self.model.problems(), self.now),
        )];
        let sum = Health::sum(&stacks[0].1);
        let is_crowded = self.place.service().is_empty()
            && stack
                .services
                .values()
                .map(|service| service.tasks.len())
                .sum::<usize>()
                > LOG_TASKS;
        let mut tasks = stack
            .services
            .values()
            .flat_map(|service| service.tasks.values())
            .peekable();
        let is_confined = tasks.peek().is_some() && tasks.all(|view| view.task.spec.is_confined());
        html! {
            header.title {
                h1 { (stack.name) } (badge(sum.tone, sum.word)) span.muted { (sum.ready) " of " (sum.wanted) " replicas ready" }
                @if is_confined { span.tag title="Its containers have no access to their host." { "confined" } }
                @if self.place.tab == Tab::Overview { div.actions { (self.stack_buttons(stack)) } }
            }
            div { @if let Some(source) = self.model.source_of(&stack.name) { (self.commit(stack, source)) } (self.maintenance(stack)) }
            (self.tabs())
            @match self.place.tab {
                Tab::Overview => { (self.problems(&stacks)) (self.running_restores(&stack.name)) (self.stack_overview(stack, &stacks[0].1)) }
                Tab::Jobs => (self.jobs()),
                Tab::Volumes => (self.volumes()),
                Tab::Logs => @if is_crowded { p.muted { "Showing logs from " (LOG_TASKS) " containers. Select a service to see the others." } },
                Tab::Revisions => (self.revisions(&stack.name)),
                Tab::Container => (self.container(stack)),
                Tab::Backups => (self.backups(stack)),
                Tab::Audit => (self.audit_log()),
                Tab::Routes | Tab::Nodes | Tab::Shell => {}
            }
        }
    }

    /// Returns the pages of a stack that is down, but still has a history or deleted volumes.
    pub(super) fn removed_stack(&self, name: &StackName) -> Html {
        html! {
            header.title { h1 { (name) } (badge(Tone::Idle, "down")) }
            div {}
            (self.tabs())
            @match self.place.tab {
                Tab::Volumes => (self.volumes()),
                Tab::Revisions => (self.revisions(name)),
                Tab::Audit => (self.audit_log()),
                Tab::Logs => {}
                _ => (nothing("The stack is down", "Start it with `orc up -d`, or restore one of its revisions.")),
            }
        }
    }

    fn running_restores(&self, stack: &StackName) -> Html {
        let jobs = self
            .model
            .jobs
            .iter()
            .flat_map(|overview| overview.of(stack));
        let restores = jobs.filter(|view| view.key.name == RESTORE && view.job.running.is_some());
        html! { section #restores { @for view in restores { (self.job(view, false)) } } }
    }

    fn maintenance(&self, stack: &StackView) -> Html {
        html! {
            @if let Some(mode) = &stack.maintenance {
                div #maintenance .card.commit {
                    (maintenance_badge())
                    div {
                        p { strong { "Visitors get status 503" } @if !mode.message.is_empty() { " with the message " q { (mode.message) } } }
                        p.muted {
                            "Started " (span(self.now, mode.since)) " ago"
                            @if !mode.allow.is_empty() { " · open to " (mode.allowed().join(", ")) }
                        }
                    }
                    (self.maintenance_button(stack))
                }
            }
        }
    }

    fn commit(&self, stack: &StackView, source: &SourceView) -> Html {
        let Some((followed, commit)) = source.stacks.get(&stack.name).zip(source.commit.as_ref())
        else {
            return html! {};
        };
        html! {
            div.card.commit {
                (badge(Tone::of_sync(followed.state), &followed.state.to_string()))
                div {
                    p { code { (short_commit(&commit.id)) } " " strong { (commit.subject) } }
                    p.muted {
                        (commit.author) " · source " (source.preview.as_ref().map_or(&source.name, |it| &it.source))
                        @if let Some((running, since)) = &followed.running { " · running " (short_commit(running)) " for " (span(self.now, *since)) }
                        @if followed.is_watched { " · watching for crashes" }
                        @if !followed.detail.is_empty() { " · " (prose(&followed.detail)) }
                    }
                    (super::previews::failed_build(&stack.name, followed))
                    @if let Some(preview) = &source.preview { (self.preview_origin(source, preview)) }
                }
                (self.button(&Action { kind: "sync", label: "Sync", stack: &stack.name.0, name: &source.name, ..Action::default() }))
            }
        }
    }

    fn stack_overview(&self, stack: &StackView, services: &[(&String, Health)]) -> Html {
        let names = services.iter().map(|(name, _)| name);
        let series = names
            .filter(|name| self.place.shows_service(name))
            .flat_map(|name| self.series_of(&ServiceKey::new(&stack.name, name)));
        let usage = Plotted {
            series: series.collect(),
            whole: None,
        };
        html! {
            section #graph { (self.graph(stack, services)) }
            section #services { (self.service_table(stack, services)) }
            section #usage { div.card { (self.charts(&usage)) (self.recording_note()) } }
            section #routes { (self.routes()) }
            section #previews { (self.previews(Some(&stack.name))) }
        }
    }
}
