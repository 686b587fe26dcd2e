//! The parts of backups that change the state: targets, updates that wait for a backup, and the copies for tests.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::jobs::{BACKUP, JobKey, Snapshot, Target, WaitingUpdate};
use crate::{
    ApplyStack, Event, Refusal, RevisionOrigin, Rollout, RunState, Service, ServiceKey, StackName,
    State, StopOptions, Timestamp, Version, limits,
};

impl State {
    /// Refuses a backup without its target, and too many jobs.
    pub(crate) fn check_jobs(&self, request: &ApplyStack) -> Result<(), Refusal> {
        let services = request.spec.services.iter();
        let own = Vec::from_iter(
            services.filter(|(name, spec)| spec.has_jobs() && request.selects(name)),
        );
        // A rollback must be able to restore whatever ran before.
        if own.is_empty() || request.note.origin == RevisionOrigin::Rollback {
            return Ok(());
        }
        let others = self.jobs.len() - self.jobs_of(&request.spec.name).count();
        let new = own.iter().map(|(_, spec)| {
            spec.compose.jobs().map_or(0, |all| all.len())
                + 3 * spec.backup().iter().count()
                + spec.update_rule().iter().count()
        });
        if others + new.sum::<usize>() > limits::JOBS {
            return Err(conflict(format!(
                "there would be more than {} jobs, which is the limit",
                limits::JOBS
            )));
        }
        let mut targets = own
            .iter()
            .filter_map(|(name, spec)| Some((name, spec.backup()?.to)));
        match targets.find(|(_, to)| !self.targets.contains_key(to)) {
            Some((name, to)) => Err(conflict_with_hint(
                format!("service `{name}` sends its backups to `{to}`, which is not a target"),
                &match Vec::from_iter(self.targets.keys().map(String::as_str)).join("` or `") {
                    known if known.is_empty() => {
                        format!("run `orc backup target add {to} LOCATION`")
                    }
                    known => format!("use `{known}`, or run `orc backup target add {to} LOCATION`"),
                },
            )),
            None => Ok(()),
        }
    }

    /// Checks that a target with this name can be stored.
    ///
    /// # Errors
    /// The name is invalid, or there are too many targets.
    pub fn check_target(&self, name: &str) -> Result<(), Refusal> {
        if !compose_spec::is_job_name(name) {
            return Err(conflict(
                "the name of a target has 1 to 40 lower-case letters, digits, `-` and `_`"
                    .to_owned(),
            ));
        }
        match self.targets.len() >= limits::TARGETS && !self.targets.contains_key(name) {
            true => Err(conflict(format!(
                "there are {} targets, which is the limit",
                limits::TARGETS
            ))),
            false => Ok(()),
        }
    }

    /// Returns the backup that the new containers of a service wait for, and whether it has failed.
    #[must_use]
    pub fn awaited_backup<'a>(&'a self, key: &'a ServiceKey) -> Option<(&'a JobKey, bool)> {
        self.jobs_of(&key.stack).find_map(|(job, own)| {
            let update = own.update.as_ref()?;
            update
                .services
                .contains(&key.service)
                .then_some((job, update.has_failed))
        })
    }

    /// Returns whether an update changes a service since the revision that has written the data.
    pub(crate) fn brings_other_code(&self, request: &ApplyStack, update: &WaitingUpdate) -> bool {
        let history = self.histories.get(&request.spec.name);
        let specs = history
            .and_then(|history| Some(history.services(history.revision(update.revision)?)))
            .into_iter()
            .flatten();
        let hashes = BTreeMap::from_iter(specs.map(|(name, spec, _)| (name.as_str(), &spec.hash)));
        update.services.iter().any(|name| {
            let hash = request.spec.services.get(name).map(|spec| &spec.hash);
            request.force_recreate.contains(name) || hashes.get(name.as_str()).copied() != hash
        })
    }

    /// Prepares the backup of a single machine for another machine. Its services wait for their data there.
    pub fn leave_machine(&mut self, at: Timestamp) {
        let version = Version(self.index.0 + 1);
        let mut step = Step {
            state: self,
            at,
            version,
            events: BTreeSet::new(),
        };
        step.distrust_volumes();
        step.distrust_jobs();
        for node in Vec::from_iter(step.state.nodes.keys().copied()) {
            step.forget_node(node);
        }
        self.index = version;
    }
}

impl Step<'_> {
    pub(crate) fn set_target(
        &mut self,
        name: String,
        target: Option<Target>,
    ) -> Result<(), Refusal> {
        let key = JobKey::of_target(&name).service;
        match target {
            Some(target) => {
                self.state.check_target(&name)?;
                self.state.targets.insert(name, target);
            }
            None => {
                let uses = |own: &Service| {
                    !own.removing && own.spec.backup().is_some_and(|rule| rule.to == name)
                };
                if let Some((user, _)) = self.state.services().find(|(_, own)| uses(own)) {
                    let message = format!("{} sends its backups to `{name}`", user.describe());
                    return Err(conflict_with_hint(message, "change its `x-backup` first"));
                }
                let object = format!("target `{name}`");
                self.state
                    .targets
                    .remove(&name)
                    .ok_or(Refusal::NotFound { object })?;
            }
        }
        self.sync_jobs(&key);
        self.events.insert(Event::Files);
        Ok(())
    }

    /// Notes where a backup job has just saved its data, and makes the target's copy of the state follow.
    pub(crate) fn record_backup(&mut self, key: &JobKey, run: &crate::jobs::Run) {
        let Some(crate::jobs::Work::Backup(rule)) = self.state.work_of(key) else {
            return;
        };
        if let Some(of_state) = self.state.jobs.get_mut(&JobKey::of_target(&rule.to)) {
            of_state.is_outdated = true;
        }
        let location = self.state.repository_location(&key.service);
        // The backup before an update reads the mounts of the old container.
        let task = run.place.and_then(|(task, _)| self.state.tasks.get(&task));
        let places = self.state.service(&key.service).map(|service| {
            // The current spec names its places with templates, as listings do.
            let old = task.filter(|task| task.spec.hash != service.spec.hash);
            let spec = old.map_or(&service.spec, |task| &task.spec);
            self.state.places_in_backup(&key.service, service, spec)
        });
        if let Some(job) = self.state.jobs.get_mut(key) {
            job.saved_to = location;
            job.saved_places = places;
        }
    }

    /// Returns the update that a request begins, if its stack has a backup that may have to come first.
    pub(crate) fn update_of_request(&self, request: &ApplyStack) -> Option<WaitingUpdate> {
        let (state, stack) = (&*self.state, &request.spec.name);
        let revision = state.histories.get(stack)?.newest()?.number;
        let mut specs = request.spec.services.values();
        if !specs.any(|spec| spec.has_jobs()) && state.jobs_of(stack).next().is_none() {
            return None;
        }
        let is_new = |(name, spec): &(&String, &std::sync::Arc<crate::ServiceSpec>)| {
            let old = state.service(&ServiceKey::new(stack, name));
            let is_replaced = |old: &Service| {
                old.spec.hash != spec.hash || request.force_recreate.contains(*name)
            };
            let takes_spec = |old| !request.no_recreate || self.adds_replicas(name, old, request);
            request.selects(name) && old.is_none_or(|old| is_replaced(old) && takes_spec(old))
        };
        let services = request.spec.services.iter().filter(is_new);
        let services = services.map(|(name, _)| name.clone()).collect();
        Some(WaitingUpdate {
            revision,
            services,
            has_failed: false,
        })
    }

    /// Makes an update wait for each backup with `before_update`. Any service may migrate the data of another.
    /// Returns whether that changes something.
    pub(crate) fn await_backups(&mut self, request: &ApplyStack, update: &WaitingUpdate) -> bool {
        let (stack, mut changed) = (&request.spec.name, false);
        for (name, rule) in self.state.backups_of(stack) {
            let key = JobKey::new(&ServiceKey::new(stack, &name), BACKUP);
            if !rule.before_update || self.replays_skipped_backup(&key, request, update) {
                continue;
            }
            let state = &*self.state;
            let mut update = update.clone();
            // After `orc down`, all services are part of the update, even if the file is the same.
            let lacks_container = state.lacks_used_container(&key.service);
            let newest = state
                .histories
                .get(stack)
                .and_then(|history| history.revision(update.revision));
            let has_run_newest = newest.is_some_and(|newest| newest.rollout == Rollout::Succeeded);
            let is_needed = !state.is_drill()
                && !update.services.is_empty()
                && (!lacks_container
                    || state.node_with_data(&key.service).is_some()
                        && (!has_run_newest || state.brings_other_code(request, &update)));
            // Its first container must not start during the backup of its files.
            if lacks_container && !state.is_replicated(&key.service) {
                update.services.insert(name);
            }
            let Some(job) = self.state.jobs.get_mut(&key) else {
                continue;
            };
            let old = job.update.clone();
            match &mut job.update {
                _ if request.note.origin == RevisionOrigin::Rollback => job.update = None,
                Some(waiting) => {
                    waiting.services.extend(update.services);
                    waiting.has_failed = false;
                }
                None => job.update = is_needed.then_some(update),
            }
            let is_new = job.update != old;
            self.release_update(&key, is_new);
            changed |= is_new;
        }
        changed
    }

    /// Lets the update that waits for a backup go ahead. Returns whether there was one.
    pub(crate) fn stop_awaiting_backup(&mut self, key: &JobKey) -> bool {
        let job = self.state.jobs.get_mut(key);
        let was_awaited = job.is_some_and(|job| job.update.take().is_some());
        self.release_update(key, was_awaited);
        was_awaited
    }

    /// Repeats a service's failed backup that an update waits for, because a restart or a restore may fix the cause.
    pub(crate) fn retry_awaited_backup(&mut self, service: &ServiceKey) {
        let key = JobKey::new(service, BACKUP);
        if let Some(job) = self.state.jobs.get_mut(&key)
            && let Some(update) = job.update.as_mut().filter(|update| update.has_failed)
        {
            update.has_failed = false;
            self.release_update(&key, true);
            self.events.insert(Event::Jobs);
        }
    }

    /// Makes the scheduler look at a stack again, if the wait for one of its backups has changed.
    pub(crate) fn release_update(&mut self, key: &JobKey, has_changed: bool) {
        if has_changed && self.state.stacks.contains_key(&key.service.stack) {
            self.touch_services_of(&key.service.stack);
            self.touch_stack(&key.service.stack);
        }
    }

    pub(crate) fn start_again(&mut self, key: &ServiceKey) {
        let is_stopped = |own: &Service| !own.removing && matches!(own.run, RunState::Stopped(_));
        if self.state.service(key).is_some_and(is_stopped) {
            self.set_service_run(key, RunState::Started);
            self.request_start(key);
            self.start_former(key);
        }
    }

    pub(crate) fn start_copy(
        &mut self,
        stack: &StackName,
        backups: &BTreeMap<String, Snapshot>,
        only_dumps: bool,
    ) -> Result<(), Refusal> {
        let mut request = self.state.copy_of(stack, backups);
        let dumps = backups
            .iter()
            .filter(|(_, own)| only_dumps && own.is_dump());
        let dumps = dumps.map(|(name, _)| name);
        // A replicated database may need other services to start, such as etcd.
        let replicated = dumps
            .clone()
            .filter(|name| self.state.is_replicated(&ServiceKey::new(stack, name)));
        let needed = match replicated.clone().next() {
            Some(_) => self.state.needed_in_copy(stack, replicated),
            None => BTreeSet::new(),
        };
        let started = dumps
            .chain(needed)
            .filter(|name| request.spec.services.contains_key(*name));
        request.services = started.cloned().collect();
        self.apply_stack(request, crate::access::Deployer::Engine)?;
        for (name, snapshot) in backups.iter().filter(|_| !only_dumps) {
            if !self.state.is_replicated(&ServiceKey::new(stack, name)) {
                self.restart_after_load(&ServiceKey::new(&stack.copy(), name), snapshot);
            }
        }
        Ok(())
    }

    /// Removes the copy of a stack with all its data, also if only its volumes exist.
    pub(crate) fn remove_copy(&mut self, copy: &StackName) {
        let prefix = format!("{copy}_");
        for (_, volume) in self
            .state
            .volumes
            .select_mut(|own| own.spec.name.0.starts_with(&prefix))
        {
            (volume.stack, volume.tracking.is_undeclared) = (copy.clone(), false);
        }
        self.forget_homes(|stack, _| stack == copy);
        let options = StopOptions {
            signal: None,
            grace_ms: Some(0),
        };
        // It fails only if there is nothing to remove.
        let _ = self.remove_stack(copy, true, None, &options);
    }
}
