//! Derives the facts of a stack from a sequence of views, as the state does from reports. Views cannot carry them.

use std::collections::BTreeMap;

use super::{Facts, Outages, StackHealth};
use crate::limits::EXCUSE_MS;
use crate::view::StackView;
use crate::{ContainerStatus, TaskId, Timestamp};

/// What a command has seen of a stack while it waits.
#[derive(Debug, Default)]
pub struct Observer {
    facts: BTreeMap<TaskId, Facts>,
    containers: BTreeMap<TaskId, ContainerStatus>,
}

impl Observer {
    /// Returns what is known about the last view.
    #[must_use]
    pub fn health<'a>(&'a self, stack: &'a StackView) -> StackHealth<'a> {
        let mut health = StackHealth::of(stack);
        health.facts = Some(&self.facts);
        health
    }

    /// Records the changes since the last view.
    pub fn update(&mut self, stack: &StackView, now: Timestamp) {
        let mut known = std::mem::take(&mut self.containers);
        let mut containers = BTreeMap::new();
        let mut changed = Vec::new();
        let health = self.health(stack);
        for service in stack.services.values() {
            for (id, view) in &service.tasks {
                let mut container = known.remove(id);
                if container.as_ref() != view.task.container() && !containers.contains_key(id) {
                    let at = if container.is_some() {
                        now
                    } else {
                        view.task.status.at.min(now)
                    };
                    let facts = health
                        .replica(service, view)
                        .observe(container.as_ref(), at);
                    changed.extend(facts.map(|facts| (*id, facts)));
                    container = view.task.container().cloned();
                }
                containers.extend(container.map(|container| (*id, container)));
            }
        }
        self.facts.retain(|id, _| containers.contains_key(id));
        self.containers = containers;
        if !changed.is_empty() {
            self.facts.extend(changed);
            self.excuse_faults(stack, now);
        }
    }

    fn excuse_faults(&mut self, stack: &StackView, now: Timestamp) {
        let from = Timestamp(now.0.saturating_sub(EXCUSE_MS));
        let health = self.health(stack);
        let services = stack.services.iter().filter(|(_, service)| {
            service.replicas > 0 && !service.removing && service.spec.one_off.is_none()
        });
        let services = services.map(|(name, service)| (name.clone(), health.replicas(service)));
        let outages = Outages::of(services.clone(), now);
        for (id, excuse) in outages.excuses(services.flat_map(|(_, replicas)| replicas.all), from) {
            self.facts.entry(id).or_default().excuse(from, excuse);
        }
    }
}
