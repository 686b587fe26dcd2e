//! Finds the services and tasks that the arguments of a command name.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{ServiceView, StackView, TaskView};
use cluster::{ContainerState, RunState};

use crate::failure::{Failure, Outcome};
use crate::ops::scope::reachable;
use crate::project::Stack;

/// Returns the name of a replica: `web-2`.
pub fn replica_name(service: &str, slot: u32) -> String {
    format!("{service}-{slot}")
}

/// Finds the replica that a name such as `web-2`, or the name of its container, refers to.
pub fn replica<'a>(view: Option<&'a StackView>, name: &str) -> Option<(&'a str, u32)> {
    let services = &view?.services;
    if services.contains_key(name) {
        return None;
    }
    let lasting = services
        .iter()
        .filter(|(_, service)| service.spec.one_off.is_none());
    lasting.into_iter().find_map(|(service, value)| {
        let tasks = || value.tasks.values();
        let slots = (1..=value.replicas).chain(tasks().map(|task| task.task.slot));
        let by_name = slots
            .into_iter()
            .find(|slot| replica_name(service, *slot) == name);
        let by_container = || tasks().find(|task| task.container_name == name);
        let slot = by_name.or_else(|| Some(by_container()?.task.slot))?;
        Some((service.as_str(), slot))
    })
}

/// The arguments of a command that can show single replicas.
#[derive(Debug, Default)]
pub struct Selection {
    /// The named services, and those of the named replicas.
    pub services: Vec<String>,
    /// The selected replicas of services that are not shown as a whole.
    replicas: BTreeMap<String, BTreeSet<u32>>,
}

impl Selection {
    /// Reads arguments such as `web` and `db-2`.
    pub fn new(view: Option<&StackView>, names: &[String]) -> Self {
        let mut selection = Self::default();
        for name in names {
            let service = match replica(view, name) {
                Some((service, _)) if names.iter().any(|name| name == service) => service,
                Some((service, slot)) => {
                    let slots = selection.replicas.entry(service.to_owned()).or_default();
                    slots.insert(slot);
                    service
                }
                None => name,
            };
            selection.services.push(service.to_owned());
        }
        selection
    }

    /// Returns whether a replica of a selected service is selected.
    pub fn includes(&self, service: &str, slot: u32) -> bool {
        let slots = self.replicas.get(service);
        slots.is_none_or(|slots| slots.contains(&slot))
    }
}

/// Returns the existing services with these names; without names, all except one-off containers. Rejects names that
/// neither the file nor the engine knows.
pub fn services<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    names: &[String],
) -> Outcome<Vec<(&'a String, &'a ServiceView)>> {
    let exists = |name: &String| view.is_some_and(|view| view.services.contains_key(name));
    if let Some(name) = names
        .iter()
        .find(|name| !stack.declared.contains(*name) && !exists(name))
    {
        return Err(unknown(stack, view, name));
    }
    let wanted = |name: &String, service: &ServiceView| {
        if names.is_empty() {
            service.spec.one_off.is_none()
        } else {
            names.contains(name)
        }
    };
    let all = view.into_iter().flat_map(|view| &view.services);
    Ok(all
        .filter(|(name, service)| wanted(name, service))
        .collect())
}

/// Like [`services`], but includes the containers of `orc run`. They can also be selected by container name.
pub fn with_one_offs<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    names: &[String],
) -> Outcome<Vec<(&'a String, &'a ServiceView)>> {
    let one_off_named = |name: &&String| {
        view.and_then(|view| {
            view.services.iter().find(|(_, service)| {
                let mut tasks = service.tasks.values();
                service.spec.one_off.is_some() && tasks.any(|task| task.container_name == **name)
            })
        })
    };
    let (one_offs, names): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| one_off_named(name).is_some());
    let mut found: Vec<_> = one_offs.iter().filter_map(one_off_named).collect();
    if names.is_empty() && !one_offs.is_empty() {
        return Ok(found);
    }
    let names: Vec<String> = names.into_iter().cloned().collect();
    found.extend(services(stack, view, &names)?);
    let belongs = |service: &ServiceView| {
        service
            .spec
            .one_off
            .as_ref()
            .is_some_and(|one_off| names.is_empty() || names.contains(&one_off.service))
    };
    found.extend(
        view.into_iter()
            .flat_map(|view| &view.services)
            .filter(|(_, service)| belongs(service)),
    );
    found.sort_by_key(|(name, _)| *name);
    found.dedup_by_key(|(name, _)| *name);
    Ok(found)
}

/// Returns a running task of a service: the replica with an index (`--index`), or the first. Paused tasks are rejected.
pub fn running<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    service: &str,
    index: Option<u32>,
) -> Outcome<&'a TaskView> {
    let (service, index) = with_index(view, service, index);
    first_running(
        services(stack, view, &[service.to_owned()])?,
        service,
        index,
    )
}

/// Like [`running`], but falls back to a container of `orc run` if no replica runs. It also accepts the name of one.
pub fn running_or_one_off<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    service: &str,
    index: Option<u32>,
) -> Outcome<&'a TaskView> {
    if index.is_some() || replica(view, service).is_some() {
        return running(stack, view, service, index);
    }
    let mut found = with_one_offs(stack, view, &[service.to_owned()])?;
    // The engine's own containers for jobs and backups are only found by their names.
    found.retain(|(name, candidate)| {
        let one_off = candidate.spec.one_off.as_ref();
        let is_run = name.starts_with(&format!("{service}-run-"))
            && view.is_some_and(|view| candidate.spec.job_of_run(&view.name).is_none());
        is_run || one_off.is_none_or(|one_off| one_off.service != service)
    });
    first_running(found, service, None)
}

fn first_running<'a>(
    found: Vec<(&'a String, &'a ServiceView)>,
    service: &str,
    index: Option<u32>,
) -> Outcome<&'a TaskView> {
    let tasks = found
        .into_iter()
        .flat_map(|(_, service)| service.tasks.values());
    let mut running: Vec<&TaskView> = tasks.filter(|task| task.task.is_alive()).collect();
    running.sort_by_key(|task| {
        (
            task.task.spec.one_off.is_some(),
            task.task.slot,
            !task.current,
        )
    });
    let picked = running
        .into_iter()
        .find(|task| index.is_none_or(|index| task.task.slot == index));
    let which = index.map_or_else(String::new, |index| format!(" as replica {index}"));
    match picked {
        // A command in a paused container would hang until the service is resumed.
        Some(task) if is_paused(task) => Err(Failure::new(format!(
            "service `{service}` is paused{which}"
        ))
        .hint(format!("resume it with `orc unpause {service}`"))),
        Some(task) => Ok(task),
        None => Err(
            Failure::new(format!("service `{service}` is not running{which}"))
                .hint(format!("run `orc why {service}` to find out why")),
        ),
    }
}

/// Returns a task of a service, running or not: the replica with an index, or the first. Containers of `orc run` are
/// found by container name.
pub fn container<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    service: &str,
    index: Option<u32>,
) -> Outcome<&'a TaskView> {
    let named = |task: &&TaskView| task.container_name == service && index.is_none();
    let mut all = view
        .into_iter()
        .flat_map(|view| view.services.values())
        .flat_map(|s| s.tasks.values());
    if let Some(task) = all.find(named) {
        return Ok(task);
    }
    let (service, index) = with_index(view, service, index);
    let found = services(stack, view, &[service.to_owned()])?;
    let tasks = found
        .into_iter()
        .flat_map(|(_, service)| service.tasks.values());
    let mut tasks: Vec<&TaskView> = tasks
        .filter(|task| task.task.container().is_some())
        .collect();
    tasks.sort_by_key(|task| (task.task.slot, task.task.is_successor(), !task.current));
    let picked = tasks
        .into_iter()
        .find(|task| index.is_none_or(|index| task.task.slot == index));
    picked.ok_or_else(|| {
        let which = index.map_or_else(String::new, |index| format!(" for replica {index}"));
        Failure::new(format!("service `{service}` has no container{which}"))
            .hint(format!("run `orc why {service}` to find out why"))
    })
}

/// Returns the tasks of a service; none if the stack or the service does not exist.
pub(crate) fn tasks_of<'a>(
    view: Option<&'a StackView>,
    name: &str,
) -> impl Iterator<Item = &'a TaskView> + use<'a> {
    let service = view.and_then(|view| view.services.get(name));
    service.into_iter().flat_map(|found| found.tasks.values())
}

/// Fails if a service has a paused container. No start would resume it, so it would only seem to run.
pub(crate) fn refuse_paused(view: &StackView, service: &str) -> Outcome {
    match tasks_of(Some(view), service).any(is_paused) {
        true => Err(
            Failure::new(format!("cannot start `{service}`: it is paused"))
                .hint(format!("resume it with `orc unpause {service}`")),
        ),
        false => Ok(()),
    }
}

pub(crate) fn is_paused(view: &TaskView) -> bool {
    let container = view.task.container();
    container.is_some_and(|container| container.state == ContainerState::Paused)
}

/// Adds the running services that restart with these according to the stored stack, directly or indirectly.
pub fn with_restarting_dependents(view: &StackView, names: &[String]) -> Vec<String> {
    let found = reachable(names, |dependency| {
        let restarts = |service: &ServiceView| {
            let depends = service.spec.compose.depends_on.get(dependency);
            depends.is_some_and(|depends| depends.restart)
                && !service.removing
                && service.run == RunState::Started
        };
        let dependents = view
            .services
            .iter()
            .filter(|(_, service)| restarts(service));
        dependents.map(|(name, _)| name.clone()).collect()
    });
    Vec::from_iter(found)
}

/// Adds the existing dependencies of these services, direct and indirect.
pub fn with_dependencies(view: &StackView, names: &[String]) -> BTreeSet<String> {
    let mut found = reachable(names, |name| {
        let service = view.services.get(name).into_iter();
        let all = service.flat_map(|service| &service.spec.compose.depends_on);
        let needed = all.filter(|(_, dependency)| dependency.required);
        needed.map(|(name, _)| name.clone()).collect()
    });
    found.retain(|name| view.services.contains_key(name));
    found
}

/// Splits `web-2` into service and index, unless an index is given.
fn with_index<'a>(
    view: Option<&'a StackView>,
    name: &'a str,
    index: Option<u32>,
) -> (&'a str, Option<u32>) {
    match replica(view, name) {
        Some((service, slot)) if index.is_none() => (service, Some(slot)),
        _ => (name, index),
    }
}

fn unknown(stack: &Stack, view: Option<&StackView>, name: &str) -> Failure {
    if let Some((service, _)) = replica(view, name) {
        return Failure::new(format!("`{name}` is a single replica"))
            .hint(format!("this command needs a whole service: `{service}`"));
    }
    let services = view.into_iter().flat_map(|view| &view.services);
    let existing = services
        .filter(|(_, service)| service.spec.one_off.is_none())
        .map(|(name, _)| name);
    let known: BTreeSet<&str> = stack
        .declared
        .iter()
        .chain(existing)
        .map(String::as_str)
        .collect();
    let failure = Failure::new(format!("no such service: {name}"));
    if known.is_empty() {
        return failure.hint("this stack is not running; `orc ls -a` lists all stacks");
    }
    failure.hint(compose_spec::unknown_name_hint("services", name, known))
}

#[cfg(test)]
#[path = "pick_tests.rs"]
mod tests;
