//! What happens to anonymous volumes when their containers are removed or renewed.

use crate::apply::Step;
use crate::{Service, ServiceKey, SlotOwner, Task};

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
            .anonymous_volumes(key, slot)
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
        let mut volumes = self.state.anonymous_volumes(key, None);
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
        let volumes = self.state.anonymous_volumes(key, slot);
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
