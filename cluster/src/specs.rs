//! Stores and sends the spec of many tasks once. Each task contains only its hash.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{ServiceKey, ServiceSpec, State, Task};

/// The hash of a whole spec. Unlike [`ServiceSpec::hash`], it includes the attributes that do not affect a container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpecId(pub Arc<str>);

impl ServiceSpec {
    /// Returns the hash under which the spec is stored.
    #[must_use]
    pub fn id(&self) -> SpecId {
        SpecId(crate::sha256(crate::json(self))[..32].into())
    }
}

impl<Spec> Task<Spec> {
    /// Replaces the spec with its hash, or the hash with its spec.
    pub fn with_spec<New>(self, spec: New) -> Task<New> {
        Task {
            id: self.id,
            service: self.service,
            slot: self.slot,
            spec,
            node: self.node,
            endpoints: self.endpoints,
            desired: self.desired,
            gate: self.gate,
            generation: self.generation,
            restart_options: self.restart_options,
            status: self.status,
            force_update: self.force_update,
            volume_renewals: self.volume_renewals,
            replaces: self.replaces,
            outdated: self.outdated,
            foreign: self.foreign,
            exclusive: self.exclusive,
            refused_generation: self.refused_generation,
            moves_to: self.moves_to,
            survives_reboots: self.survives_reboots,
            warning: self.warning,
            created_at: self.created_at,
            ready_at: self.ready_at,
            version: self.version,
        }
    }
}

/// The specs of each service's tasks, with the number of those tasks. Each spec is hashed once.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct UsedSpecs(BTreeMap<ServiceKey, Vec<UsedSpec>>);

#[derive(Clone, Debug, PartialEq)]
struct UsedSpec {
    id: SpecId,
    spec: Arc<ServiceSpec>,
    tasks: usize,
}

impl UsedSpec {
    fn is_of(&self, task: &Task) -> bool {
        Arc::ptr_eq(&self.spec, &task.spec) || self.spec == task.spec
    }
}

impl UsedSpecs {
    pub(crate) fn add(&mut self, task: &Task) {
        let mut known = self.0.get_mut(&task.service).into_iter().flatten();
        if let Some(used) = known.find(|used| used.is_of(task)) {
            used.tasks += 1;
            return;
        }
        let (id, spec) = (task.spec.id(), task.spec.clone());
        let specs = self.0.entry(task.service.clone()).or_default();
        let position = specs.partition_point(|used| used.id < id);
        specs.insert(position, UsedSpec { id, spec, tasks: 1 });
    }

    pub(crate) fn remove(&mut self, task: &Task) {
        let Some(specs) = self.0.get_mut(&task.service) else {
            return;
        };
        specs.retain_mut(|used| {
            used.tasks -= usize::from(used.is_of(task));
            used.tasks > 0
        });
        if specs.is_empty() {
            self.0.remove(&task.service);
        }
    }

    /// Returns the hash of a task's spec, if a task of its service has this spec.
    pub(crate) fn id_of(&self, task: &Task) -> Option<&SpecId> {
        let mut known = self.0.get(&task.service)?.iter();
        known.find(|used| used.is_of(task)).map(|used| &used.id)
    }

    pub(crate) fn stored(&self, task: &Task) -> Task<SpecId> {
        let id = self.id_of(task).cloned().unwrap_or_else(|| task.spec.id());
        task.clone().with_spec(id)
    }
}

impl State {
    /// Returns a task with the hash of its spec.
    #[must_use]
    pub fn stored_task(&self, task: &Task) -> Task<SpecId> {
        self.lookup.specs.stored(task)
    }

    /// Returns the specs of all tasks, once for each service that has such a task.
    pub fn task_specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        self.lookup
            .specs
            .0
            .values()
            .flatten()
            .map(|used| &used.spec)
    }
}
