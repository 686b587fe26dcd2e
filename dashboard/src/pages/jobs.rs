//! The jobs and backups with their runs.

use client::status::task_text::span;
use cluster::jobs::{JobView, Run, Verdict};
use maud::{Html, html};

use super::parts::{badge, loading, nothing, prose};
use super::{Tab, View, encode};
use crate::details::RunOutput;
use client::status::summary::Tone;

fn tone(run: &Run) -> Tone {
    match run.verdict() {
        None => Tone::Busy,
        Some(Verdict::Succeeded) => Tone::Good,
        Some(Verdict::Skipped) => Tone::Idle,
        Some(_) => Tone::Bad,
    }
}

impl View<'_> {
    /// Returns the page with the output of a run. That of a running container is in its log.
    pub(super) fn output_link(&self, view: &JobView, run: &Run) -> String {
        let container = view.key.container(run.number);
        let stack = self.model.stacks.get(&container.stack);
        if run.end.is_none()
            && stack.is_some_and(|stack| stack.services.contains_key(&container.service))
        {
            return self.link(&container.stack, Tab::Logs, &container.service);
        }
        let page = match &self.place.stack {
            Some(stack) => self.link(stack, Tab::Jobs, ""),
            None => format!("{}/jobs", self.ui.root),
        };
        format!(
            "{page}?job={}&run={}",
            encode(&view.key.to_string()),
            run.number
        )
    }

    fn output(&self, output: &RunOutput) -> Html {
        let query = &self.place.query;
        let download = format!(
            "?job={}&run={}&download",
            encode(query.get("job")),
            encode(query.get("run"))
        );
        html! {
            header.heading {
                h2 { "Output of run " (query.get("run")) }
                @if output.earlier_lines > 0 { span.muted #cut { (output.earlier_lines) " earlier lines are not shown." } }
                div.actions { a.button href=(download) download { "Download" } }
            }
            pre.card #output { (if output.text.is_empty() { "This run has produced no output." } else { &output.text }) }
        }
    }

    pub(super) fn jobs(&self) -> Html {
        let Some(all) = &self.model.jobs else {
            return loading();
        };
        let mut own = match &self.place.stack {
            Some(stack) => Vec::from_iter(all.of(stack)),
            None => Vec::from_iter(&all.jobs),
        };
        let only = self.place.query.get("job");
        own.retain(|view| {
            (view.is_listed() || view.is_backup()) && ["", &view.key.to_string()].contains(&only)
        });
        let (shown, pages) = self.page_of(&own);
        html! {
            section #jobs {
                @if own.is_empty() { (nothing("No jobs", "Add `x-jobs` to a service to run a command on a schedule, `x-backup` to back up its data, or `x-update` to look for newer images.")) }
                @for view in shown { (self.job(view, !only.is_empty())) }
                (pages)
                @if let Some(output) = &self.details.output { (self.output(output)) }
            }
        }
    }

    pub(super) fn job(&self, view: &JobView, is_open: bool) -> Html {
        let runs = || view.job.history.iter().chain(&view.job.running);
        html! {
            article.card data-job=(view.key) data-name=(view.key) {
                header {
                    h2 { @if self.place.stack.is_some() { (view.key.short()) } @else { (view.key) } }
                    (badge(runs().next_back().map_or(Tone::Idle, tone), &view.last_text(self.now)))
                    span.muted {
                        code { (view.schedule_text()) }
                        @if view.next.is_some() { " next " (view.next_text(self.now)) }
                        @if let Some(target) = &view.target { " · to " (target) }
                    }
                    div.actions { (self.backups_link(view)) (self.job_button(view)) }
                }
                @if let Some(run) = view.job.history.last().filter(|run| run.update.is_some()) {
                    p.muted.result { (prose(&run.detail)) }
                }
                @if runs().next().is_some() {
                    details.more open[is_open] {
                        summary { "Runs " @for run in runs() { i.tick.(tone(run).name()) {} } }
                        table {
                            thead { tr { th { "Run" } th { "Result" } th { "Began" } th.wide { "Took" } th.wide { "Cause" } td {} } }
                            tbody { @for run in runs().rev() { tr {
                                td { (run.number) }
                                td { span.dot.(tone(run).name()) { (run.verdict().map_or("running".to_owned(), |verdict| verdict.to_string())) } small { (prose(&run.detail)) } }
                                td.short { (span(self.now, run.began_at)) " ago" }
                                td.wide { (span(run.end.map_or(self.now, |(_, at)| at), run.began_at)) }
                                td.wide { (run.cause) }
                                td.actions { @if run.place.is_some() { a href=(self.output_link(view, run)) { "Output" } } }
                            } } }
                        }
                    }
                }
            }
        }
    }
}
