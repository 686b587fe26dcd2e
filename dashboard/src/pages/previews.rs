//! The previews of a stack, and the origin of a stack that is a preview.

use cluster::{FollowedView, PreviewView, SourceView, StackName, age, short_commit};
use maud::{Html, html};

use super::parts::{badge, prose};
use super::{Tab, View};
use client::status::summary::Tone;

impl View<'_> {
    /// Lists the previews of one stack, or of all. This is empty if there are none.
    pub(super) fn previews(&self, stack: Option<&StackName>) -> Html {
        let is_shown = |name: &StackName| stack.is_none_or(|stack| stack == name);
        let sources = self.model.sources.iter();
        let all = (sources.clone()).filter_map(|source| Some((source, source.preview.as_ref()?)));
        let previews = Vec::from_iter(all.filter(|(_, preview)| is_shown(&preview.stack)));
        html! {
            @if !previews.is_empty() {
                h2 { "Previews" span.count { (previews.len()) } }
                div.card { table {
                    thead { tr { th { "Branch" } @if stack.is_none() { th.wide { "Stack" } } th { "State" } th.wide { "Commit" } th.wide { "Expires" } } }
                    tbody { @for (source, preview) in previews { (self.preview_row(source, preview, stack.is_none())) } }
                } }
            }
        }
    }

    fn preview_row(&self, source: &SourceView, preview: &PreviewView, names_stack: bool) -> Html {
        let followed = source.stacks.iter().next();
        let deployed = followed.filter(|(_, followed)| followed.running.is_some());
        let detail = followed.filter(|(_, it)| Tone::of_sync(it.state) == Tone::Bad);
        let problem = Some(&source.check.error).filter(|error| !error.is_empty());
        html! {
            tr {
                th.long {
                    @if let Some((name, _)) = deployed { a href=(self.link(name, Tab::Overview, "")) { (preview.branch) } } @else { (preview.branch) }
                    @for url in &preview.urls { p.fault { a href=(url) rel="noreferrer" target="_blank" { (url) } } }
                    @if let Some(text) = problem.or(detail.map(|(_, it)| &it.detail)) { p.fault.bad { (prose(text)) } }
                    @if let Some((name, followed)) = followed { (failed_build(name, followed)) }
                }
                @if names_stack { td.wide { (preview.stack) } }
                td { @match (problem, followed) {
                    (Some(_), _) => (badge(Tone::Bad, "rejected")),
                    (None, Some((_, it))) => (badge(Tone::of_sync(it.state), &it.state.to_string())),
                    (None, None) => span.muted { "fetching" },
                } }
                td.wide { @for (commit, _) in deployed.iter().flat_map(|(_, it)| &it.running) { code { (short_commit(commit)) } } }
                td.wide.short.muted { (self.expiry(preview)) }
            }
        }
    }

    /// Describes a preview on its own page.
    pub(super) fn preview_origin(&self, source: &SourceView, preview: &PreviewView) -> Html {
        let warnings = source.stacks.values().flat_map(|stack| &stack.warnings);
        html! {
            p.muted {
                "Preview of " a href=(self.link(&preview.stack, Tab::Overview, "")) { (preview.stack) }
                " for branch " code { (preview.branch) }
                @if preview.expires_at.is_some() { " · expires " (self.expiry(preview)) }
            }
            @for text in warnings { p.muted { (prose(text)) } }
        }
    }

    fn expiry(&self, preview: &PreviewView) -> String {
        let left = preview.expires_at.map(|at| at.ms_since(self.now) / 1000);
        left.map(|left| format!("in {}", age(left)))
            .unwrap_or_default()
    }
}

/// Shows the end of the output of a stack's failed build, if it has one.
pub(super) fn failed_build(stack: &StackName, followed: &FollowedView) -> Html {
    html! {
        @if let Some(build) = &followed.failed_build {
            details.build open {
                summary { "Build output of " code { (build.service) } }
                pre { (build.last_lines) }
                p.muted { code { "orc -p " (stack) " logs --build" } " prints all of it." }
            }
        }
    }
}
