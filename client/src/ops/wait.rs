//! Waits until a stack has reached a goal, and shows the progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::now;
use cluster::health::StackHealth;
use cluster::view::{ServiceView, StackView};
use cluster::{TaskId, Timestamp};

use super::wait_steps::{removal_step, show_networks_and_volumes};
use crate::convergence::{self, Convergence, Goal};
use crate::failure::{Failure, Outcome};
use crate::limits::STALL_MS;
use crate::report::Report;
use crate::report::progress::{Renderer, Status, Step, Widths};
use crate::status::pulls::Pulls;
use crate::status::watch::StackWatch;

/// The state of a stack that a command waits for.
#[derive(Clone, Debug)]
pub struct WaitCondition {
    /// The services to wait for.
    pub names: BTreeSet<String>,
    /// The state that they must reach.
    pub goal: Goal,
    /// The longest time to wait.
    pub timeout: Option<Duration>,
    /// The stack before the request, which shows what has not changed.
    pub before: Option<StackView>,
    /// Services that are being removed because the file no longer has them.
    pub removed_orphans: BTreeSet<String>,
}

impl WaitCondition {
    /// Waits for services to reach a goal, without a time limit.
    pub fn new(names: impl IntoIterator<Item = String>, goal: Goal) -> Self {
        let names = names.into_iter().collect();
        Self {
            names,
            goal,
            timeout: None,
            before: None,
            removed_orphans: BTreeSet::new(),
        }
    }

    /// Returns whether to keep waiting.
    pub fn convergence(&self, view: Option<&StackView>) -> Convergence {
        self.convergence_at(view, now())
    }

    /// Returns whether all that is left to wait for is a node that is down or has no room, or a container that cannot be killed.
    pub fn is_stalled(&self, view: Option<&StackView>) -> bool {
        let is_stalled = |names, goal| {
            view.is_some_and(|view| cluster::convergence::is_stalled(view, names, goal))
        };
        is_stalled(&self.names, self.goal) || is_stalled(&self.removed_orphans, Goal::Stopped)
    }

    fn convergence_at(&self, view: Option<&StackView>, now: Timestamp) -> Convergence {
        let Some(view) = view else {
            // The stack was removed, perhaps by another command.
            return if self.goal == Goal::Stopped {
                Convergence::Reached
            } else {
                Convergence::Failed
            };
        };
        if view.removing && self.goal != Goal::Stopped {
            // Another command removes the stack.
            return Convergence::Failed;
        }
        if self.removed_orphans.iter().any(|name| {
            view.services
                .get(name)
                .is_some_and(|service| service.removing)
        }) {
            return Convergence::Pending { look_again: None };
        }
        convergence::convergence(view, &self.names, self.goal, now)
    }

    /// Updates the line of each service. Returns whether to keep waiting, as of the same moment.
    pub fn show(&self, watch: &StackWatch, renderer: &mut dyn Renderer) -> Convergence {
        self.show_until_done(watch, renderer, &mut BTreeSet::new())
    }

    /// Updates the lines of services that are not in `done` yet, and adds those that are done now.
    pub fn show_until_done(
        &self,
        watch: &StackWatch,
        renderer: &mut dyn Renderer,
        done: &mut BTreeSet<String>,
    ) -> Convergence {
        self.show_at(
            watch.view(),
            (watch.pulls(), &watch.urls),
            renderer,
            done,
            now(),
        )
    }

    /// The lines and the result must describe the same moment. Otherwise the command could exit with an outdated line
    /// on the screen.
    fn show_at(
        &self,
        view: Option<&StackView>,
        (pulls, urls): (&Pulls, &BTreeMap<String, String>),
        renderer: &mut dyn Renderer,
        done: &mut BTreeSet<String>,
        now: Timestamp,
    ) -> Convergence {
        let mut convergence = self.convergence_at(view, now);
        let Some(view) = view else { return convergence };
        let health = &StackHealth::of(view);
        renderer.reserve(self.widths(view));
        if self.goal != Goal::Stopped {
            show_networks_and_volumes(view, renderer);
        }
        for name in &self.removed_orphans {
            renderer.update(
                &format!("1 {name}"),
                removal_step(name, view.services.get(name)),
            );
        }
        for name in &self.names {
            let Some(service) = view.services.get(name).filter(|_| !done.contains(name)) else {
                continue;
            };
            let mut step = convergence::progress(health, service, self.goal, now).step(name);
            if step.status == Status::Working {
                pulls.explain(service, &mut step);
                suggest_init(service, &mut step, &mut convergence, now);
            } else {
                done.insert(name.clone());
            }
            if step.status == Status::Done && step.note.is_empty() && self.unchanged(name, service)
            {
                "unchanged".clone_into(&mut step.note);
            }
            if step.status == Status::Done && self.goal != Goal::Stopped {
                for fact in crate::docker::access::text(service)
                    .into_iter()
                    .chain(urls.get(name).map(String::as_str))
                {
                    step.note = format!("{}   {fact}", step.note).trim_start().to_owned();
                }
            }
            renderer.update(&format!("2 {name}"), step);
        }
        convergence
    }

    /// Returns the width of the columns for everything that will be shown.
    fn widths(&self, view: &StackView) -> Widths {
        let services = self
            .names
            .iter()
            .chain(&self.removed_orphans)
            .map(String::as_str);
        if self.goal == Goal::Stopped {
            return Widths::of(services, std::iter::empty());
        }
        let networks = view.networks.keys().map(|name| name.0.as_str());
        let volumes = view.volumes.keys().map(|name| name.0.as_str());
        Widths::of(services, networks.chain(volumes))
    }

    /// Returns the services that have not reached the goal, with their progress unless they were removed.
    pub fn unfinished(&self, view: Option<&StackView>) -> Vec<(&String, Option<Step>)> {
        let health = view.map(StackHealth::of).unwrap_or_default();
        let steps = self.names.iter().map(|name| {
            let service = view.and_then(|view| view.services.get(name));
            let progress =
                service.map(|service| convergence::progress(&health, service, self.goal, now()));
            (name, progress.map(|progress| progress.step(name)))
        });
        steps
            .filter(|(_, step)| step.as_ref().is_none_or(|step| step.status != Status::Done))
            .collect()
    }

    /// Marks the services that are still waiting as failed.
    fn give_up(&self, view: Option<&StackView>, renderer: &mut dyn Renderer) {
        for (name, step) in self.unfinished(view) {
            if let Some(mut step) = step.filter(|step| step.status == Status::Working) {
                step.status = Status::Failed;
                renderer.update(&format!("2 {name}"), step);
            }
        }
    }

    fn unchanged(&self, name: &str, service: &ServiceView) -> bool {
        let before = self
            .before
            .as_ref()
            .and_then(|view| view.services.get(name));
        before.is_some_and(|before| {
            before.tasks.len() == service.tasks.len() && starts(before) == starts(service)
        })
    }

    /// Describes each service that has not reached the goal. The reason is left out if it is on the screen (`brief`).
    pub fn missing(&self, view: Option<&StackView>, brief: bool) -> Vec<String> {
        let mut missing = Vec::new();
        for (name, step) in self.unfinished(view) {
            let Some(step) = step else {
                missing.push(format!("service `{name}`: removed by another command"));
                continue;
            };

            let note = if brief { String::new() } else { step.note };
            let why = [step.text, note]
                .into_iter()
                .filter(|text| !text.is_empty());
            missing.push(format!(
                "service `{name}`: {}",
                why.collect::<Vec<_>>().join(", ")
            ));
        }
        missing
    }
}

/// Suggests `init: true` while an old container does not exit. PID 1 ignores signals for which it has no handler.
fn suggest_init(
    service: &ServiceView,
    step: &mut Step,
    convergence: &mut Convergence,
    now: Timestamp,
) {
    let mut old = service
        .tasks
        .values()
        .filter(|view| view.task.is_alive() && !view.task.is_wanted() && !view.task.is_stuck());
    let signal = old.find_map(|view| view.task.container()?.signal);
    let Some(signal) = signal.filter(|_| service.spec.compose.init != Some(true)) else {
        return;
    };
    let due = signal.at.plus_ms(crate::limits::SLOW_STOP_MS);
    if due <= now {
        "stopping the old container; if it ignores SIGTERM, set `init: true`"
            .clone_into(&mut step.note);
    } else if let Convergence::Pending { look_again } = convergence {
        *look_again = Some(look_again.map_or(due, |at| at.min(due)));
    }
}

/// Returns values that change whenever a container is replaced or started again.
fn starts(service: &ServiceView) -> BTreeSet<(TaskId, u64)> {
    service
        .tasks
        .values()
        .map(|view| (view.task.id, view.task.generation))
        .collect()
}

/// Waits until the stack has reached the goal. Fails with a reason for each service that cannot reach it, or not in time.
/// `doing` is the message of that failure.
pub async fn until_converged(
    watch: &mut StackWatch,
    condition: &WaitCondition,
    output: &dyn Report,
    doing: &str,
) -> Outcome {
    until_each_converged(watch, std::slice::from_ref(condition), output, doing).await
}

/// Like [`until_converged`], for one condition after another. All timeouts count from the start, and the progress shows
/// each network and volume once.
pub async fn until_each_converged(
    watch: &mut StackWatch,
    conditions: &[WaitCondition],
    output: &dyn Report,
    doing: &str,
) -> Outcome {
    let (mut renderer, mut last) = (output.progress_or_events(), None);
    let began = tokio::time::Instant::now();
    for condition in conditions {
        if condition.goal != Goal::Stopped {
            watch.follow_pulls().await?;
        }
        let verdict = until_verdict(watch, condition, renderer.as_mut());
        let limit = condition.timeout.unwrap_or(Duration::MAX);
        let limit = limit.saturating_sub(began.elapsed());
        let reached = tokio::time::timeout(limit, verdict).await.ok().transpose();
        watch.ignore_pulls();
        if matches!(reached, Ok(Some(false))) {
            condition.give_up(watch.view(), renderer.as_mut());
        }
        if !matches!(last.insert((condition, reached)).1, Ok(Some(true))) {
            break;
        }
    }
    let Some((condition, reached)) = last else {
        return Ok(());
    };
    renderer.finish();
    let brief = renderer.shows_full_texts();
    let missing = condition.missing(watch.view(), brief);
    let failure = match reached? {
        Some(true) => return Ok(()),
        Some(false) => {
            let message = match condition.names.len() {
                0 | 1 => doing.to_owned(),
                all => format!("{} of {all} services failed", missing.len()),
            };
            Failure::new(message).hint("run `orc why` for details")
        }
        None => {
            let seconds = condition.timeout.unwrap_or_default().as_secs();
            Failure::new(format!("{doing} within {seconds} s"))
                .hint("still starting in the background; check with `orc ps -a`")
        }
    };
    Err(failure.causes(missing))
}

async fn until_verdict(
    watch: &mut StackWatch,
    condition: &WaitCondition,
    renderer: &mut dyn Renderer,
) -> Outcome<bool> {
    let mut gives_up_at = None;
    loop {
        let look_again = match condition.show(watch, renderer) {
            Convergence::Reached => return Ok(true),
            Convergence::Failed => return Ok(false),
            Convergence::Pending { look_again } => look_again,
        };
        gives_up_at = gives_up_at
            .or(Some(now().plus_ms(STALL_MS)))
            .filter(|_| condition.is_stalled(watch.view()));
        if gives_up_at.is_some_and(|at| at <= now()) {
            return Ok(false);
        }
        // After this time, the result may have changed although nothing else has.
        let pause = look_again
            .into_iter()
            .chain(gives_up_at)
            .min()
            .map_or(Duration::MAX, |at| {
                Duration::from_millis(at.ms_since(now()))
            });
        if let Ok(result) = tokio::time::timeout(pause, changed(watch, renderer)).await {
            result?;
        }
    }
}

/// Waits for the next change, and keeps the renderer's spinners turning.
pub async fn changed(watch: &mut StackWatch, renderer: &mut dyn Renderer) -> Outcome {
    watch.changed_with_progress(renderer).await
}

#[cfg(test)]
#[path = "wait_tests.rs"]
mod tests;
