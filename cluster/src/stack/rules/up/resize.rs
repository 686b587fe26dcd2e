//! Decides which slots a service has after its number of replicas was set.
//!
//! As in Docker Compose, the replicas that exist stay, whatever their numbers. A deployment script that has added `web-2`
//! and removed `web-1` leaves a service with one replica, and with a gap in its slots.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::Step;
use crate::{ClusterVersion, RunState, Service, ServiceKey, State};

impl Service {
    /// See [`crate::view::ServiceView::size`].
    pub(crate) fn size_without_gaps(&self) -> u32 {
        crate::stack::size_without_gaps(self.replicas, &self.stopped_slots)
    }

    /// Returns the number of replicas whose containers were not removed.
    pub(crate) fn existing_replicas(&self) -> u32 {
        self.wanted_slots().map(|_| 1).sum()
    }
}

impl State {
    /// Returns the number of replicas that a request must ask for to leave a service as it is.
    pub(crate) fn present_size(&self, service: &Service) -> u32 {
        match self.may_have_gaps(service) {
            true => service.size_without_gaps(),
            false => service.replicas,
        }
    }

    /// Returns whether a service's slots need not be consecutive. The nodes or the load decide the slots of some services,
    /// and shared `pre_start` steps need the first slot.
    pub(crate) fn may_have_gaps(&self, service: &Service) -> bool {
        let spec = &service.spec;
        !self.predates(ClusterVersion::V0_5)
            && !spec.is_global()
            && spec.autoscale().is_none()
            && !spec.has_shared_pre_start()
    }
}

impl Step<'_> {
    /// Turns `new.replicas` from the requested number of replicas into the last slot. Returns the gaps below that slot,
    /// which the caller adds to [`Service::stopped_slots`]. `adds_release` says that added replicas follow a new
    /// release.
    pub(crate) fn keep_existing_slots(
        &self,
        key: &ServiceKey,
        new: &mut Service,
        adds_release: bool,
    ) -> BTreeMap<u32, RunState> {
        let stored = self.state.service(key);
        let may_have_gaps = |service| self.state.may_have_gaps(service);
        if !may_have_gaps(new) || !stored.is_none_or(may_have_gaps) {
            return BTreeMap::new();
        }
        // Of two versions, scaling down first removes the one that would have to be replaced.
        let is_outdated = |slot: &u32| {
            let mut tasks = self.state.tasks_in_slot(key, *slot);
            stored.is_some_and(|old| !old.kept_tasks.is_empty())
                && tasks.any(|task| {
                    task.spec.hash != new.spec.hash && !new.kept_tasks.contains(&task.id)
                })
        };
        let lacks_image = |slot: &u32| {
            let mut tasks = self.state.tasks_in_slot(key, *slot);
            stored.is_some_and(|old| old.force_update < new.force_update)
                && tasks.all(|task| task.force_update != new.force_update)
        };
        let mut taken = BTreeSet::from_iter(stored.into_iter().flat_map(Service::wanted_slots));
        if taken.is_empty() {
            // After `down` or `rm`, lower slots may have the anonymous volumes of earlier releases.
            let volumes = self.state.anonymous_volumes(key, None);
            let last = volumes
                .filter(|(_, volume)| self.state.is_of_last_slot(volume) && !volume.removing);
            taken.extend(last.map(|(owner, _)| owner.slot));
        }
        let mut existing = Vec::from_iter(taken.iter().copied());
        existing.sort_by_key(|slot| (is_outdated(slot), lacks_image(slot)));
        let first = stored.filter(|_| adds_release);
        let first = first.and_then(|old| self.first_new_slot(key, old, new));
        let free = (first.unwrap_or(1)..).filter(|slot| !taken.contains(slot));
        let candidates = existing.into_iter().chain(free);
        let slots = BTreeSet::from_iter(candidates.take(new.replicas as usize));
        new.replicas = slots.last().copied().unwrap_or(0);
        let gaps = (1..new.replicas).filter(|slot| !slots.contains(slot));
        gaps.map(|slot| (slot, RunState::Absent)).collect()
    }

    /// Returns where the numbers of a new release's replicas begin. Scripts take the lowest number for the oldest
    /// container, and a slot that was used before would bring back the anonymous volumes of an earlier release. Returns
    /// `None` if the numbers are used up, or select the replicas' data.
    fn first_new_slot(&self, key: &ServiceKey, old: &Service, new: &Service) -> Option<u32> {
        let sources = new
            .spec
            .compose
            .volumes
            .iter()
            .flat_map(|mount| &mount.source);
        let mut names = new.spec.volumes.values().map(|name| &name.0).chain(sources);
        let has_data_per_slot = names.any(|name| crate::has_template(name));
        let volumes = self.state.anonymous_volumes(key, None);
        let used = volumes
            .map(|(owner, _)| owner.slot)
            .chain(old.wanted_slots());
        let last = used.max()?;
        let fits = last.saturating_add(new.replicas) <= crate::limits::REPLICAS;
        (fits && !has_data_per_slot).then_some(last + 1)
    }
}
