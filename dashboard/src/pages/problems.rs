//! The problems of a page, the worst first. Each is one line, which unfolds to its explanation.

use client::why::Explanation;
use cluster::TaskId;
use cluster::problems::{Kind, Problem, Subject};
use cluster::view::StackView;
use maud::{Html, html};

use super::parts::{badge, loading, prose};
use super::{Tab, View};
use crate::limits::{FIRST_PROBLEMS, FIRST_STACK_PROBLEMS, PROBLEMS};
use client::status::summary::{Health, Tone};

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

    pub(super) fn problems(&self, stacks: &Stacks<'_>) -> Html {
        let is_overview = self.place.stack.is_none();
        let mut all = Vec::from_iter(
            self.model
                .problems()
                .iter()
                .filter(|problem| self.shows(&problem.subject)),
        );
        // A failed dependency comes before the services that wait for it.
        all.sort_by_key(|problem| (!problem.is_error(), waits_for_dependency(problem, stacks)));
        let first = if is_overview {
            FIRST_PROBLEMS
        } else {
            FIRST_STACK_PROBLEMS
        };
        let is_busy = stacks
            .iter()
            .any(|(_, services)| Health::sum(services).tone == Tone::Busy);
        let services = stacks.iter().flat_map(|(_, services)| services);
        let summary = match services.filter(|(_, health)| health.is_stopped()).count() {
            _ if is_busy => "A change is in progress.".to_owned(),
            0 => "Everything is running as configured.".to_owned(),
            1 => "1 service is stopped.".to_owned(),
            count => format!("{count} services are stopped."),
        };
        html! {
            section #problems {
                @if !all.is_empty() {
                    @if is_overview { h2 { "Problems" span.count { (all.len()) } } }
                    div.card {
                        @for (index, problem) in all.iter().take(first).enumerate() { (self.problem(problem, stacks, index == 0 && !is_overview)) }
                        @if all.len() > first {
                            details.more {
                                summary { (all.len() - first) " more" }
                                @for problem in all.iter().take(PROBLEMS).skip(first) { (self.problem(problem, stacks, false)) }
                                @if all.len() > PROBLEMS { p.problem { "Open a stack or service to see the remaining problems." } }
                            }
                        }
                    }
                } @else if is_overview && self.model.problems.is_none() {
                    (loading())
                } @else if is_overview {
                    p.calm { (badge(Tone::Good, "No problems")) (summary) }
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

    fn problem(&self, problem: &Problem, stacks: &Stacks<'_>, is_open: bool) -> Html {
        let service = failing_service(problem, stacks);
        let (tone, label) = match problem.is_error() {
            _ if waits_for_dependency(problem, stacks) => (Tone::Busy, "Waiting"),
            true => (Tone::Bad, "Error"),
            false => (Tone::Busy, "Warning"),
        };
        let log = self.log_about(problem);
        let hint_repeats_link = log.is_some() && problem.hint.contains(" job logs ");
        let has_hint = !(problem.hint.is_empty() || hint_repeats_link);
        html! {
            div.problem.(tone.name()) data-kind=(problem.kind) data-name=(format!("{:?}", problem.subject)) {
                strong.severity { (label) }
                @if let Some((stack, health)) = service {
                    (self.explanation(problem, stack, health, is_open && tone == Tone::Bad))
                } @else {
                    p {
                        (prose(&problem.description()))
                        small { "for " (client::status::task_text::span(self.now, problem.since)) @if has_hint { " · " (prose(&problem.hint)) } }
                    }
                }
                div.actions {
                    @if let Some(log) = log { a.button data-name="log" href=(log) { "Log" } }
                    @if let (Some((stack, _)), Tone::Bad) = (service, tone) {
                        a.button data-name="revisions" href=(self.link(&stack.name, Tab::Revisions, "")) { "Revisions" }
                    }
                    a.button href=(self.page_about(&problem.subject)) { "Details" }
                }
            }
        }
    }

    /// Returns the page with the output that explains a problem.
    fn log_about(&self, problem: &Problem) -> Option<String> {
        match &problem.subject {
            Subject::Job { key } => {
                let view = self.model.jobs.as_ref()?.job(key)?;
                let run = view.job.failure().filter(|run| run.place.is_some())?;
                Some(self.output_link(view, run))
            }
            // A service does not log why its certificate is missing.
            Subject::Certificate { .. } => None,
            subject => {
                let key = subject.services().first()?;
                Some(self.link(&key.stack, Tab::Logs, &key.service))
            }
        }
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
            Subject::Job { key } => format!("{root}/jobs?job={}", super::encode(&key.to_string())),
            _ => format!("{root}/nodes"),
        }
    }

    /// Shows the problem of a service by the stages of its worst replica.
    fn explanation(
        &self,
        problem: &Problem,
        stack: &StackView,
        health: &Health,
        is_open: bool,
    ) -> Html {
        let replica = &health.troubles[0];
        let summary = match problem.kind {
            Kind::CrashLoop => "keeps crashing",
            _ => replica.summary(),
        };
        let lines = replica
            .log
            .and_then(|task| self.details.last_lines.get(&task));
        html! {
            details open[is_open] {
                summary {
                    span {
                        strong { (stack.name) "/" (replica.name) } " " (summary)
                        @if health.troubles.len() > 1 { ", and " (health.troubles.len() - 1) " more" }
                        span.brief { @if let Some(stage) = replica.blocker() { " · " (prose(&stage.text)) } }
                    }
                    @if let Some(last) = lines.and_then(|lines| lines.last()) { samp.brief { (last) } }
                }
                (stages(replica))
                @if !problem.hint.is_empty() { small { (prose(&problem.hint)) } }
                @if let Some(lines) = lines { pre { (lines.join("\n")) } }
            }
        }
    }
}

/// Returns the stack and the state of the service that has a problem, if one of its replicas explains that problem.
fn failing_service<'s>(
    problem: &Problem,
    stacks: &'s Stacks<'_>,
) -> Option<(&'s StackView, &'s Health)> {
    let Subject::Service { key } = &problem.subject else {
        return None;
    };
    if !problem.kind.is_state_of_replicas() {
        return None;
    }
    let (stack, services) = stacks.iter().find(|(stack, _)| stack.name == key.stack)?;
    let (_, health) = services.iter().find(|(name, _)| **name == key.service)?;
    (!health.troubles.is_empty()).then_some((*stack, health))
}

fn waits_for_dependency(problem: &Problem, stacks: &Stacks<'_>) -> bool {
    let blocker =
        failing_service(problem, stacks).and_then(|(_, health)| health.troubles[0].blocker());
    blocker.is_some_and(|stage| stage.stage == "dependencies")
}

/// Returns the stages of `orc why`.
fn stages(replica: &Explanation) -> Html {
    html! {
        dl.stages {
            @for stage in &replica.stages { dt.(Tone::of_stage(stage).name()) { (stage.stage) } dd { (prose(&stage.text)) } }
        }
    }
}
