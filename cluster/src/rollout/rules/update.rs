//! Updates that replace a service's tasks a few at a time: their start, progress, pause and rollback.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::{Step, check_version, conflict};
use crate::task::rules::decision;
use crate::{
    Former, NetworkName, Refusal, Service, ServiceKey, ServiceSpec, StackName, State, TaskId,
    Update, UpdateState, UpdateStep, Version,
};

impl State {
    /// Returns whether the rollback of an update changes the image behind a name.
    #[must_use]
    pub fn returns_to_image(&self, failed: &ServiceSpec, previous: &ServiceSpec) -> bool {
        previous.compose.image == failed.compose.image
            && previous.image_id.is_some()
            && previous.image_id != failed.image_id
    }
}

impl Step<'_> {
    /// Returns the update that a service has after a new spec was applied. `replaced` means that its tasks will be
    /// replaced.
    pub(crate) fn update_of(
        &self,
        key: &ServiceKey,
        old: &Service,
        new: &Service,
        replaced: bool,
    ) -> Option<Update> {
        let has_no_tasks = self.state.tasks_of(key).next().is_none();
        if has_no_tasks || old.removing || new.run != crate::RunState::Started {
            return None;
        }
        if replaced {
            let mut update = Update::begin(self.state, old, new, self.at)?;
            // With `--force-recreate`, a request does not say whether its build has changed the image.
            let may_have_moved = new.newer_image || new.spec.compose.build.is_some();
            if may_have_moved && new.force_update != old.force_update {
                self.pin_running_image(key, &mut update.previous_spec);
            }
            return Some(update);
        }
        let update = old.update.clone()?;
        match update.state {
            UpdateState::Running => self.state.has_rolling_updates(new).then_some(update),
            UpdateState::RollingBack(_) => Some(update),
            // Applying the spec again resumes a paused update.
            UpdateState::Paused(_) => Update::begin(self.state, old, new, self.at),
            UpdateState::RolledBack(_) => None,
        }
    }

    /// Ties a spec to the image of its oldest container, because the name has moved to another one.
    fn pin_running_image(&self, key: &ServiceKey, spec: &mut Arc<ServiceSpec>) {
        let processors = self
            .state
            .nodes
            .values()
            .map(|node| &node.description.architecture);
        if spec.image_id.is_none() && BTreeSet::from_iter(processors).len() == 1 {
            let tasks = self
                .state
                .tasks_of(key)
                .filter(|task| task.is_wanted() && task.spec.hash == spec.hash);
            let images = tasks.filter_map(|task| Some((task.created_at, &task.container()?.image)));
            let oldest = images.filter(|(_, image)| !image.is_empty()).min();
            Arc::make_mut(spec).image_id = oldest.map(|(_, image)| image.as_str().into());
        }
    }

    pub(crate) fn step_update(
        &mut self,
        key: &ServiceKey,
        version: Version,
        step: UpdateStep,
    ) -> Result<(), Refusal> {
        let service = decision::find_service(self.state, key)?;
        check_version(|| format!("service {key}"), version, service.version)?;
        let mut service = service.clone();
        if step == UpdateStep::Withdraw {
            return self.withdraw_release(key, service);
        }
        let Some(update) = service.update.as_mut().filter(|update| update.is_active()) else {
            return Err(conflict(format!("service {key} is not being updated")));
        };
        let mut failure = None;
        match step {
            UpdateStep::Fail { slot, reason } => drop(update.failed.insert(slot, reason)),
            UpdateStep::Pause(reason) => update.state = UpdateState::Paused(reason),
            UpdateStep::RollBack(reason) if self.rollout_decides(&key.stack) => {
                update.state = UpdateState::Paused(reason)
            }
            UpdateStep::RollBack(reason) => {
                if update.state != UpdateState::Running {
                    return Err(conflict(format!(
                        "service {key} is already being rolled back"
                    )));
                }
                let mut restored = update.previous_spec.clone();
                let note = match self.state.keep_operator_state(key, &mut restored, true) {
                    Ok(note) => note,
                    Err(refusal) => {
                        let reason = format!("{reason}; cannot roll back: {refusal}");
                        return self.step_update(key, version, UpdateStep::Pause(reason));
                    }
                };
                self.note_late_rollback(key);
                let failed = std::mem::replace(&mut service.spec, restored);
                update.previous_spec = failed.clone();
                let mut notes = self.stay_in_update(key, &failed, &mut service.spec);
                notes.extend(note);
                failure = Some([vec![reason.clone()], notes].concat().join("; "));
                (update.state, update.started_at) = (UpdateState::RollingBack(reason), self.at);
                update.failed.clear();
                self.return_to_spec(key, &mut service, &failed);
                match self.state.repeats_on_rollback(key) {
                    true => service.has_migrated = false,
                    false => self.skip_previous_migration(key, &mut service),
                }
            }
            UpdateStep::Finish | UpdateStep::Withdraw => match &update.state {
                UpdateState::RollingBack(reason) => {
                    update.state = UpdateState::RolledBack(reason.clone());
                }
                _ => service.update = None,
            },
        }
        let is_finished = service.update.is_none();
        self.store_service(key, service);
        if let Some(failure) = failure {
            self.record_automatic_rollback(&key.stack, failure);
        }
        if is_finished {
            self.drop_unused_networks(&key.stack);
        }
        Ok(())
    }

    /// `orc up` returns once all replicas are replaced, so it may not report the rollback of such an update.
    fn note_late_rollback(&mut self, key: &ServiceKey) {
        if self.has_only_new_tasks(key)
            && let Some(history) = self.state.histories.get_mut(&key.stack)
        {
            history.assessment.is_late = true;
        }
    }

    fn has_only_new_tasks(&self, key: &ServiceKey) -> bool {
        let service = self.state.service(key);
        service.is_some_and(|service| {
            self.state
                .tasks_of(key)
                .all(|task| service.is_current(task))
        })
    }

    /// Ends the paused updates that have nothing left to replace, because their revision works after all.
    pub(crate) fn end_paused_updates(&mut self, stack: &StackName) {
        let is_paused = |update: &Update| matches!(update.state, UpdateState::Paused(_));
        let ended = self.state.judged_services(stack).filter(|(key, service)| {
            service.update.as_ref().is_some_and(is_paused) && self.has_only_new_tasks(key)
        });
        for (key, service) in Vec::from_iter(ended.map(|(key, service)| (key, service.clone()))) {
            self.store_service(
                &key,
                Service {
                    update: None,
                    ..service
                },
            );
            self.drop_unused_networks(stack);
        }
    }

    /// Completes a service that has got its previous spec back.
    fn return_to_spec(&self, key: &ServiceKey, service: &mut Service, failed: &ServiceSpec) {
        let spec = service.spec.clone();
        let has_other_image = self.state.returns_to_image(failed, &spec);
        match service
            .former
            .take_if(|former| former.spec.hash == spec.hash)
        {
            // The tasks of the old version still run, and are up to date again.
            Some(former) if has_other_image => service.restore(Former { spec, ..former }),
            Some(former) => service.restore(former),
            None => {
                crate::stack::rules::up::drop_stale_allocations(service, failed, &spec);
                // The hash of a spec does not depend on its image's id.
                if has_other_image {
                    self.outdate_tasks(key, service);
                    self.keep_tasks_with_image(key, service);
                }
            }
        }
    }

    /// Forces the replacement of all tasks. After a rollback, the failed ones have a higher count than their service.
    pub(crate) fn outdate_tasks(&self, key: &ServiceKey, service: &mut Service) {
        let counts = self.state.tasks_of(key).map(|task| task.force_update + 1);
        service.force_update = counts.fold(service.force_update, u64::max);
    }

    /// Clears the record of a rollback. The user has seen it when they send the next request for the service.
    pub(crate) fn forget_rollback(&mut self, key: &ServiceKey) {
        let is_rolled_back = |update: &Update| matches!(update.state, UpdateState::RolledBack(_));
        let service = self
            .state
            .service(key)
            .filter(|service| service.update.as_ref().is_some_and(is_rolled_back));
        if let Some(service) = service.cloned() {
            self.store_service(
                key,
                Service {
                    update: None,
                    ..service
                },
            );
        }
    }

    /// Makes the names and ports of the new version effective. This happens when the first task of the old version is
    /// replaced, or the last one is removed.
    pub(crate) fn end_former(&mut self, id: TaskId, replaced: bool) {
        let Some(task) = self.state.tasks.get(&id) else {
            return;
        };
        let key = task.service.clone();
        let Some(service) = self.state.service(&key).filter(|service| !service.removing) else {
            return;
        };
        let Some(former) = service
            .former
            .as_ref()
            .filter(|former| former.runs_as(task))
        else {
            return;
        };
        let has_other_tasks = || {
            self.state
                .tasks_of(&key)
                .any(|task| task.is_wanted() && former.runs_as(task))
        };
        if !replaced && has_other_tasks() {
            return;
        }
        let before = service.clone();
        // Decisions that are based on this version of the service are still valid, so its version stays.
        if let Some(service) = decision::service_mut(self.state, &key) {
            service.former = None;
            service.restarts_dependents = replaced;
        }
        self.state.lookup.remove_service(&key, &before);
        self.state.lookup.add_service(
            &key,
            &Service {
                former: None,
                ..before.clone()
            },
        );
        self.touch_nodes_in(before.networks());
        self.state.touched.capacity_freed = true;
        self.touch_service(&key);
        self.drop_unused_networks(&key.stack);
    }

    /// Restarts the dependents of a service with `restart: true` when the first replaced task was removed.
    pub(crate) fn restart_dependents_once(&mut self, key: &ServiceKey) {
        let Some(service) = decision::service_mut(self.state, key) else {
            return;
        };
        if std::mem::take(&mut service.restarts_dependents) && !service.removing {
            let options = service.stop_options.clone();
            self.restart_dependents_of(std::slice::from_ref(key), &options);
        }
    }

    /// Removes the networks that only the version before an update used.
    fn drop_unused_networks(&mut self, name: &StackName) {
        let Some(stack) = self.state.stacks.get_mut(name) else {
            return;
        };
        let used: BTreeSet<NetworkName> = stack
            .services
            .values()
            .filter(|service| !service.removing)
            .flat_map(Service::specs)
            .flat_map(|spec| spec.networks.keys().cloned())
            .collect();
        stack.networks.retain(|_, spec| used.contains(&spec.name));
        self.mark_unused_networks(name);
    }

    /// Marks the networks that the stack no longer declares for removal, and keeps those that it declares again.
    /// Returns whether a network changed.
    pub(crate) fn mark_unused_networks(&mut self, name: &StackName) -> bool {
        let Some(stack) = self.state.stacks.get(name) else {
            return false;
        };
        let declared: BTreeSet<&NetworkName> =
            stack.networks.values().map(|spec| &spec.name).collect();
        let own = |name: &NetworkName| {
            stack
                .networks
                .values()
                .any(|spec| spec.name == *name && !spec.compose.external)
        };
        let mut changed = Vec::new();
        for (network, value) in self
            .state
            .networks
            .select_mut(|network| network.removing || network.stack == *name)
        {
            let removing = !declared.contains(network);
            if value.removing && value.stack != *name && own(network) {
                value.stack = name.clone();
            }
            if value.stack == *name && value.removing != removing {
                value.removing = removing;
                value.version = self.version;
                changed.push(network.clone());
            }
        }
        changed
            .iter()
            .for_each(|network| self.touch_network(network));
        self.touch_other_stacks(name);
        self.update_shared_network() || !changed.is_empty()
    }

    /// Touches services of other stacks in the networks of this one: whether their network is outdated depends on the
    /// declaration of its owner.
    fn touch_other_stacks(&mut self, name: &StackName) {
        let state = &mut *self.state;
        let declared = state.stacks.get(name).into_iter();
        let declared = declared.flat_map(|stack| stack.networks.values().map(|spec| &spec.name));
        let owned = state
            .networks
            .values()
            .filter(|network| network.stack == *name);
        let networks = declared.chain(owned.map(|network| &network.spec.name));
        let services = networks.flat_map(|network| state.lookup.services_of_network(network));
        let others = services.filter(|service| service.stack != *name);
        state.touched.services.extend(others.cloned());
    }

    /// Keeps the network that all stacks share as long as one of them uses it. Returns whether that changed.
    pub(crate) fn update_shared_network(&mut self) -> bool {
        let name = NetworkName::shared();
        let mut stacks = self.state.stacks.values().filter(|stack| !stack.removing);
        let wanted = stacks.any(|stack| stack.networks.values().any(|spec| spec.name == name));
        let found = self
            .state
            .networks
            .get_mut(&name)
            .filter(|network| network.removing == wanted);
        let Some(network) = found else { return false };
        network.removing = !wanted;
        network.version = self.version;
        self.touch_network(&name);
        true
    }
}
