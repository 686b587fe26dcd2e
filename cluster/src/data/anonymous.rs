//! Anonymous volumes belong to a slot. Only the agent knows those that an image declares, so it reports them all.
//!
//! Each set of a slot's volumes has a generation, which is part of their names. A slot that starts without its data gets a new
//! generation, so the old volumes stay beside the new ones.

mod borrowed;

use serde::{Deserialize, Serialize};

use crate::{
    NodeId, Phase, Service, ServiceKey, ServiceSpec, StackName, State, Task, Version, Volume,
    VolumeName, stable_hash,
};

/// The slot of an anonymous volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotOwner {
    /// The service.
    pub service: ServiceKey,
    /// The slot.
    pub slot: u32,
    /// See [`Task::volume_renewals`].
    pub generation: u64,
    /// When the last task that has run with the volume was removed.
    pub released: Version,
    /// Set once a user has given the slot a container with new volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detached: Option<Detachment>,
}

/// The end of a volume's use by its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detachment {
    /// The change that has detached it.
    pub version: Version,
    /// Whether its container had written to any of its anonymous volumes.
    pub is_written: bool,
}

/// Returns the name of the anonymous volume at a path, such as `shop.web.1.1f0c...`.
#[must_use]
pub fn anonymous_name(service: &ServiceKey, slot: u32, generation: u64, target: &str) -> String {
    let name = format!(
        "{}.{}.{slot}.{:016x}",
        service.stack,
        service.service,
        stable_hash(target.bytes())
    );
    match generation {
        0 => name,
        renewed => format!("{name}.{renewed}"),
    }
}

impl VolumeName {
    /// Returns whether this is a result of [`anonymous_name`].
    #[must_use]
    pub fn is_of_slot(&self) -> bool {
        SlotOwner::parse(self).is_some()
    }
}

impl SlotOwner {
    /// Reads the result of [`anonymous_name`].
    pub(crate) fn parse(name: &VolumeName) -> Option<Self> {
        let is_hash = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
        let (rest, generation) = match name.0.rsplit_once('.')? {
            (rest, last) if is_hash(last) => (rest, 0),
            (rest, last) => (
                rest.rsplit_once('.').filter(|(_, hash)| is_hash(hash))?.0,
                last.parse::<u32>().ok()?.into(),
            ),
        };
        let (rest, slot) = rest.rsplit_once('.')?;
        let (stack, service) = rest.split_once('.')?;
        let service = ServiceKey::new(&StackName(stack.to_owned()), service);
        Some(Self {
            service,
            slot: slot.parse().ok()?,
            generation,
            released: Version::default(),
            detached: None,
        })
    }
}

impl State {
    /// Returns the anonymous volumes of a service or of one slot, of all generations.
    pub fn anonymous_volumes<'a>(
        &'a self,
        key: &ServiceKey,
        slot: Option<u32>,
    ) -> impl Iterator<Item = (&'a SlotOwner, &'a Volume)> {
        let mut prefix = format!("{}.{}.", key.stack, key.service);
        prefix.extend(slot.map(|slot| format!("{slot}.")));
        let volumes = self.volumes.range(VolumeName(prefix.clone())..);
        volumes
            .take_while(move |(name, _)| name.0.starts_with(&prefix))
            .filter_map(|(_, volume)| Some((volume.tracking.owner.as_ref()?, volume)))
            .filter(move |(owner, _)| owner.service == *key)
    }

    /// Like [`State::anonymous_volumes`], but without those that no container will get again.
    pub fn attached_volumes<'a>(
        &'a self,
        key: &ServiceKey,
        slot: Option<u32>,
    ) -> impl Iterator<Item = (&'a SlotOwner, &'a Volume)> {
        let volumes = self.anonymous_volumes(key, slot);
        volumes.filter(|(owner, _)| owner.detached.is_none())
    }

    /// Returns the newest task of a slot that has run, unless a user has renewed its volumes.
    fn last_started(&self, key: &ServiceKey, service: &Service, slot: u32) -> Option<&Task> {
        let tasks = self.tasks_in_slot(key, slot);
        tasks
            .filter(|task| task.has_run() && task.volume_renewals >= service.volume_renewals)
            .max_by_key(|task| (task.is_wanted(), task.created_at))
    }

    /// Returns the anonymous volumes that the next task of a slot inherits: those that the slot has used last.
    #[must_use]
    pub fn slot_volumes(
        &self,
        key: &ServiceKey,
        service: &Service,
        slot: u32,
    ) -> Vec<(&SlotOwner, &Volume)> {
        let mut volumes: Vec<_> = self.attached_volumes(key, Some(slot)).collect();
        let age = |owner: &SlotOwner| (owner.released, owner.generation);
        volumes.retain(|(owner, _)| owner.generation >= service.volume_renewals);
        let Some(last) = volumes.iter().map(|(owner, _)| age(owner)).max() else {
            return volumes;
        };
        // A version without anonymous volumes may be a mistake, and the next one needs them again.
        let task = self
            .last_started(key, service, slot)
            .filter(|task| !task.status.volumes.is_empty());
        volumes.retain(|(owner, volume)| {
            !volume.removing
                && task.map_or(age(owner) == last, |task| {
                    task.status.volumes.contains(&volume.spec.name)
                })
        });
        volumes
    }

    /// Returns an anonymous volume that ties a slot to its node.
    #[must_use]
    pub fn slot_home(&self, key: &ServiceKey, service: &Service, slot: u32) -> Option<&Volume> {
        let mut volumes = self.slot_volumes(key, service, slot).into_iter();
        volumes.find_map(|(_, volume)| (!volume.is_per_node(&service.spec)).then_some(volume))
    }

    /// Returns whether this is an anonymous volume to which no container has written.
    #[must_use]
    pub fn is_unwritten(&self, name: &crate::VolumeName) -> bool {
        (self.volume_marks.get(name)).is_some_and(|marks| marks.is_unused)
    }

    /// Returns whether the slot of an anonymous volume waits for that volume's node, instead of starting empty elsewhere.
    #[must_use]
    pub fn slot_waits_for(&self, volume: &Volume) -> bool {
        let owner = (volume.tracking.owner.as_ref()).filter(|owner| owner.detached.is_none());
        let Some((owner, service)) =
            owner.and_then(|owner| Some((owner, self.service(&owner.service)?)))
        else {
            return false;
        };
        let has_only_copy = service.size_without_gaps() == 1
            || self
                .tasks_of(&owner.service)
                .any(|task| task.database().is_some());
        let may_return = !volume.tracking.is_restored
            && volume
                .node
                .is_some_and(|node| self.nodes.contains_key(&node));
        // The name has only a hash of the path.
        let is_declared = service.spec.compose.volumes.iter().any(|mount| {
            anonymous_name(&owner.service, owner.slot, owner.generation, &mount.target)
                == volume.spec.name.0
        });
        !volume.is_per_node(&service.spec)
            && !self.is_unwritten(&volume.spec.name)
            && has_only_copy
            && (may_return || is_declared)
    }

    /// Returns whether services would wait for a node because of a volume.
    pub(crate) fn waits_for(&self, volume: &Volume, node: NodeId) -> bool {
        volume.holds_up(node) || volume.node == Some(node) && self.slot_waits_for(volume)
    }

    /// Returns the generation of the anonymous volumes for a new task.
    pub(crate) fn volume_generation(
        &self,
        key: &ServiceKey,
        service: &Service,
        slot: u32,
        node: NodeId,
    ) -> u64 {
        let inherited = self
            .slot_volumes(key, service, slot)
            .first()
            .map(|(owner, _)| owner.generation);
        let running = self
            .last_started(key, service, slot)
            .map(|task| task.volume_renewals);
        let wanted = inherited.or(running).unwrap_or(service.volume_renewals);
        let mut volumes = self
            .anonymous_volumes(key, Some(slot))
            .filter(|(owner, _)| owner.generation == wanted)
            .peekable();
        match volumes.peek().is_none()
            || volumes.any(|(owner, volume)| {
                owner.detached.is_none() && !volume.removing && volume.node == Some(node)
            }) {
            true => wanted,
            false => self.unused_generation(key, Some(slot)),
        }
    }

    /// Returns a generation above those of all existing volumes.
    pub(crate) fn unused_generation(&self, key: &ServiceKey, slot: Option<u32>) -> u64 {
        let volumes = self.anonymous_volumes(key, slot);
        volumes
            .map(|(owner, _)| owner.generation + 1)
            .max()
            .unwrap_or(0)
    }
}

impl Volume {
    /// Returns whether two anonymous volumes are at the same path of the same service.
    #[must_use]
    pub fn has_path_of(&self, other: &Self) -> bool {
        fn path(volume: &Volume) -> Option<(&ServiceKey, &str)> {
            let owner = volume.tracking.owner.as_ref()?;
            let hash = (volume.spec.name.0.rsplit('.')).nth(usize::from(owner.generation > 0))?;
            Some((&owner.service, hash))
        }
        path(self).is_some_and(|target| Some(target) == path(other))
    }

    /// Returns whether this is an anonymous volume at a path that each node has for itself.
    #[must_use]
    pub fn is_per_node(&self, spec: &ServiceSpec) -> bool {
        self.tracking.owner.as_ref().is_some_and(|owner| {
            let name =
                |target| anonymous_name(&owner.service, owner.slot, owner.generation, target);
            (spec.per_node_targets()).any(|target| name(target) == self.spec.name.0)
        })
    }
}

impl Task {
    /// Returns whether the task mounts a volume, or may be about to: it lists anonymous ones only after its first report.
    #[must_use]
    pub fn may_mount(&self, name: &VolumeName) -> bool {
        let inherits = |owner: SlotOwner| {
            (&owner.service, owner.slot, owner.generation)
                == (&self.service, self.slot, self.volume_renewals)
        };
        self.volumes().any(|own| own == name)
            || !self.has_run() && SlotOwner::parse(name).is_some_and(inherits)
    }

    /// Returns whether the container was ever started.
    #[must_use]
    pub fn has_run(&self) -> bool {
        let has_traces = |container: &crate::ContainerStatus| {
            container.started_at.is_some() || container.exit.is_some()
        };
        self.status.phase == Phase::Started || self.container().is_some_and(has_traces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_anonymous_volumes_have_an_owner() {
        let parse = |name: &str| SlotOwner::parse(&VolumeName(name.to_owned()));
        for (service, slot, generation) in [("web", 1, 0), ("a.2", 30, 0), ("web", 2, 7)] {
            let key = ServiceKey::new(&StackName("shop".to_owned()), service);
            let owner = parse(&anonymous_name(&key, slot, generation, "/data")).unwrap();
            assert_eq!(
                (owner.service, owner.slot, owner.generation),
                (key, slot, generation)
            );
        }
        for name in [
            "shop_data",
            "shop_dir.data.1.2",
            "git.infra",
            "a.1.0123456789abcdef",
        ] {
            assert_eq!(parse(name), None, "{name}");
        }
    }
}
