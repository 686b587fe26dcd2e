//! What happens to anonymous volumes when their containers are removed or renewed.

use crate::apply::Step;
use crate::{
    ApplyStack, ClusterVersion, Detachment, RevisionOrigin, Service, ServiceKey, SlotOwner, Task,
    Version, VolumeName,
};

impl Step<'_> {
    /// Keeps the anonymous volumes of a forgotten task for its slot, unless the user has asked for their removal.
    pub(crate) fn release_anonymous(&mut self, task: &Task) {
        self.remember_last_slot(task);
        let is_renewed = self
            .state
            .service(&task.service)
            .is_some_and(|service| task.volume_renewals < service.volume_renewals);
        if is_renewed
            || task
                .spec
                .one_off
                .as_ref()
                .is_some_and(|one_off| one_off.auto_remove)
        {
            return self.remove_unused(&task.service, Some(task.slot), |owner| {
                owner.generation == task.volume_renewals
            });
        }
        for name in task.status.volumes.iter().filter(|_| task.has_run()) {
            let owner = self
                .state
                .volumes
                .get_mut(name)
                .and_then(|volume| volume.tracking.owner.as_mut());
            if let Some(owner) = owner.filter(|owner| owner.service == task.service) {
                owner.released = self.version;
                self.touch_volume(name);
            }
        }
    }

    /// Lets the containers that a user adds to a service start with new anonymous volumes, as in Docker Compose. Nobody
    /// would notice that an unattended change has lost the old ones, so its containers inherit them.
    pub(crate) fn detach_anonymous(
        &mut self,
        key: &ServiceKey,
        new: &Service,
        request: Option<&ApplyStack>,
    ) {
        let is_typed = request.is_none_or(|request| {
            request.note.origin == RevisionOrigin::Up && !request.not_started.contains(&key.service)
        });
        let old = self.state.service(key);
        let existing = old.map_or(0, Service::existing_replicas);
        let grows = existing == 0 || !new.spec.is_global() && existing < new.replicas;
        let is_empty = new.replicas == 0 && !new.spec.is_global();
        if !is_typed || !grows || is_empty || !self.detaches_volumes() {
            return;
        }
        let mut detached = Vec::new();
        for (owner, volume) in self.state.attached_volumes(key, None) {
            let is_written = !self.state.is_unwritten(&volume.spec.name);
            // Otherwise an import or the trash has brought the volume for the next container.
            let was_mounted = owner.released > Version::default()
                || !is_written
                || self.state.tasks_in_slot(key, owner.slot).next().is_some();
            let has_container = old.is_some_and(|old| old.wants_slot(owner.slot))
                || request
                    .is_some_and(|request| self.state.is_taken_over(&volume.spec.name, request));
            if was_mounted && !volume.removing && !has_container {
                detached.push((volume.spec.name.clone(), is_written));
            }
        }
        let version = self.version;
        for (name, is_written) in detached {
            self.state
                .mark_volume(&name, |marks| marks.is_of_last_slot = false);
            self.change_volume(&name, |volume| {
                if let Some(owner) = &mut volume.tracking.owner {
                    owner.detached = Some(Detachment {
                        version,
                        is_written,
                    });
                }
            });
        }
    }

    fn detaches_volumes(&self) -> bool {
        !self.state.predates(ClusterVersion::V0_6)
    }

    /// Keeps an anonymous volume that a user has filled for the next container of its slot, unless the current one has
    /// another volume in its place.
    pub(crate) fn keep_for_next_container(&mut self, name: &VolumeName) {
        let Some(slot) = SlotOwner::parse(name).filter(|_| self.detaches_volumes()) else {
            return;
        };
        let mut tasks = self.state.tasks_in_slot(&slot.service, slot.slot);
        let is_replaced = tasks.any(|task| task.is_wanted() && !task.may_mount(name));
        drop(tasks);
        let detached = is_replaced.then_some(Detachment {
            version: self.version,
            is_written: true,
        });
        self.state
            .mark_volume(name, |marks| marks.is_unused = false);
        self.change_volume(name, |volume| {
            if let Some(owner) = &mut volume.tracking.owner {
                (owner.released, owner.detached) =
                    (Version::default(), owner.detached.or(detached));
            }
        });
    }

    /// Removes the anonymous volumes that no remaining container has.
    pub(crate) fn remove_anonymous(&mut self, key: &ServiceKey, slot: Option<u32>) {
        self.remove_unused(key, slot, |_| true);
    }

    fn remove_unused(
        &mut self,
        key: &ServiceKey,
        slot: Option<u32>,
        select: impl Fn(&SlotOwner) -> bool,
    ) {
        let volumes = self
            .state
            .attached_volumes(key, slot)
            .filter(|(owner, volume)| {
                select(owner) && !self.state.has_left_data(&key.stack, &volume.spec.name)
            });
        let names = volumes.map(|(_, volume)| volume.spec.name.clone());
        for name in names.collect::<Vec<_>>() {
            // This refuses those that are in use.
            let _ = self.remove_volume(&name);
        }
    }

    /// Returns whether something still uses an anonymous volume of a service, so that it cannot be removed.
    pub(crate) fn has_anonymous_in_use(&self, key: &ServiceKey) -> bool {
        let mut volumes = self.state.attached_volumes(key, None);
        volumes.any(|(_, volume)| !self.state.users_of_volume(&volume.spec.name).is_empty())
    }

    /// Removes the volumes that `up -V` renews. Those of replicas that the service no longer has stay.
    pub(crate) fn remove_renewed(&mut self, key: &ServiceKey) {
        let service = self.state.service(key);
        // Otherwise the slots may not be known yet.
        let service = service.filter(|service| self.state.may_have_gaps(service));
        let service = service.cloned();
        self.remove_unused(key, None, |owner| {
            (service.as_ref()).is_none_or(|service| service.wants_slot(owner.slot))
        });
    }

    /// Marks the volumes of a removed task if it was one of the last containers of its service.
    fn remember_last_slot(&mut self, task: &Task) {
        if !self.state.service(&task.service).is_some_and(has_slots) {
            self.set_last_slot(&task.service, Some(task.slot), true);
        }
    }

    /// Removes those marks once a service has slots again.
    pub(crate) fn settle_last_slots(&mut self, key: &ServiceKey) {
        if self.state.service(key).is_some_and(has_slots) {
            self.forget_last_slots(key);
        }
    }

    pub(crate) fn forget_last_slots(&mut self, key: &ServiceKey) {
        self.set_last_slot(key, None, false);
    }

    fn set_last_slot(&mut self, key: &ServiceKey, slot: Option<u32>, is_last: bool) {
        let volumes = self.state.attached_volumes(key, slot);
        let volumes = volumes.filter(|(_, volume)| self.state.is_of_last_slot(volume) != is_last);
        for name in Vec::from_iter(volumes.map(|(_, volume)| volume.spec.name.clone())) {
            self.state
                .mark_volume(&name, |marks| marks.is_of_last_slot = is_last);
            self.touch_volume(&name);
        }
    }
}

fn has_slots(service: &Service) -> bool {
    service.wanted_slots().next().is_some()
}
