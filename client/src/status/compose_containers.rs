//! Shows the containers that Docker Compose created through Docker's API as part of their project's stack.
//!
//! The engine stores these containers in the standalone stack. Commands get a view in which they are replicas and
//! one-offs of the project, and so need no special cases for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::view::{ServiceView, StackView};
use cluster::{ComposeLabels, RunState, ServiceKey, StackName, Version};

use crate::Client;
use crate::failure::Outcome;

/// The note that `ps` and `why` show for such a replica.
const NOTE: &str = "created by Docker Compose; `orc up` replaces it";

/// A standalone container that has a place in a Compose project.
pub(crate) struct ComposeContainer<'a> {
    /// The container's service in the standalone stack, by which requests name it.
    pub(crate) handle: &'a String,
    pub(crate) view: &'a ServiceView,
    pub(crate) labels: ComposeLabels,
}

impl ComposeContainer<'_> {
    /// Returns the container's current name.
    pub(crate) fn name(&self) -> &str {
        let name = self.view.spec.compose.container_name.as_deref();
        name.unwrap_or(self.handle)
    }

    /// Returns the container's slot in the merged view.
    pub(crate) fn slot(&self) -> u32 {
        match self.labels.is_one_off {
            true => 1,
            false => self.labels.slot,
        }
    }

    /// Returns the name of the container's service in the merged view. A one-off is a service of its own.
    pub(crate) fn service(&self) -> &str {
        let ServiceKey { stack, service } = &self.labels.service;
        let prefix = format!("{stack}-{service}-");
        match self.labels.is_one_off {
            false => service,
            true if self.name().starts_with(&prefix) => &self.name()[stack.0.len() + 1..],
            // A name that the user has chosen could be that of a service.
            true => self.handle,
        }
    }
}

fn all(standalone: Option<&StackView>) -> impl Iterator<Item = ComposeContainer<'_>> {
    let services = standalone.into_iter().flat_map(|view| &view.services);
    services.filter_map(|(handle, view)| {
        let labels = view.spec.compose_labels()?;
        Some(ComposeContainer {
            handle,
            view,
            labels,
        })
    })
}

/// Returns the containers of a project among those of the standalone stack.
pub(crate) fn of_project<'a>(
    standalone: Option<&'a StackView>,
    project: &str,
) -> Vec<ComposeContainer<'a>> {
    let containers = all(standalone).filter(|found| found.labels.service.stack.0 == project);
    containers.collect()
}

/// Returns a stack with the containers of its project added, or `None` if there are none.
pub(crate) fn merge(
    stored: Option<&StackView>,
    containers: &[ComposeContainer<'_>],
) -> Option<StackView> {
    let name = &containers.first()?.labels.service.stack;
    let mut merged = stored.cloned().unwrap_or_else(|| StackView {
        name: name.clone(),
        version: Version::default(),
        removing: false,
        services: BTreeMap::new(),
        networks: BTreeMap::new(),
        volumes: BTreeMap::new(),
        config_files: Vec::new(),
        maintenance: None,
    });
    for container in containers {
        let mut added = in_project(container);
        let service = container.service();
        if let Some(existing) = merged.services.remove(service) {
            added = combine(existing, added);
        }
        merged.services.insert(service.to_owned(), added);
    }
    Some(merged)
}

/// Returns a service of the project that has only this container.
fn in_project(container: &ComposeContainer<'_>) -> ServiceView {
    let labels = &container.labels;
    let slot = container.slot();
    let mut view = container.view.clone();
    let spec = Arc::make_mut(&mut view.spec);
    spec.one_off = spec.one_off.take().filter(|_| labels.is_one_off);
    if let Some(one_off) = &mut spec.one_off {
        one_off.service.clone_from(&labels.service.service);
    }
    for task in view.tasks.values_mut().map(|view| &mut view.task) {
        task.service = ServiceKey::new(&labels.service.stack, container.service());
        task.slot = slot;
        task.spec = view.spec.clone();
        task.warning = (!labels.is_one_off).then(|| NOTE.to_owned());
    }
    for port in &mut view.ports {
        port.slot = Some(slot);
    }
    let pending = std::mem::take(&mut view.pending).into_values();
    view.pending = pending.map(|wait| (slot, wait)).collect();
    let run = view.run.clone();
    set_runs(&mut view, [(slot, run)].into());
    view
}

/// Returns a service with the containers of both views.
fn combine(existing: ServiceView, added: ServiceView) -> ServiceView {
    if existing.tasks.is_empty() && runs(&existing).is_empty() {
        return added;
    }
    let mut all_runs = runs(&existing);
    for (slot, run) in runs(&added) {
        // While Compose replaces a container, its slot has a stopped and a new one.
        if all_runs.get(&slot) != Some(&RunState::Started) {
            all_runs.insert(slot, run);
        }
    }
    let mut combined = existing;
    combined.removing &= added.removing;
    combined.tasks.extend(added.tasks);
    combined.pending.extend(added.pending);
    combined.ports.extend(added.ports);
    set_runs(&mut combined, all_runs);
    combined
}

/// Returns the slots that should have a container, each with whether it should run.
fn runs(service: &ServiceView) -> BTreeMap<u32, RunState> {
    let all = (1..=service.replicas).map(|slot| (slot, service.run_of(slot).clone()));
    all.filter(|(_, run)| *run != RunState::Absent).collect()
}

/// Reverses [`runs`].
fn set_runs(service: &mut ServiceView, runs: BTreeMap<u32, RunState>) {
    let started = runs.values().find(|run| **run == RunState::Started);
    let common = started.or(runs.values().next()).cloned();
    service.run = common.unwrap_or(RunState::Absent);
    service.replicas = runs.keys().next_back().copied().unwrap_or(0);
    let run_of = |slot| (slot, runs.get(&slot).cloned().unwrap_or(RunState::Absent));
    // A container that is being removed may be beyond the last replica.
    let occupied = service.tasks.values().map(|view| view.task.slot);
    let slots = (1..=service.replicas).chain(occupied).map(run_of);
    service.stopped_slots = slots.filter(|(_, run)| *run != service.run).collect();
}

impl Client {
    /// Returns a stack with the containers that Docker Compose created for the project of that name.
    pub async fn project(&mut self, name: &str) -> Outcome<Option<StackView>> {
        let mut other = self.clone();
        let (stored, standalone) = tokio::try_join!(self.stack(name), other.standalone())?;
        let merged = merge(stored.as_ref(), &of_project(standalone.as_ref(), name));
        Ok(merged.or(stored))
    }

    /// Returns all stacks as [`Client::project`] does, including projects that only Docker Compose has started.
    pub async fn projects(&mut self) -> Outcome<Vec<StackView>> {
        let mut other = self.clone();
        let (stored, standalone) = tokio::try_join!(self.list(None), other.standalone())?;
        let mut stacks = BTreeMap::from_iter(stored.into_iter().map(|own| (own.name.clone(), own)));
        let projects = all(standalone.as_ref()).map(|found| found.labels.service.stack);
        for name in BTreeSet::from_iter(projects) {
            let merged = merge(stacks.get(&name), &of_project(standalone.as_ref(), &name.0));
            stacks.extend(merged.map(|view| (name, view)));
        }
        Ok(stacks.into_values().collect())
    }

    /// Returns the stack that has the containers of Docker's API.
    pub async fn standalone(&mut self) -> Outcome<Option<StackView>> {
        self.stack(&StackName::standalone().0).await
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ContainerState, OneOff, StopOptions};

    use super::*;
    use crate::status::task_text::tests::{service, stack, task};

    /// Returns a running standalone container of the service `web`.
    fn standalone(id: u64, name: &str, number: &str, one_off: &str) -> ServiceView {
        let mut view = service(1, vec![task(id, Some(ContainerState::Running))]);
        let spec = Arc::make_mut(&mut view.spec);
        spec.compose.container_name = Some(name.to_owned());
        spec.one_off = Some(OneOff {
            service: "container".to_owned(),
            auto_remove: false,
            standalone: Some(Box::default()),
        });
        let labels = [
            ("project", "shop"),
            ("service", "web"),
            ("config-hash", "0"),
            ("container-number", number),
            ("oneoff", one_off),
        ];
        let label =
            |(name, value): (&str, &str)| (format!("com.docker.compose.{name}"), value.to_owned());
        spec.compose.labels = labels.map(label).into();
        view
    }

    #[test]
    fn containers_of_compose_become_replicas_and_one_offs() {
        let mut from_image = standalone(9, "other", "1", "False");
        let labels = &mut Arc::make_mut(&mut from_image.spec).compose.labels;
        labels.remove("com.docker.compose.config-hash");
        let standalone = stack(vec![
            ("a", standalone(7, "shop-web-3", "3", "False")),
            ("b", standalone(8, "shop-web-run-1f", "", "True")),
            ("c", from_image),
        ]);
        let containers = of_project(Some(&standalone), "shop");
        let mut web = service(1, vec![task(1, Some(ContainerState::Exited))]);
        web.run = RunState::Stopped(StopOptions::default());
        let stopped = web.run.clone();
        let merged = merge(Some(&stack(vec![("web", web)])), &containers).unwrap();

        assert_eq!(
            Vec::from_iter(merged.services.keys()),
            ["web", "web-run-1f"]
        );
        let web = &merged.services["web"];
        let slots = Vec::from_iter(web.tasks.values().map(|view| view.task.slot));
        assert_eq!((web.replicas, slots), (3, vec![1, 3]));
        let runs = [1, 2, 3].map(|slot| web.run_of(slot).clone());
        assert_eq!(runs, [stopped, RunState::Absent, RunState::Started]);
        let one_off = merged.services["web-run-1f"].spec.one_off.as_ref();
        assert_eq!(one_off.unwrap().service, "web");
        assert!(merge(None, &of_project(Some(&standalone), "blog")).is_none());
    }
}
