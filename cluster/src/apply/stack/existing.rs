//! The effect of `--no-recreate`, `create` and `restart --no-deps` on services that exist.

use std::sync::Arc;

use crate::apply::Step;
use crate::{
    ApplyStack, ClusterVersion, RunAction, RunState, Service, ServiceKey, ServiceSpec, Task,
};

/// The spec and the size of a service whose containers stay.
pub(super) struct Kept {
    pub(super) spec: Arc<ServiceSpec>,
    pub(super) replicas: u32,
}

/// Returns the number of replicas of a service with a new spec. `scaled` is the number that the request asks for.
pub(super) fn replicas(
    old: Option<&Service>,
    spec: &ServiceSpec,
    scaled: Option<u32>,
    kept: Option<Kept>,
) -> u32 {
    match (scaled, old) {
        // The scheduler assigns the slots to nodes.
        (_, Some(old)) if spec.is_global() && old.spec.is_global() => old.replicas,
        (Some(0), _) => 0,
        (Some(replicas), _) => spec.within_range(replicas),
        (None, Some(old)) if spec.autoscale().is_some() && !old.removing => {
            spec.within_range(old.replicas)
        }
        (None, _) => kept.map_or_else(|| spec.replicas(), |kept| kept.replicas),
    }
}

impl Step<'_> {
    fn knows_any_order(&self) -> bool {
        self.state.cluster_version >= ClusterVersion::ANY_ORDER
    }

    /// Returns what `--no-recreate` keeps of a service, or `None` if the new spec applies.
    pub(super) fn kept(
        &self,
        old: &Service,
        spec: &ServiceSpec,
        request: &ApplyStack,
    ) -> Option<Kept> {
        if !request.no_recreate || old.removing {
            return None;
        }
        let mut kept = Kept {
            spec: old.spec.clone(),
            replicas: old.replicas,
        };
        if !self.knows_any_order() || old.is_skipped() {
            return Some(kept);
        }
        kept.replicas = old.wanted_slots().next_back()?;
        // All replicas have one spec, so further ones can follow the file only if it has not changed.
        if old.spec.hash == spec.hash {
            kept.replicas = kept.replicas.max(spec.replicas());
        }
        // Dependencies are not a property of containers.
        if old.spec.compose.depends_on != spec.compose.depends_on {
            let own = &mut Arc::make_mut(&mut kept.spec).compose;
            own.depends_on.clone_from(&spec.compose.depends_on);
        }
        Some(kept)
    }

    /// Takes back a forced replacement for the tasks that have the requested image already. A rollback finds such tasks if
    /// the failed update has not reached them.
    pub(in crate::apply) fn keep_tasks_with_image(&self, key: &ServiceKey, new: &mut Service) {
        let Some(image) = new
            .spec
            .image_id
            .as_ref()
            .filter(|_| self.knows_any_order())
        else {
            return;
        };
        let has_image = |task: &Task| {
            task.container()
                .is_some_and(|own| crate::pinned::images(image).any(|id| id == own.image))
        };
        let tasks = || {
            let all = self.state.tasks_of(key);
            all.filter(|task| task.is_wanted() && task.spec.hash == new.spec.hash)
        };
        let counts = tasks().filter(|task| has_image(task));
        let count = counts.map(|task| task.force_update).max();
        let is_clean = |count: &u64| tasks().all(|t| t.force_update != *count || has_image(t));
        let Some(count) = count.filter(is_clean) else {
            return;
        };
        new.force_update = count;
        let spec = new.spec.clone();
        let is_back = |former: &mut crate::Former| {
            former.force_update == count && former.spec.hash == spec.hash
        };
        if let Some(former) = new.former.take_if(is_back) {
            new.restore(crate::Former { spec, ..former });
        }
    }

    /// Keeps the containers that `create` adds or replaces from starting. `is_restored` means that the new spec is that of
    /// the containers which still run.
    pub(super) fn stop_new_slots(
        &self,
        old: Option<&Service>,
        new: &mut Service,
        is_restored: bool,
        request: &ApplyStack,
    ) {
        let Some(old) = old.filter(|_| request.no_start && self.knows_any_order()) else {
            return;
        };
        let is_same =
            is_restored || old.spec.hash == new.spec.hash && old.force_update == new.force_update;
        let stopped = RunState::Stopped(request.stop_options.clone());
        let run_of = |slot| match is_same && old.wants_slot(slot) {
            true => (slot, old.run_of(slot).clone()),
            false => (slot, stopped.clone()),
        };
        let slots = (1..=new.replicas).filter(|slot| new.has_slot(*slot));
        let (started, others): (Vec<_>, Vec<_>) = slots
            .map(run_of)
            .partition(|(_, run)| *run == RunState::Started);
        match (started.is_empty(), &new.run) {
            (false, _) => new.stopped_slots = others.into_iter().collect(),
            (true, RunState::Stopped(_)) => new.stopped_slots.clear(),
            (true, _) => new.set_run(stopped),
        }
    }

    /// Returns the services that `create` stops, because it replaces a dependency with `restart: true` and does not start it.
    pub(super) fn dependents_to_stop(&self, request: &ApplyStack) -> Vec<ServiceKey> {
        if !request.no_start || request.no_recreate || !self.knows_any_order() {
            return Vec::new();
        }
        let key = |name: &String| ServiceKey::new(&request.spec.name, name);
        let is_replaced = |name: &String| {
            let spec = request.spec.services.get(name);
            let Some((old, spec)) = self.state.service(&key(name)).zip(spec) else {
                return false;
            };
            let has_changed = old.spec.hash != spec.hash || request.force_recreate.contains(name);
            request.selects(name) && has_changed && old.wanted_slots().next().is_some()
        };
        let dependents = request.spec.services.iter().filter(|(name, spec)| {
            let mut dependencies = spec.compose.depends_on.iter();
            request.selects(name) && dependencies.any(|(name, on)| on.restart && is_replaced(name))
        });
        dependents.map(|(name, _)| key(name)).collect()
    }

    /// Lets containers that have never run start with `restart --no-deps`, like those that have. The caller knows the
    /// dependencies from the file, and the stored ones may be outdated.
    pub(in crate::apply) fn skip_dependencies(
        &mut self,
        key: &ServiceKey,
        action: &RunAction,
        has_slot: impl Fn(u32) -> bool,
    ) {
        let state = &*self.state;
        let applies = matches!(action, RunAction::RestartNoDeps(_)) && self.knows_any_order();
        // The gate also holds a task back while its predecessor runs, or while its data moves.
        let waits_for_dependencies = |task: &&Task| {
            let mut volumes = state.volumes_of(task);
            task.is_wanted()
                && !task.is_successor()
                && volumes.all(|volume| volume.tracking.moving.is_none())
        };
        let tasks = state
            .tasks_of(key)
            .filter(|task| applies && has_slot(task.slot))
            .filter(waits_for_dependencies);
        for (id, version) in Vec::from_iter(tasks.map(|task| (task.id, task.version))) {
            // This cannot fail: the task exists with that version.
            let _ = self.open_gate(id, version);
        }
    }
}
