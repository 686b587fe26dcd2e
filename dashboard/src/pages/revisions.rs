//! The revisions of a stack, each with its difference to the one before and to the running one.

use std::collections::BTreeMap;

use client::history::{self, ServiceChange};
use client::status::task_text::span;
use cluster::{History, Revision, Rollout, StackName};
use maud::{Html, html};

use super::offers::Action;
use super::parts::{badge, prose};
use super::{Tab, View};
use client::status::summary::Tone;

impl View<'_> {
    pub(super) fn revisions(&self, stack: &StackName) -> Html {
        let Some(history) = &self.details.history else {
            return html! { div.card.empty { h2 { "The stack has no revisions" } } };
        };
        html! {
            section #revisions {
                @for (index, revision) in history.revisions.iter().enumerate().rev() { (self.revision(stack, history, revision, history.revisions[..index].last())) }
            }
        }
    }

    fn revision(
        &self,
        stack: &StackName,
        history: &History,
        revision: &Revision,
        before: Option<&Revision>,
    ) -> Html {
        let (name, (result, reason)) = (
            format!("r{}", revision.number),
            history::result_parts(&revision.rollout),
        );
        let tone = match revision.rollout {
            Rollout::Running(_) => Tone::Busy,
            Rollout::Succeeded => Tone::Good,
            Rollout::Replaced => Tone::Idle,
            Rollout::Failed(_) | Rollout::RolledBack(_) => Tone::Bad,
        };
        let old = before
            .map(|before| history::services_of(history, before))
            .or((revision.number == 1).then(Default::default));
        let changes = old
            .map(|old| history::compare(&old, &history::services_of(history, revision)))
            .unwrap_or_default();
        let is_current = history.removed_at.is_none()
            && (history.newest()).is_some_and(|newest| newest.number == revision.number);
        let running = history::running_services(Some(history));
        let from_running = history::compare(&running, &history::services_of(history, revision));
        html! {
            article.card.revision data-revision=(name) {
                header {
                    h2 { (name) } (badge(tone, result))
                    @for remark in history::remarks(history, revision) { span.tag { (prose(&remark)) } }
                    strong { (prose(if revision.note.message.is_empty() { &revision.change } else { &revision.note.message })) }
                    span.muted { (span(self.now, revision.at)) " ago · " (revision.note.author) " · " (history::origin_text(history, revision)) }
                    div.actions {
                        @if is_current { span.tag { "current" } } @else {
                            (self.button(&Action { kind: "rollback", label: "Restore", stack: &stack.0, name: &name, ..Action::default() }))
                        }
                        a.button href={ (self.link(stack, Tab::Logs, "")) "?containers=" (name) } aria-label={ "Logs of " (name) } { "Logs" }
                    }
                }
                p.note { (prose(reason)) }
                (differences(&changes))
                @if !is_current && history.removed_at.is_none() {
                    details.more.compare {
                        summary { "Compare with the running revision" }
                        @if from_running.is_empty() { p.note { "Its services are the same." } }
                        (differences(&from_running))
                    }
                }
            }
        }
    }
}

fn differences(changes: &BTreeMap<String, ServiceChange>) -> Html {
    html! {
        @if !changes.is_empty() {
            table.diff { tbody { @for (service, change) in changes { tr {
                th { (service) }
                td { @match change {
                    ServiceChange::Added => ins { "added" },
                    ServiceChange::Removed => del { "removed" },
                    ServiceChange::Changed(all) => dl { @for difference in all { dt { (difference.attribute) } dd { (difference.text) } } },
                } }
            } } } }
        }
    }
}
