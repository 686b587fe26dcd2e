//! Computes what a change would lead to, for `--dry-run`. It decides on a copy of the
//! state, with simulated agents that always succeed.

mod before;
mod cause;
mod jobs;
mod routes;
mod scope;
mod simulate;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster::{
    Change, ChangeKind, DesiredState, Event, Forgotten, Gate, Refusal, Service, ServiceKey,
    StackName, State, Task, TaskId, Timestamp, Touched, VolumeName,
};
use serde::{Deserialize, Serialize};

use self::before::Before;
use crate::decide::{Decision, decide_for_plan, decide_objects};
use crate::limits::{PLANNED_ROUNDS, PLANNED_ROUNDS_PER_SERVICE};
use crate::update;

pub use simulate::simulated_reports;
#[cfg(test)]
pub(crate) use simulate::started_or_stopped;

/// The steps that a change would cause, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The steps. Without steps, nothing would change.
    pub steps: Vec<Step>,
    /// For a rollback: what it keeps or leaves behind, against its revision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The services that lose their last ready container before a new one is ready.
    pub downtime: BTreeSet<String>,
    /// Set if further steps are missing, because the simulation has reached this limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_after_rounds: Option<usize>,
}

/// One step of a plan, which prints as a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The kind of step.
    pub kind: StepKind,
    /// The object that changes, such as `network shop_default` or `web-1`.
    pub object: String,
    /// Why it happens, or what it waits for; may be empty.
    pub cause: String,
}

/// The effect of a step on its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Creates it.
    Create,
    /// Removes its container and creates a new one.
    Replace,
    /// Starts its existing container.
    Start,
    /// Stops its container and keeps it.
    Stop,
    /// Removes it.
    Remove,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps
            .iter()
            .try_for_each(|step| writeln!(f, "{step}"))?;
        match self.cut_after_rounds {
            Some(rounds) => writeln!(
                f,
                "... further steps are not shown, because the plan has reached its limit of {rounds} scheduling rounds"
            ),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.kind {
            StepKind::Create => "create",
            StepKind::Replace => "replace",
            StepKind::Start => "start",
            StepKind::Stop => "stop",
            StepKind::Remove => "remove",
        };
        write!(f, "{verb:8}{}", self.object)?;
        if self.cause.is_empty() {
            Ok(())
        } else {
            write!(f, "  ({})", self.cause)
        }
    }
}

/// Returns what `change` would lead to, without changing the state.
///
/// # Errors
///
/// Returns the refusal if the change would be refused.
pub fn dry_run(state: &State, change: Change) -> Result<Plan, Refusal> {
    let mut copy = state.clone();
    // Users may see the plan for a followed stack, although they cannot apply it.
    copy.sources = Default::default();
    simulate(&mut copy, change)
}

/// Returns what `change` leads to, and takes those steps in a copy of the state. Further changes can be planned on that.
///
/// # Errors
///
/// Returns the refusal if the change would be refused.
pub fn simulate(state: &mut State, change: Change) -> Result<Plan, Refusal> {
    let now = change.at;
    let (stack, note) = match &change.kind {
        ChangeKind::ApplyStack(request) => (Some(request.spec.name.clone()), request.note.clone()),
        ChangeKind::RemoveStack { stack, .. } => (Some(stack.clone()), Default::default()),
        _ => Default::default(),
    };
    let before = Before::of(state, stack.as_ref());
    state.touched = Default::default();
    let events = state.apply(change)?;
    let mut planner = Planner {
        state,
        stack: stack.clone(),
        doomed_volumes: &before.doomed_volumes,
        plan: Plan::default(),
        replaced: BTreeMap::new(),
        replaced_objects: BTreeSet::new(),
        changed_tasks: BTreeSet::new(),
    };
    let stack = stack.as_ref();
    if let Some(new) = before::newest_revision(planner.state, stack)
        && before.revision.is_some_and(|old| old != new.number)
    {
        planner.plan.notes = Vec::from_iter(new.note.added_to(&note).map(str::to_owned));
    }
    planner.note_spec_changes(&before, &events);
    let job_steps = jobs::steps(&before.jobs, planner.state, stack);
    planner.plan.steps.extend(job_steps);
    planner.run(now);
    let route_steps = routes::steps(before.routes, planner.state, stack);
    planner.plan.steps.extend(route_steps);
    Ok(planner.plan)
}

struct Planner<'a> {
    state: &'a mut State,
    /// The stack that the change is about, if there is one.
    stack: Option<StackName>,
    /// See [`Before::doomed_volumes`].
    doomed_volumes: &'a BTreeSet<VolumeName>,
    plan: Plan,
    /// Why the former tasks of slots were removed.
    replaced: BTreeMap<(ServiceKey, u32), String>,
    /// The objects that have a [`StepKind::Replace`].
    replaced_objects: BTreeSet<String>,
    /// The tasks that have changed since the last reports.
    changed_tasks: BTreeSet<TaskId>,
}

impl Planner<'_> {
    /// Alternates decisions and reports until nothing changes.
    fn run(&mut self, mut now: Timestamp) {
        let stack = self
            .stack
            .as_ref()
            .and_then(|name| self.state.stacks.get(name));
        let services = stack.map_or(0, |stack| stack.services.len());
        let rounds = PLANNED_ROUNDS + services * PLANNED_ROUNDS_PER_SERVICE;
        // A dependency chain takes several rounds per service, so most rounds look only at what the last one has changed.
        // Whatever they leave out waits for a round that looks at everything.
        let mut deferred = Touched::default();
        let mut is_full_round = true;
        for _ in 0..rounds {
            let mut touched = self.state.take_touched();
            let changed_tasks = std::mem::take(&mut self.changed_tasks);
            let (mut decision, reports) = if is_full_round {
                touched.merge(std::mem::take(&mut deferred));
                (
                    decide_for_plan(self.state, &touched, now, self.stack.as_ref()),
                    simulated_reports(self.state, now),
                )
            } else {
                deferred.capacity_freed |= std::mem::take(&mut touched.capacity_freed);
                (
                    decide_objects(self.state, &touched, now),
                    simulate::reports_about(self.state, &changed_tasks, now),
                )
            };
            // The plan shows why a service cannot start, not the rollback that follows.
            decision.changes.retain(|kind| {
                !matches!(
                    kind,
                    ChangeKind::FailRollout { .. } | ChangeKind::Supervise { .. }
                )
            });
            let is_idle = decision.changes.is_empty() && reports.is_empty();
            if is_idle && is_full_round {
                let is_updating = self.state.services_updating().next().is_some();
                match decision.wake_at {
                    Some(at) if is_updating => now = at,
                    _ => return self.note_waits(now),
                }
            }
            is_full_round = is_idle;
            self.take(decision, now);
            for kind in reports {
                self.apply(kind, now);
            }
        }
        self.plan.cut_after_rounds = Some(rounds);
    }

    /// Adds steps for what the change itself did: it created volumes and requested starts.
    fn note_spec_changes(&mut self, before: &Before, events: &[Event]) {
        for event in events {
            if let Event::Volume(name) = event
                && self.state.volumes.contains_key(name)
                && !before.volumes.contains(name)
            {
                self.step(StepKind::Create, format!("volume {name}"), String::new());
            }
        }
        for run in &before.runs {
            let task = self.state.tasks.get(&run.task);
            if task.is_some_and(|task| run.generation < task.generation) {
                let cause = if run.has_ended { "exited" } else { "" };
                let object = name_of(self.state, run.task);
                self.step(StepKind::Start, object, cause.to_owned());
            }
        }
    }

    /// Adds what waits permanently, or for something outside this plan.
    fn note_waits(&mut self, now: Timestamp) {
        let is_planned =
            |stack: &StackName| self.stack.as_ref().is_none_or(|planned| planned == stack);
        let mut touched = Touched::default();
        let stacks = self.state.stacks.keys().filter(|name| is_planned(name));
        touched.stacks.extend(stacks.cloned());
        let services = before::services(self.state, self.stack.as_ref());
        touched.services.extend(services.map(|(key, _)| key));
        let mut decision = decide_objects(self.state, &touched, now);
        decision.blocked.retain(|key, _| is_planned(&key.stack));
        let waits: BTreeSet<(String, String)> = decision
            .blocked
            .values()
            .flatten()
            .map(|blocked| {
                (
                    format!("{}-{}", blocked.service.service, blocked.slot),
                    blocked.wait.reason.clone(),
                )
            })
            .collect();
        for (object, reason) in waits {
            match self
                .plan
                .steps
                .iter_mut()
                .find(|step| step.object == object)
            {
                Some(step) if step.cause.is_empty() => step.cause = reason,
                Some(_) => {}
                None => self.step(StepKind::Create, object, reason),
            }
        }
    }

    fn take(&mut self, decision: Decision, now: Timestamp) {
        for kind in decision.changes {
            if self.is_shown(&kind) {
                self.note(&kind, &decision.blocked);
            }
            self.apply(kind, now);
        }
    }

    fn note(
        &mut self,
        kind: &ChangeKind,
        blocked: &BTreeMap<ServiceKey, Vec<cluster::view::Blocked>>,
    ) {
        match kind {
            ChangeKind::PutNetwork(network) => {
                let object = format!("network {}", network.spec.name);
                self.step(StepKind::Create, object, network.subnets_text());
            }
            ChangeKind::CreateTask {
                service,
                slot,
                gate,
                beside,
                replaces,
                ..
            } => {
                let object = format!("{}-{slot}", service.service);
                if self.replaced_objects.contains(&object) {
                    // This task was replaced before, so that its network could be recreated.
                    return;
                }
                if let Some(cause) = beside.and_then(|id| self.cause_of_replacement(id)) {
                    return self.step(
                        StepKind::Replace,
                        object,
                        format!("{cause}; the new container starts first"),
                    );
                }
                if let Some(mut cause) = replaces.and_then(|id| self.cause_of_replacement(id)) {
                    let blocker_of =
                        |found| update::start_first_blocker(self.state, service, found);
                    if let Some(blocker) = self.state.service(service).and_then(blocker_of) {
                        cause = format!("{cause}; the old container stops first because {blocker}");
                    }
                    self.plan
                        .steps
                        .retain(|step| step.kind != StepKind::Start || step.object != object);
                    return self.step(StepKind::Replace, object, cause);
                }
                if let Some(cause) = self.replaced.remove(&(service.clone(), *slot)) {
                    return self.step(StepKind::Replace, object, cause);
                }
                let waits = blocked
                    .get(service)
                    .into_iter()
                    .flatten()
                    .find(|blocked| blocked.slot == *slot);
                let cause = waits
                    .filter(|_| *gate == Gate::Held)
                    .map(|blocked| blocked.wait.reason.clone());
                let cause = cause.or_else(|| cause::of_node(self.state, service));
                self.step(StepKind::Create, object, cause.unwrap_or_default());
            }
            ChangeKind::SetDesired { task, desired, .. } => {
                self.plan
                    .downtime
                    .extend(cause::interrupted_service(self.state, *task));
                self.note_desired(*task, desired);
            }
            ChangeKind::Forget(Forgotten::Network(name)) => {
                self.step(StepKind::Remove, format!("network {name}"), String::new());
            }
            ChangeKind::Forget(Forgotten::Volume(name)) => {
                self.step(StepKind::Remove, format!("volume {name}"), String::new());
            }
            _ => {}
        }
    }

    fn note_desired(&mut self, id: TaskId, desired: &DesiredState) {
        let Some(task) = self.state.tasks.get(&id) else {
            return;
        };
        let service = self.state.service(&task.service);
        let object = name_of(self.state, id);
        match desired {
            DesiredState::Run => {
                if !self.plan.steps.iter().any(|step| step.object == object) {
                    self.step(StepKind::Start, object, String::new());
                }
            }
            DesiredState::Stop(_) => self.step(StepKind::Stop, object, String::new()),
            DesiredState::Remove(_) => match service {
                // The step was added when the successor was created.
                Some(service) if self.has_successor(task, service) => {}
                Some(service) if service.wants_slot(task.slot) => {
                    let mut cause = cause::of_replacement(self.state, task, service);
                    if let Some(blocker) =
                        update::start_first_blocker(self.state, &task.service, service)
                    {
                        cause = format!("{cause}; the old container stops first because {blocker}");
                    }
                    self.plan
                        .steps
                        .retain(|step| step.kind != StepKind::Start || step.object != object);
                    self.replaced
                        .insert((task.service.clone(), task.slot), cause);
                }
                Some(service) => {
                    let cause = cause::of_removal(self.state, &task.service, service);
                    self.step(StepKind::Remove, object, cause.to_owned());
                }
                None => {}
            },
        }
    }

    fn cause_of_replacement(&self, id: TaskId) -> Option<String> {
        let task = self.state.tasks.get(&id)?;
        Some(cause::of_replacement(
            self.state,
            task,
            self.state.service(&task.service)?,
        ))
    }

    fn has_successor(&self, task: &Task, service: &Service) -> bool {
        let mut others = self
            .state
            .tasks_of(&task.service)
            .filter(|other| other.slot == task.slot);
        others.any(|other| service.is_current(other))
    }

    /// Ignores refusals, because the next round decides again.
    fn apply(&mut self, kind: ChangeKind, at: Timestamp) {
        for event in self.state.apply(Change { at, kind }).into_iter().flatten() {
            if let Event::Task(id, _) = event {
                self.changed_tasks.insert(id);
            }
        }
    }

    fn step(&mut self, kind: StepKind, object: String, cause: String) {
        if kind == StepKind::Replace {
            self.replaced_objects.insert(object.clone());
        }
        self.plan.steps.push(Step {
            kind,
            object,
            cause,
        });
    }
}

/// Returns the name of a task for users, such as `web-1`.
fn name_of(state: &State, id: TaskId) -> String {
    state
        .tasks
        .get(&id)
        .map(|task| match task.spec.standalone() {
            Some(_) => format!("container {}", task.container_name()),
            None => format!("{}-{}", task.service.service, task.slot),
        })
        .unwrap_or_default()
}
