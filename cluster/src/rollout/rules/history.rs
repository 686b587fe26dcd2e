//! Adds revisions to the history of a stack, and records their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::AuditResult;
use crate::apply::{Step, conflict};
use crate::rollout::RolloutProgress;
use crate::rollout::history::{Content, RevisionOrigin};
use crate::{
    ApplyStack, History, Refusal, RevisionNote, Rollout, ServiceKey, ServiceSpec, StackName, State,
    Timestamp, limits,
};

/// What a stack was like before a change.
#[derive(Default)]
pub(crate) struct Before {
    /// The progress of its newest revision, if that was being applied or watched.
    progress: Option<RolloutProgress>,
    /// See [`State::broken_services`].
    broken: BTreeMap<String, String>,
    /// The services whose new containers were waiting for a backup, or could not be created.
    untried: BTreeSet<String>,
}

impl Step<'_> {
    /// Records the facts that a change will overwrite, but that decide the results of revisions.
    pub(crate) fn before_change(&self, name: &StackName, origin: &RevisionOrigin) -> Before {
        let state = &*self.state;
        let progress = match state.histories.get(name) {
            Some(history) if history.is_rolling_out() => Some(state.judged_progress(name, self.at)),
            _ => state.suspicion(name, self.at).map(RolloutProgress::Failed),
        };
        let is_untried = |(key, service): &(ServiceKey, &crate::Service)| {
            let mut tasks = state
                .tasks_of(key)
                .filter(|task| service.has_version_of(task));
            state.awaited_backup(key).is_some()
                || service.size() > 0
                    && !tasks.any(|task| task.status.phase >= crate::Phase::Prepared)
        };
        let mut untried = BTreeSet::new();
        if *origin == RevisionOrigin::Rollback {
            let services = state.services_of_revision(name).filter(is_untried);
            untried.extend(services.map(|(key, _)| key.service));
        }
        Before {
            progress,
            untried,
            broken: state.broken_services(name, *origin == RevisionOrigin::Rollback, self.at),
        }
    }

    /// Adds a revision if a request has changed the spec of its stack. Returns whether it did.
    pub(crate) fn record_request(&mut self, request: &ApplyStack, mut before: Before) -> bool {
        self.record_left_places(request);
        let name = &request.spec.name;
        if request.is_withdrawal {
            self.keep_blame(name, &mut before);
        }
        let content = content(self.state, name);
        let new_images = &request.newer_images;
        let history = self.state.histories.entry(name.clone()).or_default();
        let was_removed = history.removed_at.take().is_some();
        if !request.config_files.is_empty() {
            history.config_files.clone_from(&request.config_files);
        }
        let restores = request.note.origin == RevisionOrigin::Rollback && was_removed;
        if history.is_newest(&content) && new_images.is_empty() && !restores {
            if let Some(last) = history.revisions.last_mut()
                && was_removed
                && last.rollout != Rollout::Succeeded
            {
                last.rollout = Rollout::Running(String::new());
            }
            // The user has accepted a rollback by deploying the restored release.
            let was_late = !request.partial && std::mem::take(&mut history.assessment.is_late);
            self.state
                .lookup
                .update_history(name, self.state.histories.get(name));
            return was_removed || was_late;
        }
        self.add_revision(name, content, new_images, request.note.clone(), before);
        if let Some(history) = self.state.histories.get_mut(name) {
            if !request.images.is_empty() {
                history.remember_images(&request.images);
            }
            if request.is_automatic_update() {
                history.mark_automatic_update();
            }
        }
        // The rest that `down` leaves of a stack must not become the target of a rollback.
        if request.spec.services.is_empty()
            && let Some(history) = self.state.histories.get_mut(name)
            && let Some(newest) = history.revisions.last_mut()
        {
            newest.rollout = Rollout::Replaced;
            self.state.lookup.update_history(name, Some(history));
        }
        true
    }

    /// Adds a revision for a stack that has run without a history.
    pub(crate) fn start_history(&mut self, name: &StackName, config_files: Vec<String>) {
        let is_ready = self.state.rollout_progress(name, self.at) == RolloutProgress::Ready;
        let content = content(self.state, name);
        self.add_revision(
            name,
            content,
            &BTreeSet::new(),
            RevisionNote::default(),
            Before::default(),
        );
        let history = self.state.histories.entry(name.clone()).or_default();
        (history.config_files, history.removed_at) = (config_files, None);
        let number = history.newest().map_or(1, |newest| newest.number);
        (self.state.lookup).update_history(name, self.state.histories.get(name));
        if is_ready {
            // The scheduler would wait for stopped services. This cannot fail: the revision was just added.
            let _ = self.finish_rollout(name, number);
        }
    }

    /// Adds a revision after a service returned to its previous spec (`failure_action: rollback`).
    pub(crate) fn record_automatic_rollback(&mut self, name: &StackName, failure: String) {
        self.audit_rollout(name, AuditResult::Failed);
        let content = content(self.state, name);
        let note = RevisionNote::automatic_rollback(failure);
        let mut before = self.before_change(name, &note.origin);
        self.keep_blame(name, &mut before);
        self.add_revision(name, content, &BTreeSet::new(), note, before);
        self.touch_stack(name);
    }

    /// For a revision that undoes only a part of the last one: the other services keep their excuse or their blame.
    fn keep_blame(&self, name: &StackName, before: &mut Before) {
        before
            .broken
            .retain(|service, _| self.state.is_excused(&ServiceKey::new(name, service)));
    }

    fn add_revision(
        &mut self,
        name: &StackName,
        content: Content,
        new_images: &BTreeSet<String>,
        note: RevisionNote,
        before: Before,
    ) {
        self.forget_old_histories();
        if note.origin == RevisionOrigin::Rollback {
            self.outdate_saved_states(name);
            // Its sync would deploy the commit again.
            self.withdraw_update(name);
        }
        let images = running_images(self.state, name);

        let unchanged = before.broken.into_iter().filter(|(service, version)| {
            let service = self.state.service(&ServiceKey::new(name, service));
            service.is_some_and(|service| service.version_id() == *version)
        });
        let excused = unchanged.map(|(service, _)| service).collect();
        let history = self.state.histories.entry(name.clone()).or_default();
        record_images(history, images);
        if let Some((last, failure)) = history.revisions.last_mut().zip(note.failure.clone()) {
            last.rollout = Rollout::RolledBack(failure);
        }
        end_rollout(history, before.progress);
        history.assessment.is_late &= note.failure.is_some();
        history.add(content, new_images, note, self.at);
        history.record_replaced_images(&before.untried);
        history.assessment.excused = excused;
        self.state
            .lookup
            .update_history(name, self.state.histories.get(name));
    }

    /// Records that all services of a stack have reached its newest revision.
    pub(crate) fn finish_rollout(
        &mut self,
        name: &StackName,
        revision: u64,
    ) -> Result<(), Refusal> {
        let images = running_images(self.state, name);
        let watch = self.new_watch(name);
        let history = self.state.histories.get_mut(name);
        let is_current = |history: &&mut History| {
            let has_failed = history.is_undecided() && history.assessment.watch.is_none();
            (history.is_rolling_out() || has_failed) && history.has_newest(revision)
        };
        let Some(history) = history.filter(is_current) else {
            return Err(conflict(format!(
                "revision r{revision} of stack `{name}` is not being applied"
            )));
        };
        record_images(history, images);
        if let Some(last) = history.revisions.last_mut() {
            last.rollout = Rollout::Succeeded;
        }
        history.assessment.watch = watch;
        history.assessment.route_fault = None;
        self.state
            .lookup
            .update_history(name, self.state.histories.get(name));
        self.end_paused_updates(name);
        self.touch_stack(name);
        self.audit_rollout(name, AuditResult::Succeeded);
        Ok(())
    }

    /// Records the images that the first containers of a stack have chosen, without waiting for the end of its rollout.
    pub(crate) fn record_chosen_images(&mut self, name: &StackName) {
        let mut images = running_images(self.state, name);
        if let Some(history) = self.state.histories.get_mut(name) {
            let newest = history.newest();
            let is_open = |service: &String| Some(newest?.services.get(service)?.image.is_none());
            images.retain(|(service, _), _| is_open(service) == Some(true));
            record_images(history, images);
        }
    }

    /// Records that a stack will be removed. Its history remains for a while, unless the user removes all data.
    /// Returns whether there was a history to remove.
    pub(crate) fn end_history(&mut self, name: &StackName, forget: bool) -> bool {
        let images = running_images(self.state, name);
        let before = self.before_change(name, &RevisionOrigin::Up);

        let at = self.at;
        if forget {
            let removed = self.state.histories.remove(name).is_some();
            self.state.lookup.update_history(name, None);
            return removed;
        }
        if let Some(history) = self.state.histories.get_mut(name) {
            record_images(history, images);
            end_rollout(history, before.progress);
            history.guard = None;
            history.removed_at.get_or_insert(at);
        }
        self.state
            .lookup
            .update_history(name, self.state.histories.get(name));
        false
    }

    /// Removes the histories of stacks that were removed long ago.
    fn forget_old_histories(&mut self) {
        let at = self.at;
        let is_recent = |removed_at: Timestamp| at.ms_since(removed_at) < limits::HISTORY_MS;
        self.state
            .histories
            .retain(|_, history| history.removed_at.is_none_or(is_recent));
        self.forget_unused_rights();
    }
}

impl State {
    /// Returns the history of a stack with what is known about its newest revision now.
    #[must_use]
    pub fn history(&self, name: &StackName, now: Timestamp) -> Option<History> {
        let mut history = self.histories.get(name)?.clone();
        if history.removed_at.is_none() {
            record_images(&mut history, running_images(self, name));
            if let Some(Rollout::Running(text)) =
                history.revisions.last_mut().map(|last| &mut last.rollout)
            {
                self.judged_progress(name, now).reason().clone_into(text);
            }
        }
        Some(history)
    }
}

/// Records that the newest revision no longer runs. `progress` is its last progress.
fn end_rollout(history: &mut History, progress: Option<RolloutProgress>) {
    let was_watched = history.assessment.watch.take().is_some();
    history.assessment.excused.clear();
    history.assessment.silences = Default::default();
    history.assessment.route_fault = None;
    let Some(last) = history.revisions.last_mut() else {
        return;
    };
    match last.rollout {
        Rollout::Running(_) => {}
        Rollout::Succeeded if was_watched => {}
        _ => return,
    }
    last.rollout = match progress {
        Some(
            RolloutProgress::Failed(reason)
            | RolloutProgress::Blocked(reason)
            | RolloutProgress::Restarting(reason),
        ) => Rollout::Failed(reason),
        Some(RolloutProgress::Ready) => Rollout::Succeeded,
        None if was_watched => Rollout::Succeeded,
        _ => Rollout::Replaced,
    };
    if last.rollout == Rollout::Succeeded {
        history.assessment.unproven.insert(last.number);
    }
}

/// Returns what a stack runs, without one-offs and services that are being removed.
fn content(state: &State, name: &StackName) -> Content {
    let Some(stack) = state.stacks.get(name) else {
        return Content::default();
    };
    let services = stack.services.iter();
    let services =
        services.filter(|(_, service)| !service.removing && service.spec.one_off.is_none());
    let services: BTreeMap<String, Arc<ServiceSpec>> = services
        .map(|(name, service)| (name.clone(), service.spec.clone()))
        .collect();
    // During an update, the stack also has networks and volumes that only the old version uses.
    let uses_network = |name| {
        services
            .values()
            .any(|spec| spec.networks.contains_key(name))
    };
    let uses_volume = |name| {
        services
            .values()
            .any(|spec| spec.volumes.values().any(|used| used == name))
    };
    let networks = stack
        .networks
        .iter()
        .filter(|(_, spec)| uses_network(&spec.name));
    let volumes = stack
        .volumes
        .iter()
        .filter(|(_, spec)| uses_volume(&spec.name));
    Content {
        networks: networks
            .map(|(key, spec)| (key.clone(), spec.clone()))
            .collect(),
        volumes: volumes
            .map(|(key, spec)| (key.clone(), spec.clone()))
            .collect(),
        services,
    }
}

/// Returns the ids of the images that the newest containers of each service were created from, with the hash of the
/// service's spec.
fn running_images(state: &State, name: &StackName) -> BTreeMap<(String, String), String> {
    let services = state
        .stacks
        .get(name)
        .into_iter()
        .flat_map(|stack| stack.services.keys());
    let newest = state
        .histories
        .get(name)
        .and_then(|history| history.newest());
    // In a mixed cluster, a container has only one of the images that its revision names. And an id that a manager has
    // chosen must not give way to a worker's claim, because managers later trust it for the name of the image.
    let is_fixed = |service: &String| {
        let image = newest.and_then(|newest| newest.services.get(service)?.image.as_ref());
        image.is_some_and(|image| {
            image.is_digest() || image.is_per_architecture() || state.cluster.is_some()
        })
    };
    let mut images = BTreeMap::new();
    for service in services.filter(|service| !is_fixed(service)) {
        let mut tasks: Vec<_> = state.tasks_of(&ServiceKey::new(name, service)).collect();
        tasks.sort_by_key(|task| (task.created_at, task.id));
        for task in tasks {
            let image = task.container().map(|container| &container.image);
            if let Some(image) = image.filter(|image| !image.is_empty()) {
                images.insert((service.clone(), task.spec.hash.clone()), image.clone());
            }
        }
    }
    images
}

/// Records the images of the newest revision. They are known only once its containers exist.
fn record_images(history: &mut History, images: BTreeMap<(String, String), String>) {
    let Some(newest) = history.revisions.last_mut() else {
        return;
    };
    for (name, service) in &mut newest.services {
        let hash = history
            .specs
            .get(&service.spec)
            .map(|spec| spec.hash.clone());
        if let Some(image) = hash.and_then(|hash| images.get(&(name.clone(), hash))) {
            service.image = Some(image.as_str().into());
        }
    }
}
