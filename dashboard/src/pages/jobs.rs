//! The jobs and backups of a stack, the failed ones first.

use cluster::view::StackView;
use maud::{Markup, html};

use super::View;
use crate::limits::JOBS;

impl View<'_> {
    pub(super) fn jobs(&self, stack: &StackView) -> Markup {
        let mut own = Vec::from_iter(
            self.model
                .jobs
                .of(&stack.name)
                .filter(|view| view.is_listed()),
        );
        own.sort_by_key(|view| view.job.failure().is_none());
        let has_failure = own.first().is_some_and(|view| view.job.failure().is_some());
        html! {
            @if !own.is_empty() {
                article.card.service.problem[has_failure].bad[has_failure] {
                    header { h3 { "Jobs" } }
                    table {
                        thead { tr { th { "Job" } th.wide { "Schedule" } th.wide { "Next" } th { "Last" } } }
                        tbody {
                            @for view in own.iter().take(JOBS) {
                                tr {
                                    th {
                                        (view.key.short())
                                        @if let Some(run) = view.job.failure() { small { (run.detail) } }
                                    }
                                    td.wide { (view.schedule_text()) }
                                    td.wide { (view.next_text(self.now)) }
                                    td { (view.last_text(self.now)) }
                                }
                            }
                        }
                    }
                    @if own.len() > JOBS { p.muted { code { "orc job ls" } " lists all " (own.len()) "." } }
                }
            }
        }
    }
}
