//! The problems of a page, the worst first. Each is one line, which unfolds to its explanation.

use client::membership;
use client::why::Explanation;
use cluster::view::StackView;
use cluster::{SyncState, TaskId};
use maud::{Markup, html};

use super::health::{Health, Tone};
use super::parts::{badge, prose};
use super::{Tab, View};
use crate::limits::{FIRST_PROBLEMS, PROBLEMS};

/// The services of stacks, with their states.
pub(super) type Stacks<'a> = Vec<(&'a StackView, Vec<(&'a String, Health)>)>;

fn sentence(tone: Tone, subject: Option<(String, &str)>, text: &str) -> (Tone, Markup) {
    let subject = subject.map(|(link, name)| html! { a href=(link) { strong { (name) } } " " });
    (
        tone,
        html! { p.problem.(tone.class()) { (subject.unwrap_or_default()) (prose(text)) } },
    )
}

impl<'a> View<'a> {
    pub(super) fn stacks(&self) -> Stacks<'a> {
        let own = self
            .model
            .stacks
            .values()
            .filter(|stack| self.place.shows_stack(&stack.name));
        own.map(|stack| (stack, Health::of_all(stack, self.now)))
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
        let mut all = if is_overview {
            self.cluster_problems()
        } else {
            Vec::new()
        };
        for (stack, services) in stacks {
            let shown = services
                .iter()
                .filter(|(name, _)| self.place.shows_service(name));
            all.extend(
                shown.filter_map(|(name, health)| self.service_problem(stack, name, health)),
            );
        }
        let jobs = self.model.jobs.iter().flat_map(|own| &own.jobs);
        all.extend(
            jobs.filter(|view| self.place.shows_stack(&view.key.service.stack))
                .filter_map(|view| {
                    let (run, name) = (view.job.failure()?, view.key.to_string());
                    let link =
                        format!("{}/jobs{}", self.ui.root, super::jobs::run_query(view, run));
                    Some(sentence(
                        Tone::Bad,
                        Some((link, &name)),
                        &format!("did not succeed: {}", run.detail),
                    ))
                }),
        );
        all.sort_by_key(|(tone, _)| std::cmp::Reverse(*tone));
        let is_busy = stacks
            .iter()
            .any(|(_, services)| Health::sum(services).tone == Tone::Busy);
        html! {
            section #problems {
                @if !all.is_empty() {
                    @if is_overview { h2 { "Problems" span.count { (all.len()) } } }
                    div.card {
                        @for (_, problem) in all.iter().take(FIRST_PROBLEMS) { (problem) }
                        @if all.len() > FIRST_PROBLEMS {
                            details.more {
                                summary { (all.len() - FIRST_PROBLEMS) " more" }
                                @for (_, problem) in all.iter().take(PROBLEMS).skip(FIRST_PROBLEMS) { (problem) }
                                @if all.len() > PROBLEMS { p.problem { "The pages of the stacks and services show the others." } }
                            }
                        }
                    }
                } @else if is_overview {
                    p.calm { (badge(Tone::Good, "No problems")) (if is_busy { "A change is in progress." } else { "Everything runs as configured." }) }
                }
            }
        }
    }

    fn cluster_problems(&self) -> Vec<(Tone, Markup)> {
        let mut texts = Vec::new();
        if let Some(cluster) = &self.model.cluster {
            texts.extend(cluster.group.problem_texts());
            texts.extend(membership::problems(cluster, self.now));
            texts.extend(client::certificates::problems(cluster, self.now));
        }
        texts.extend(
            self.model
                .outlook
                .iter()
                .flat_map(|own| own.problems.clone())
                // Failed jobs get a line with a link to their run.
                .filter(|text| !text.starts_with("job `")),
        );
        let mut all = Vec::from_iter(texts.iter().map(|text| sentence(Tone::Bad, None, text)));
        for source in &self.model.sources {
            let own = source.check.problem(self.now).or(source.mistake.clone());
            all.extend(own.map(|text| {
                sentence(
                    Tone::Bad,
                    None,
                    &format!("Source `{}`: {text}", source.name),
                )
            }));
            // The problem of an unhealthy stack is that of its service.
            let is_stuck = |state| {
                source.mistake.is_none()
                    && Tone::of_sync(state) == Tone::Bad
                    && state != SyncState::Unhealthy
            };
            for (name, stack) in source
                .stacks
                .iter()
                .filter(|(_, stack)| is_stuck(stack.state))
            {
                let text = format!(
                    "of source `{}`: {}, {}",
                    source.name, stack.state, stack.detail
                );
                all.push(sentence(
                    Tone::Bad,
                    Some((self.link(name, Tab::Revisions, ""), &name.0)),
                    &text,
                ));
            }
        }
        if let Some(routes) = &self.model.routes {
            for (id, route) in routes.declared() {
                let link = Some((format!("{}/routes", self.ui.root), id.as_str()));
                all.extend(
                    routes
                        .problems_of(id, route, self.now)
                        .first()
                        .map(|text| sentence(Tone::Busy, link, text)),
                );
            }
        }
        all
    }

    fn service_problem(
        &self,
        stack: &StackView,
        name: &str,
        health: &Health,
    ) -> Option<(Tone, Markup)> {
        let link = self.link(&stack.name, Tab::Overview, name);
        let Some(replica) = health.troubles.first() else {
            let service = Some(&stack.services[name]).filter(|_| health.tone == Tone::Busy)?;
            let tasks = service.tasks.values().flat_map(|view| &view.waits);
            let wait = service.pending.values().chain(tasks).next()?;
            return Some(sentence(
                Tone::Busy,
                Some((link, &format!("{}/{name}", stack.name))),
                &wait.reason,
            ));
        };
        let (tone, title) = (
            Tone::of_replica(replica),
            format!("{}/{}", stack.name, replica.name),
        );
        let lines = replica
            .log
            .and_then(|task| self.details.last_lines.get(&task));
        let problem = html! {
            details.problem.(tone.class()) data-name=(title) open[self.place.stack.is_some() && tone == Tone::Bad] {
                summary {
                    span {
                        a href=(link) { strong { (title) } } " " (replica.summary())
                        @if health.troubles.len() > 1 { ", and " (health.troubles.len() - 1) " more" }
                        span.brief { @if let Some(stage) = replica.blocker() { " · " (prose(&stage.text)) } }
                    }
                    @if let Some(last) = lines.and_then(|lines| lines.last()) { samp.brief { (last) } }
                }
                (stages(replica))
                @if let Some(lines) = lines {
                    pre { (lines.join("\n")) }
                    a href=(self.link(&stack.name, Tab::Logs, name)) { "Show the whole log" }
                }
            }
        };
        Some((tone, problem))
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
