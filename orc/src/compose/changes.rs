//! Derives the events of containers, networks and volumes by comparing a stack with its state before the command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use client::cluster::view::{ServiceView, StackView, TaskView};
use client::cluster::{
    ContainerState, DesiredState, Gate, Phase, RunState, StackName, Task, Timestamp, VolumeName,
};
use client::report::Report;
use client::report::event::{Action, Event, Object};
use client::report::progress::Status;
use compose_spec::Condition;

use crate::output::Output;

pub(super) struct Changes {
    /// What this command calls it when a container stops.
    stop: Action,
    output: Output,
    stacks: Mutex<BTreeMap<StackName, Before>>,
}

/// A stack when the command first saw it.
struct Before {
    view: Option<StackView>,
    at: Timestamp,
    /// The volumes whose removal has begun since. Other volumes also leave the view, when their stack is removed.
    removed_volumes: BTreeSet<VolumeName>,
}

impl Changes {
    pub(super) fn new(stop: Action, output: Output) -> Self {
        let stacks = Mutex::default();
        Self {
            stop,
            output,
            stacks,
        }
    }

    /// Reports everything that has happened to a stack so far. The output drops the events that it has printed before.
    pub(super) fn report(&self, stack: &str, view: Option<&StackView>) {
        let stack = StackName(stack.to_owned());
        if stack.is_system() {
            return;
        }
        let mut stacks = self.stacks.lock().unwrap_or_else(PoisonError::into_inner);
        let projects = BTreeSet::from_iter(stacks.keys().cloned());
        let before = stacks.entry(stack.clone()).or_insert_with(|| Before {
            view: view.cloned(),
            at: client::api::now(),
            removed_volumes: BTreeSet::new(),
        });
        // The standalone stack has the containers that Docker Compose and all other clients have created.
        let is_of_project = |service: &ServiceView| {
            let labels = service.spec.compose_labels();
            labels.is_some_and(|labels| projects.contains(&labels.service.stack))
        };
        let is_relevant = |service: &ServiceView| !stack.is_standalone() || is_of_project(service);
        let mut events = before.created(view.filter(|_| !stack.is_standalone()));
        let all = [before.view.as_ref(), view].into_iter().flatten();
        let services = all.flat_map(|view| &view.services);
        let names = services.filter(|(_, service)| is_relevant(service));
        for name in BTreeSet::from_iter(names.map(|(name, _)| name)) {
            let old = before.view.as_ref().and_then(|old| old.services.get(name));
            let new = view.and_then(|view| view.services.get(name));
            events.extend(self.of_service(old, new, view));
        }
        events.extend(before.removed(&stack, view));
        for event in events {
            self.output.event(event);
        }
    }

    fn of_service(
        &self,
        old: Option<&ServiceView>,
        new: Option<&ServiceView>,
        stack: Option<&StackView>,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        let old_tasks = || old.into_iter().flat_map(|service| service.tasks.values());
        for view in old_tasks().filter(|view| view.task.is_wanted()) {
            let now = new.and_then(|service| service.tasks.get(&view.task.id));
            if now.is_none_or(|now| !now.task.is_wanted()) {
                let slot = view.task.slot;
                let is_replaced = new.is_some_and(|service| {
                    let run = service.stopped_slots.get(&slot).unwrap_or(&service.run);
                    !service.removing && slot <= service.replicas && *run != RunState::Absent
                });
                events.extend(removal(view, now, is_replaced));
            }
        }
        let new_tasks = new.into_iter().flat_map(|service| service.tasks.values());
        for view in new_tasks.filter(|view| view.task.is_wanted()) {
            let task = &view.task;
            let earlier = old_tasks()
                .map(|view| &view.task)
                .find(|old| old.id == task.id);
            let mut add = |action, is_done| events.push(container_event(view, action, is_done));
            if earlier.is_none() {
                let has_predecessor = old_tasks().any(|old| old.task.slot == task.slot);
                let is_created = task.status.phase >= Phase::Prepared && !task.is_successor();
                match has_predecessor {
                    true => add(Action::Recreate, is_created),
                    false => add(Action::Create, is_created),
                }
                // The output of `run` follows.
                if task.spec.one_off.is_some() {
                    continue;
                }
            }
            if let Some(failure) = problem(view, earlier) {
                events.push(failure);
                continue;
            }
            let Some((action, is_done)) = self.run_change(earlier, task) else {
                continue;
            };
            if action == Action::Start {
                events.extend(awaited_dependencies(task, stack));
            }
            let is_due = task.gate == Gate::Open && task.status.phase >= Phase::Prepared;
            if is_due || action == self.stop {
                events.push(container_event(view, action, is_done));
            }
        }
        events
    }

    /// Returns whether a container is being started or stopped, and whether that is done.
    fn run_change(&self, old: Option<&Task>, task: &Task) -> Option<(Action, bool)> {
        if task.desired != DesiredState::Run {
            let has_run = old.map_or(has_started(task), Task::is_alive);
            return has_run.then_some((self.stop, !task.is_alive()));
        }
        let action = match old {
            Some(old) if old.generation < task.generation && old.is_alive() => Action::Restart,
            Some(old) if old.generation == task.generation && has_started(old) => return None,
            _ => Action::Start,
        };
        Some((action, has_started(task)))
    }
}

impl Before {
    fn created(&self, view: Option<&StackView>) -> Vec<Event> {
        let created = |object: Object, name: &str| object.event(name, Action::Create, Status::Done);
        let networks = view.into_iter().flat_map(|view| &view.networks);
        let networks = networks.filter(|(_, network)| network.created_at >= self.at);
        let volumes = view.into_iter().flat_map(|view| &view.volumes);
        let volumes = volumes
            .filter(|(_, volume)| volume.created_at >= self.at && volume.tracking.owner.is_none());
        let networks = networks.map(|(name, _)| created(Object::Network, &name.0));
        let volumes = volumes.map(|(name, _)| created(Object::Volume, &name.0));
        networks.chain(volumes).collect()
    }

    fn removed(&mut self, stack: &StackName, view: Option<&StackView>) -> Vec<Event> {
        let removed = |object: Object, name: &str| object.event(name, Action::Remove, Status::Done);
        let volumes = view.into_iter().flat_map(|view| &view.volumes);
        let removing =
            volumes.filter(|(_, volume)| volume.removing && volume.tracking.owner.is_none());
        self.removed_volumes
            .extend(removing.map(|(name, _)| name.clone()));
        let volumes = self.removed_volumes.iter();
        let volumes =
            volumes.filter(|name| view.is_none_or(|view| !view.volumes.contains_key(name)));
        let networks = self.view.iter().flat_map(|view| &view.networks);
        let networks = networks.filter(|(name, network)| {
            network.stack == *stack
                && !stack.is_standalone()
                && view.is_none_or(|view| !view.networks.contains_key(name))
        });
        let volumes = volumes.map(|name| removed(Object::Volume, &name.0));
        let networks = networks.map(|(name, _)| removed(Object::Network, &name.0));
        volumes.chain(networks).collect()
    }
}

/// Returns the events of a container that goes away. `now` is `None` once it is gone.
fn removal(old: &TaskView, now: Option<&TaskView>, is_replaced: bool) -> Vec<Event> {
    if is_replaced {
        return vec![container_event(old, Action::Recreate, false)];
    }
    let has_stopped = now.is_none_or(|now| !now.task.is_alive());
    let stop = (old.task.is_alive()).then(|| container_event(old, Action::Stop, has_stopped));
    let remove = has_stopped.then(|| container_event(old, Action::Remove, now.is_none()));
    stop.into_iter().chain(remove).collect()
}

/// Returns why a container cannot start, unless that was known before the command.
fn problem(view: &TaskView, old: Option<&Task>) -> Option<Event> {
    let is_new = old.is_none_or(|old| old.generation < view.task.generation);
    let of_start = || view.task.final_exit()?.error.as_ref();
    let problem = view.task.problem().map(|problem| &problem.message);
    let problem = problem.or_else(of_start).filter(|_| is_new)?;
    let event = Object::Container.event(&view.container_name, Action::Start, Status::Failed);
    Some(event.with_details(problem))
}

/// Returns the waits for the containers that must be healthy or complete before a task starts.
fn awaited_dependencies(task: &Task, stack: Option<&StackView>) -> Vec<Event> {
    let mut events = Vec::new();
    for (name, dependency) in &task.spec.compose.depends_on {
        let action = match dependency.condition {
            Condition::Started => continue,
            Condition::Healthy => Action::AwaitHealth,
            Condition::CompletedSuccessfully => Action::AwaitExit,
        };
        let service = stack.and_then(|stack| stack.services.get(name));
        let tasks = service.into_iter().flat_map(|found| found.tasks.values());
        for view in tasks.filter(|view| view.current && has_started(&view.task)) {
            let is_met = task.gate == Gate::Open && view.task.is_ready_or_completed();
            let failure = view.failed_condition(dependency.condition);
            events.push(
                match failure.filter(|_| dependency.required && task.gate == Gate::Held) {
                    Some(failure) => Object::Container
                        .event(&view.container_name, action, Status::Failed)
                        .with_details(format!("dependency {name} {failure}")),
                    None => container_event(view, action, is_met),
                },
            );
        }
    }
    events
}

fn has_started(task: &Task) -> bool {
    task.container().is_some_and(|container| {
        container.generation >= task.generation && container.state != ContainerState::Created
    })
}

fn container_event(view: &TaskView, action: Action, is_done: bool) -> Event {
    let status = if is_done {
        Status::Done
    } else {
        Status::Working
    };
    Object::Container.event(&view.container_name, action, status)
}
