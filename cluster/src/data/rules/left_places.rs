//! Records the places that services leave, and keeps rollbacks away from outdated or deleted ones.
//!
//! See `cluster/src/data/left.rs`.

use std::sync::Arc;

use crate::apply::{Step, conflict_with_hint};
use crate::data::storage::{PGDATA, replacements};
use crate::rollout::history::Content;
use crate::stack::rules::up::former_key;
use crate::{
    ApplyStack, ClusterVersion, Comparison, DataMove, History, LeftData, LeftPlace, Place, Refusal,
    RevisionOrigin, ServiceKey, ServiceSpec, ServiceVersion, StackName, State, Volume, VolumeName,
};

/// What a rollback does about the directories that have moved since its revision.
#[derive(Default)]
struct Adaptation {
    /// A sentence for the user about each of them.
    notes: Vec<String>,
    /// One of those that stay where they are.
    kept: Option<DataMove>,
    /// The data in the others.
    left: Vec<LeftData>,
}

impl State {
    pub(crate) fn compare<T>(
        &self,
        history: &History,
        request: &ApplyStack,
        work: impl FnOnce(&Comparison<'_>) -> T,
    ) -> T {
        let anonymous = |key: &ServiceKey| -> Vec<&Volume> {
            let volumes = self.attached_volumes(key, None);
            volumes.map(|(_, volume)| volume).collect()
        };
        let mut comparison = Comparison::new(history, request, &request.images, &anonymous);
        comparison.guesses = self.earlier_data_rules.map(|earlier| &earlier.guesses);
        work(&comparison)
    }

    /// Returns whether a volume has the only copy of data that a service has left behind.
    pub(crate) fn has_left_data(&self, stack: &StackName, volume: &VolumeName) -> bool {
        let (history, whole) = (self.histories.get(stack), Place::Volume(volume.clone()));
        let mut left = history.into_iter().flat_map(|history| &history.left_places);
        left.any(|left| !left.is_outdated && whole.contains(&left.place))
            || (history.iter().flat_map(|history| &history.left_data))
                .any(|left| whole.contains(&left.place))
    }

    /// Refuses a rollback that brings a service back on data that a user has given up, as after its move to another stack.
    pub(super) fn check_returning_services(&self, kind: &crate::ChangeKind) -> Result<(), Refusal> {
        let crate::ChangeKind::ApplyStack(request) = kind else {
            return Ok(());
        };
        let stack = self.stacks.get(&request.spec.name);
        let Some(stack) = stack.filter(|stack| {
            !stack.services.is_empty() && request.note.origin == RevisionOrigin::Rollback
        }) else {
            return Ok(());
        };
        let is_given_up = |name: &&VolumeName| {
            let volume = self
                .volumes
                .get(*name)
                .filter(|volume| volume.spec.has_one_home());
            volume.is_some_and(|volume| volume.node.is_none() && !volume.further_nodes.is_empty())
                && self.users_of_volume(name).is_empty()
        };
        let added = request
            .spec
            .services
            .iter()
            .filter(|(name, _)| request.selects(name) && !stack.services.contains_key(*name));
        for (name, spec) in added {
            if let Some(volume) = spec
                .volumes
                .values()
                .filter(|name| spec.writes_to_volume(name))
                .find(is_given_up)
            {
                return Err(conflict_with_hint(
                    format!(
                        "the rollback would start `{name}` on `{volume}`, whose data was given up with `orc volume forget`"
                    ),
                    "if that copy is the right one, add the service to the Compose file again",
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn is_deleted(&self, place: &Place) -> bool {
        let (Place::Volume(name) | Place::Checkout(name, _)) = place else {
            return false;
        };
        self.volumes.get(name).is_none_or(|volume| {
            let has_device = !volume.spec.compose.driver_opts.is_empty();
            volume.removing || volume.nodes().next().is_none() && !has_device
        })
    }

    /// Returns whether a place may have data that the user has not given up.
    fn may_have_data(&self, place: &Place) -> bool {
        let Place::Volume(name) = place else {
            return true;
        };
        self.volumes.get(name).is_some_and(|volume| {
            volume.node.is_some() || !volume.spec.compose.driver_opts.is_empty()
        })
    }

    /// Returns whether the newest revision has moved a service to a place on which it has not started yet.
    fn has_never_started(&self, history: &History, key: &ServiceKey, place: &Place) -> bool {
        let newest = history.newest().map(|newest| newest.number);
        let mut left = history.left_places.iter();
        left.any(|left| left.leads_to(place) && Some(left.revision) == newest)
            && self.tasks_of(key).next().is_some()
            && self.tasks_of(key).all(|task| !task.has_run())
    }

    /// Returns whether a rollback would lead to an outdated copy, or to a volume that was deleted.
    fn must_stay(&self, history: &History, moved: &DataMove) -> bool {
        let is_copied_here = |old: &Place| {
            let newest = history.newest_copy(old);
            newest != old
                && (moved.from.place.contains(newest) || moved.recorded_as(&moved.from) == newest)
        };
        match &moved.to {
            Some(to) if is_copied_here(&to.place) || is_copied_here(moved.recorded_as(to)) => true,
            _ if !moved.is_remembered() || !self.may_have_data(&moved.from.mount) => false,
            Some(to) => self.is_deleted(&to.mount),
            None => (history.left_places.iter()).any(|left| {
                left.leads_to(moved.recorded_as(&moved.from)) && self.is_deleted(&left.place)
            }),
        }
    }

    /// Returns whether a rollback with data replaces the files to which a directory returns.
    fn is_restored(&self, key: &ServiceKey, moved: &DataMove) -> bool {
        let rollback = self.rollbacks.get(&key.stack);
        let Some(plan) = rollback.and_then(|rollback| rollback.plan.as_ref()) else {
            return false;
        };
        let mounts_it = |spec: &Arc<ServiceSpec>| {
            let volumes = spec.volumes.values().cloned().map(Place::Volume);
            let mut places = spec.places().map(|(_, place)| place).chain(volumes);
            places.any(|place| moved.to.as_ref().is_some_and(|to| to.mount == place))
        };
        let services = &plan.request.spec.services;
        (plan.backups.keys())
            .any(|name| *name == key.service || services.get(name).is_some_and(mounts_it))
    }

    /// Adapts the restored spec of a service. `last` is its version before the rollback.
    fn adapt_restored(
        &self,
        comparison: &Comparison<'_>,
        last: ServiceVersion<'_>,
        (key, restored): (&ServiceKey, &mut Arc<ServiceSpec>),
        outcome: &mut Adaptation,
    ) {
        let (history, name) = (comparison.history, &key.service);
        let old_key = &ServiceKey::new(&key.stack, last.name);
        // The old version keeps writing until the new one is prepared.
        let former = self.service(old_key).and_then(|old| old.former.as_ref());
        let current = former.map_or(last, |former| ServiceVersion::new(last.name, &former.spec));
        let original = restored.clone();
        let target = ServiceVersion::new(name, &original);
        if comparison.has_same_storage(current, target) {
            return;
        }
        for moved in replacements(comparison.moves_between(current, target)) {
            let place = &moved.from.place;
            let is_restored = self.is_restored(key, &moved);
            // A restore puts only the files of its own mounts into the trash.
            let is_replaced = (moved.to.as_ref()).is_some_and(|to| to.mount == moved.from.mount);
            if is_restored && (is_replaced || !moved.knows_image)
                || self.has_never_started(history, old_key, moved.recorded_as(&moved.from))
            {
                continue;
            }
            // Anonymous volumes belong to the name of their service.
            let mount = current.spec.mount_at(&moved.from.target);
            let can_stay = old_key == key || mount.is_some_and(|mount| mount.source.is_some());
            if can_stay && !is_restored && self.must_stay(history, &moved) {
                Arc::make_mut(restored).keep_directory(current.spec, &moved);
                let adapted = comparison.storage(ServiceVersion::new(name, restored), current);
                let is_elsewhere = moved.is_database
                    && moved.knows_image
                    && (adapted.database_files()).is_none_or(|files| files.place != *place);
                let keeps_image = is_elsewhere || self.needs_new_image(old_key, &moved);
                if keeps_image {
                    Arc::make_mut(restored).keep_server(current.spec, is_elsewhere);
                }
                let image = match keeps_image {
                    true if restored.compose.command != original.compose.command => {
                        "its image, its command and "
                    }
                    true => "its image and ",
                    false => "",
                };
                let note = format!("`{name}` keeps {image}`{place}`, which has its current data");
                outcome.notes.push(note);
                outcome.kept = Some(moved);
            } else if moved.is_written && moved.is_remembered() {
                outcome.left.push(moved.left_data(None));
                let to = moved.to.as_ref().map(|to| format!("`{}`", to.place));
                outcome.notes.push(format!(
                    "`{name}` returns to {}, without what it has written to `{place}`",
                    to.as_deref().unwrap_or("empty storage")
                ));
            }
        }
        if *restored != original {
            self.rehash(old_key, current.spec, Arc::make_mut(restored));
        }
    }

    /// Returns whether another version of a database server has written the files. The old one may not open them.
    fn needs_new_image(&self, key: &ServiceKey, moved: &DataMove) -> bool {
        let changes_path = (moved.to.as_ref()).is_some_and(|to| to.target != moved.from.target);
        moved.is_database
            && moved.is_written
            && moved.changes_image
            && (changes_path || !self.has_not_come_up(key))
    }

    fn has_not_come_up(&self, key: &ServiceKey) -> bool {
        self.service(key)
            .is_some_and(|service| self.replicas(key, service).has_not_come_up())
    }

    /// Gives an adapted spec a hash that keeps the current containers if it describes them.
    fn rehash(&self, key: &ServiceKey, current: &ServiceSpec, adapted: &mut ServiceSpec) {
        let image = adapted
            .image_id
            .clone()
            .map(String::from)
            .unwrap_or_default();
        let mut containers = self.tasks_of(key).filter_map(|task| task.container());
        let has_same_image = adapted.image_id == current.image_id
            || containers.all(|container| container.image == image);
        let as_current = ServiceSpec {
            hash: current.hash.clone(),
            image_id: current.image_id.clone(),
            external: current.external.clone(),
            ..adapted.clone()
        };
        if has_same_image && as_current == *current {
            adapted.hash = as_current.hash;
            adapted.external = as_current.external;
            return;
        }
        let compose = &adapted.compose;
        let mut parts = vec![image.as_str(), compose.image.as_deref().unwrap_or_default()];
        parts.extend(adapted.volumes.values().map(|name| name.0.as_str()));
        parts.extend(compose.environment.get(PGDATA).and_then(Option::as_deref));
        for mount in &compose.volumes {
            let subpath = mount
                .volume
                .as_ref()
                .and_then(|volume| volume.subpath.as_deref());
            parts.push(&mount.target);
            parts.extend(mount.source.as_deref().into_iter().chain(subpath));
        }
        adapted.hash = crate::hash::mix(&adapted.hash, &parts);
    }
}

impl ServiceSpec {
    /// Makes a restored spec find a directory where the current one does.
    fn keep_directory(&mut self, current: &Self, moved: &DataMove) {
        let targets = [Some(&moved.from), moved.to.as_ref()].map(|end| end.map(|end| &end.target));
        let is_replaced = |mount: &compose_spec::Mount| targets.contains(&Some(&mount.target));
        let mounts = &mut self.compose.volumes;
        let index = mounts.iter().position(is_replaced).unwrap_or(mounts.len());
        mounts.retain(|mount| !is_replaced(mount));
        if let Some(mount) = current.mount_at(&moved.from.target) {
            mounts.insert(index.min(mounts.len()), mount.clone());
            let named = mount.source.as_ref();
            if let Some((key, name)) = named.and_then(|key| current.volumes.get_key_value(key)) {
                self.volumes.insert(key.clone(), name.clone());
            }
            self.relative_paths |= current.relative_paths;
        }
        let is_mounted = |key: &String| {
            mounts
                .iter()
                .any(|mount| mount.source.as_ref() == Some(key))
        };
        self.volumes.retain(|key, _| is_mounted(key));
        if moved.is_database {
            let environment = &mut self.compose.environment;
            environment.remove(PGDATA);
            let chosen = current.compose.environment.get(PGDATA).cloned();
            environment.extend(chosen.map(|chosen| (PGDATA.to_owned(), chosen)));
        }
    }

    /// Makes a restored spec run the current image, and its command if that may choose the directory.
    fn keep_server(&mut self, current: &Self, with_command: bool) {
        let compose = &current.compose;
        self.compose.image.clone_from(&compose.image);
        self.compose.build.clone_from(&compose.build);
        self.image_id.clone_from(&current.image_id);
        if with_command {
            self.compose.entrypoint.clone_from(&compose.entrypoint);
            self.compose.command.clone_from(&compose.command);
        }
    }
}

/// Makes a request declare exactly the volumes that its adapted services mount.
fn declare_volumes(request: &mut ApplyStack, history: &History) {
    let services = request.spec.services.values();
    let mounted = Vec::from_iter(services.flat_map(|spec| &spec.volumes));
    let declared = &mut request.spec.volumes;
    declared.retain(|_, volume| mounted.iter().any(|(_, name)| **name == volume.name));
    for (key, name) in mounted {
        let revisions = history.revisions.iter().rev();
        let mut earlier = revisions.flat_map(|revision| revision.volumes.values());
        if declared.values().all(|volume| volume.name != *name)
            && let Some(volume) = earlier.find(|volume| volume.name == *name)
        {
            let key = former_key(key, &name.0, declared.contains_key(key));
            declared.insert(key, volume.clone());
        }
    }
}

impl Step<'_> {
    fn history_with_places(&self, stack: &StackName) -> Option<&History> {
        let history = self.state.histories.get(stack);
        history.filter(|_| !self.state.predates(ClusterVersion::V0_5))
    }

    /// Makes a rollback keep services on the newest copy of their data. Its message says what has moved.
    pub(crate) fn stay_with_data(&self, request: &mut ApplyStack) -> Result<(), Refusal> {
        let stack = request.spec.name.clone();
        let history = self.history_with_places(&stack);
        let Some(history) = history.filter(|_| request.note.origin == RevisionOrigin::Rollback)
        else {
            return Ok(());
        };
        let (mut services, mut outcome) = (request.spec.services.clone(), Adaptation::default());
        self.state.compare(history, request, |comparison| {
            let selected = services
                .iter_mut()
                .filter(|(name, _)| request.selects(name));
            for (name, spec) in selected {
                let key = ServiceKey::new(&stack, name);
                for last in comparison.predecessors(ServiceVersion::new(name, spec)) {
                    self.state
                        .adapt_restored(comparison, last, (&key, spec), &mut outcome);
                }
            }
        });
        request.spec.services = services;
        request.left_data.extend(outcome.left);
        for note in outcome.notes {
            request.note.add_note(&note);
        }
        let Some(DataMove { service, from, .. }) = outcome.kept else {
            return Ok(());
        };
        declare_volumes(request, history);
        let content = Content {
            services: request.spec.services.clone(),
            networks: request.spec.networks.clone(),
            volumes: request.spec.volumes.clone(),
        };
        let runs = history.removed_at.is_none() && !self.state.is_rolling_back(&stack);
        // Without a new revision, a failed rollout would be rolled back again and again.
        match runs && history.is_newest(&content) {
            true => Err(conflict_with_hint(
                format!(
                    "the rollback would only move `{service}` away from its current data in `{}`",
                    from.place
                ),
                &format!(
                    "to roll back anyway, first run `{}`, which deletes no files",
                    from.mount.forget_command()
                ),
            )),
            false => Ok(()),
        }
    }

    /// Does the same for a service whose update is rolled back, and records its moves. Returns notes for the user.
    pub(crate) fn stay_in_update(
        &mut self,
        key: &ServiceKey,
        failed: &Arc<ServiceSpec>,
        restored: &mut Arc<ServiceSpec>,
    ) -> Vec<String> {
        let mut outcome = Adaptation::default();
        let mut request = ApplyStack::empty(&key.stack);
        if let Some(history) = self.history_with_places(&key.stack) {
            let failed = ServiceVersion::new(&key.service, failed);
            self.state.compare(history, &request, |comparison| {
                self.state
                    .adapt_restored(comparison, failed, (key, restored), &mut outcome);
            });
        }
        (request.partial, request.left_data) = (true, outcome.left);
        (request.spec.services).insert(key.service.clone(), restored.clone());
        self.record_left_places(&request);
        outcome.notes
    }

    /// Records the places that a request leaves, before it becomes a revision.
    pub(crate) fn record_left_places(&mut self, request: &ApplyStack) {
        let Some(history) = self.history_with_places(&request.spec.name) else {
            return;
        };
        let moves = (self.state).compare(history, request, |comparison| comparison.moves());
        let has_changes =
            !(moves.is_empty() && request.left_data.is_empty() && history.left_data.is_empty());
        for moved in &moves {
            self.remember_node(&moved.from.mount);
        }
        if has_changes && let Some(history) = self.state.histories.get_mut(&request.spec.name) {
            history.record_left_data(&moves, request);
            history.record_moves(moves, request);
        }
    }

    /// Ends the effect of `orc volume forget` on a volume that a service has left. Otherwise, a service that returns
    /// could start on another node, with an empty volume of that name.
    fn remember_node(&mut self, left: &Place) {
        let Place::Volume(name) = left else { return };
        let volume = self.state.volumes.get(name);
        let is_forgotten = volume.is_some_and(|volume| {
            let has_one_copy = volume.node.is_none() && volume.further_nodes.len() == 1;
            has_one_copy && volume.nodes().all(|node| self.state.is_up(node))
        });
        if is_forgotten {
            self.change_volume(name, |volume| {
                volume.node = volume.further_nodes.pop_first();
            });
        }
    }

    /// Ends the effect of `orc volume forget` on the volumes of a container that has just started.
    pub(crate) fn remember_nodes_of(&mut self, id: crate::TaskId) {
        let task = self.state.tasks.get(&id).filter(|task| task.is_serving());
        let volumes = task.into_iter().flat_map(|task| {
            self.state
                .volumes_of(task)
                .filter(|volume| volume.node.is_none() && volume.is_on(task.node))
        });
        for name in Vec::from_iter(volumes.map(|volume| volume.spec.name.clone())) {
            self.remember_node(&Place::Volume(name));
        }
    }

    /// Records that an import or a restore has put data into a place. The places that led to it are outdated now.
    pub(crate) fn record_filled(&mut self, place: &Place) {
        let is_settled = |left: &LeftData| {
            (left.successor.as_ref()).is_some_and(|successor| place.contains(successor))
        };
        for (_, history) in
            (self.state.histories).select_mut(|history| history.left_data.iter().any(is_settled))
        {
            history.left_data.retain(|left| !is_settled(left));
        }
        let is_affected = |left: &LeftPlace| place.contains(&left.place) || left.leads_to(place);
        let histories = &mut self.state.histories;
        for (_, history) in
            histories.select_mut(|history| history.left_places.iter().any(is_affected))
        {
            history
                .left_places
                .retain(|left| !place.contains(&left.place));
            for left in &mut history.left_places {
                left.is_outdated |= left.leads_to(place);
            }
        }
    }

    /// Stops listing the data that services have left at a place or below it, and returns its places.
    pub(crate) fn forget_left_data(&mut self, place: &Place) -> Vec<Place> {
        let is_meant = |left: &LeftData| place.contains(&left.place);
        let (mut stacks, mut places) = (Vec::new(), Vec::new());
        for (stack, history) in
            (self.state.histories).select_mut(|history| history.left_data.iter().any(is_meant))
        {
            places.extend(
                history
                    .left_data
                    .extract_if(.., |left| is_meant(left))
                    .map(|left| left.place),
            );
            stacks.push(stack.clone());
        }
        for stack in &stacks {
            self.touch_stack(stack);
            self.events.insert(crate::Event::Files);
        }
        places
    }

    /// Lets services return to the places that they have left for one whose data the user has given up.
    pub(crate) fn allow_return_from(&mut self, place: &Place) {
        let is_affected = |own: &History| own.left_places.iter().any(|left| left.leads_to(place));
        for (_, history) in self.state.histories.select_mut(is_affected) {
            history.left_places.retain(|left| !left.leads_to(place));
        }
    }
}
