//! Adds the facts to the views of a manager of 0.5, which sends none. It derives them from the sequence of views, as
//! the state does from reports.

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
    /// Whether a view has arrived without facts.
    is_needed: bool,
}

impl Observer {
    /// Records the changes since the last view, and adds the facts to this one if it lacks them.
    pub fn complete(&mut self, stack: &mut StackView, now: Timestamp) {
        let mut tasks = stack
            .services
            .values()
            .flat_map(|service| service.tasks.values());
        self.is_needed |= tasks.any(|view| view.facts.is_none());
        if !self.is_needed {
            return;
        }
        self.copy_to(stack);
        if self.observe(stack, now) {
            self.copy_to(stack);
            self.excuse_faults(stack, now);
            self.copy_to(stack);
        }
    }

    fn copy_to(&self, stack: &mut StackView) {
        for service in stack.services.values_mut() {
            for (id, view) in &mut service.tasks {
                view.facts = Some(self.facts.get(id).cloned().unwrap_or_default());
            }
        }
    }

    /// Returns whether the facts have changed.
    fn observe(&mut self, stack: &StackView, now: Timestamp) -> bool {
        let mut known = std::mem::take(&mut self.containers);
        let mut containers = BTreeMap::new();
        let mut changed = Vec::new();
        let health = StackHealth::of(stack);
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
        let has_changed = !changed.is_empty();
        self.facts.extend(changed);
        has_changed
    }

    fn excuse_faults(&mut self, stack: &StackView, now: Timestamp) {
        let from = Timestamp(now.0.saturating_sub(EXCUSE_MS));
        let health = StackHealth::of(stack);
        let services = stack.services.iter().filter(|(_, service)| {
            service.replicas > 0 && !service.removing && service.spec.one_off.is_none()
        });
        let services = services.map(|(name, service)| (name.clone(), health.replicas(service)));
        let mut outages = Outages::of(services.clone(), now);
        let replicas = services.flat_map(|(_, replicas)| replicas.all);
        outages.mark_stuck(replicas.clone());
        for (id, excuse) in outages.excuses(replicas, from) {
            self.facts.entry(id).or_default().excuse(from, excuse);
        }
    }
}
