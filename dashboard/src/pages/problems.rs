//! The problems of a page, the worst first. Each is one line, which unfolds to its explanation.

use client::why::Explanation;
use cluster::TaskId;
use cluster::problems::{Kind, Problem, Subject};
use cluster::view::StackView;
use maud::{Markup, html};

use super::health::{Health, Tone};
use super::parts::{badge, loading, prose};
use super::{Tab, View};
use crate::limits::{FIRST_PROBLEMS, PROBLEMS};

/// The services of stacks, with their states.
pub(super) type Stacks<'a> = Vec<(&'a StackView, Vec<(&'a String, Health)>)>;

impl<'a> View<'a> {
    pub(super) fn stacks(&self) -> Stacks<'a> {
        let own = self
            .model
            .stacks
            .values()
            .filter(|stack| self.place.shows_stack(&stack.name));
        own.map(|stack| {
            (
                stack,
                Health::of_all(stack, self.model.problems(), self.now),
            )
        })
        .collect()
    }

    /// Returns the tasks whose last lines the page shows.
    pub(crate) fn troubled_tasks(&self) -> Vec<(&'a StackView, TaskId)> {
        let mut tasks = Vec::new();
        for (stack, services) in self.stacks() {
            let shown = services
                .iter()
                .filter(|(name, _)| self.place.shows_service(name));
            tasks.extend(
                shown.filter_map(|(_, health)| Some((stack, health.troubles.first()?.log?))),
            );
        }
        tasks.truncate(PROBLEMS);
        tasks
    }

    pub(super) fn problems(&self, stacks: &Stacks<'_>) -> Markup {
        let is_overview = self.place.stack.is_none();
        let all = Vec::from_iter(
            self.model
                .problems()
                .iter()
                .filter(|problem| self.shows(&problem.subject)),
        );
        let is_busy = stacks
            .iter()
            .any(|(_, services)| Health::sum(services).tone == Tone::Busy);
        html! {
            section #problems {
                @if !all.is_empty() {
                    @if is_overview { h2 { "Problems" span.count { (all.len()) } } }
                    div.card {
                        @for problem in all.iter().take(FIRST_PROBLEMS) { (self.problem(problem, stacks)) }
                        @if all.len() > FIRST_PROBLEMS {
                            details.more {
                                summary { (all.len() - FIRST_PROBLEMS) " more" }
                                @for problem in all.iter().take(PROBLEMS).skip(FIRST_PROBLEMS) { (self.problem(problem, stacks)) }
                                @if all.len() > PROBLEMS { p.problem { "Open a stack or service to see the remaining problems." } }
                            }
                        }
                    }
                } @else if is_overview && self.model.problems.is_none() {
                    (loading())
                } @else if is_overview {
                    p.calm { (badge(Tone::Good, "No problems")) (if is_busy { "A change is in progress." } else { "Everything is running as configured." }) }
                }
            }
        }
    }

    fn shows(&self, subject: &Subject) -> bool {
        let services = subject.services();
        self.place.stack.as_ref().is_none_or(|stack| {
            subject.belongs_to(stack)
                && (services.is_empty()
                    || services
                        .iter()
                        .any(|key| self.place.shows_service(&key.service)))
        })
    }

    fn problem(&self, problem: &Problem, stacks: &Stacks<'_>) -> Markup {
        let tone = if problem.is_error() {
            Tone::Bad
        } else {
            Tone::Busy
        };
        self.explained_problem(problem, tone, stacks).unwrap_or_else(|| html! {
            p.problem.(tone.class()) data-kind=(problem.kind) {
                a href=(self.page_about(&problem.subject)) { (prose(&problem.description())) }
                br;
                (self.age_and_hint(problem))
            }
        })
    }

    fn age_and_hint(&self, problem: &Problem) -> Markup {
        let age = client::task_text::span(self.now, problem.since);
        html! { span.muted { "for " (age) @if !problem.hint.is_empty() { " · " (prose(&problem.hint)) } } }
    }

    fn page_about(&self, subject: &Subject) -> String {
        let root = &self.ui.root;
        match subject {
            Subject::Service { key } if !key.stack.is_system() => {
                self.link(&key.stack, Tab::Overview, &key.service)
            }
            Subject::Service { .. } | Subject::Route { .. } | Subject::Certificate { .. } => {
                format!("{root}/routes")
            }
            Subject::Stack { name } => self.link(name, Tab::Revisions, ""),
            Subject::Source { stacks, .. } => stacks.first().map_or(format!("{root}/"), |stack| {
                self.link(stack, Tab::Revisions, "")
            }),
            Subject::Job { key } => {
                let view = self.model.jobs.as_ref().and_then(|jobs| jobs.job(key));
                let query =
                    view.and_then(|view| Some(super::jobs::run_query(view, view.job.failure()?)));
                format!("{root}/jobs{}", query.unwrap_or_default())
            }
            _ => format!("{root}/nodes"),
        }
    }

    /// Shows the problem of a service by the stages of its worst replica.
    fn explained_problem(
        &self,
        problem: &Problem,
        tone: Tone,
        stacks: &Stacks<'_>,
    ) -> Option<Markup> {
        let Subject::Service { key } = &problem.subject else {
            return None;
        };
        let (stack, services) = stacks.iter().find(|(stack, _)| stack.name == key.stack)?;
        let (name, health) = services.iter().find(|(name, _)| **name == key.service)?;
        let replica = health.troubles.first()?;
        // The failed dependency should stand out among the services that wait for it.
        let is_waiting = replica
            .blocker()
            .is_some_and(|stage| stage.stage == "dependencies");
        let tone = if is_waiting { Tone::Busy } else { tone };
        let link = self.page_about(&problem.subject);
        let summary = match problem.kind {
            Kind::CrashLoop => "keeps crashing",
            _ => replica.summary(),
        };
        let title = format!("{}/{}", stack.name, replica.name);
        let lines = replica
            .log
            .and_then(|task| self.details.last_lines.get(&task));
        let details = html! {
            details.problem.(tone.class()) data-name=(title) data-kind=(problem.kind) open[self.place.stack.is_some() && tone == Tone::Bad] {
                summary {
                    span {
                        a href=(link) { strong { (title) } } " " (summary)
                        @if health.troubles.len() > 1 { ", and " (health.troubles.len() - 1) " more" }
                        span.brief { @if let Some(stage) = replica.blocker() { " · " (prose(&stage.text)) } }
                    }
                    @if let Some(last) = lines.and_then(|lines| lines.last()) { samp.brief { (last) } }
                }
                (stages(replica))
                @if let Some(lines) = lines {
                    pre { (lines.join("\n")) }
                    a href=(self.link(&stack.name, Tab::Logs, name)) { "Show the full log" }
                }
            }
        };
        Some(details)
    }
}

/// Returns the stages of `orc why`.
fn stages(replica: &Explanation) -> Markup {
    html! {
        dl.stages {
            @for stage in &replica.stages { dt.(Tone::of_stage(stage).class()) { (stage.stage) } dd { (prose(&stage.text)) } }
        }
    }
}
