//! Finds the places that the mounts of a backup are restored to.

use std::path::Path;

use super::{Destination, Location, Saved, Snapshot, data_id};
use crate::{ServiceKey, ServiceSpec, State, anonymous_name};

/// Returns the location that a spec mounts at a path.
fn location_at(spec: &ServiceSpec, target: &str) -> Option<Location> {
    let mut mounts = spec.compose.volumes.iter();
    spec.location_of(mounts.find(|mount| Path::new(&mount.target) == Path::new(target))?)
}

impl State {
    /// Returns where the mounts of a backup belong today. A mount within another one needs no place of its own,
    /// unless a dump stands for the outer one. A mount that the service no longer has is left out.
    ///
    /// # Errors
    /// The service has none of the mounts.
    pub fn destinations(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
    ) -> Result<Vec<Destination>, String> {
        let spec = &self.service(key).ok_or("the service was removed")?.spec;
        let mut all: Vec<Destination> = Vec::new();
        let mut unplaced = None;
        for saved in &snapshot.mounts {
            match self.destination_of(key, snapshot, saved) {
                Some(location) => all.push((saved.clone(), location)),
                None => unplaced = unplaced.or(Some(&saved.target)),
            }
        }
        if let Some(target) = unplaced.filter(|_| all.is_empty()) {
            return Err(format!(
                "the backup has `{target}`, where `{}` mounts no data now; mount a volume there, or use `orc backup extract`",
                key.service
            ));
        }
        keep_files_beside_dump(&mut all, spec);
        let is_covered = |index: usize, (saved, inner): &Destination| {
            let mut others = all.iter().enumerate();
            others.any(|(other, (outer_saved, outer))| {
                let lacks_files = outer_saved.empty.is_some() && saved.empty.is_none();
                outer.way_to(inner).is_some() && (outer != inner || other < index) && !lacks_files
            })
        };
        let outermost = all
            .iter()
            .enumerate()
            .filter(|(index, destination)| !is_covered(*index, destination));
        Ok(outermost
            .map(|(_, destination)| destination.clone())
            .collect())
    }

    /// Returns the place for one mount of a backup, if the service still has one.
    #[must_use]
    pub fn destination_of(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
        saved: &Saved,
    ) -> Option<Location> {
        let target = &saved.target;
        // The revision that a rollback returns to decides, because its containers will mount the data.
        let rollback = self.rollbacks.get(&key.stack);
        let plan = rollback.and_then(|rollback| rollback.plan.as_ref());
        let old_spec = plan.and_then(|plan| plan.request.spec.services.get(&key.service));
        // Another volume of the same backup may have taken over the path.
        let is_free = |location: &Location| {
            let belongs_there = |mount: &Saved| {
                self.moved_mount(key, snapshot, &mount.target).as_ref() == Some(location)
            };
            belongs_there(saved) || !snapshot.mounts.iter().any(belongs_there)
        };
        old_spec
            .and_then(|spec| location_at(spec, target))
            .or_else(|| location_at(&self.service(key)?.spec, target).filter(is_free))
            // The image may declare an anonymous volume at the path that a moved one has left.
            .or_else(|| self.moved_mount(key, snapshot, target))
            .or_else(|| self.new_database_mount(key, snapshot, saved))
            .or_else(|| self.location_now(key, target).filter(is_free))
    }

    /// Returns the place for a dump if the database has another volume and another path now, as after a major upgrade.
    fn new_database_mount(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
        saved: &Saved,
    ) -> Option<Location> {
        let spec = &self.service(key)?.spec;
        let mut mounts = spec.compose.volumes.iter();
        let mount =
            mounts.find(|mount| !mount.read_only && spec.is_database_path(&mount.target))?;
        let is_new = snapshot
            .mounts
            .iter()
            .all(|other| *Path::new(&other.target) != mount.target);
        spec.location_of(mount).filter(|_| {
            is_new && snapshot.has_database_in(saved) && spec.is_database_path(&saved.target)
        })
    }

    /// Returns the data that a service's next container would write to, by its path in that container.
    #[must_use]
    pub fn written_mounts(&self, key: &ServiceKey) -> Vec<(String, Location)> {
        let Some(service) = self.service(key) else {
            return Vec::new();
        };
        let spec = &service.spec;
        let locate = |target: &str| Some((target.to_owned(), self.location_now(key, target)?));
        let mut mounts = Vec::from_iter(spec.written_targets().into_iter().filter_map(locate));
        let mut paths = spec.database_paths();
        paths.push("/data".to_owned());
        for (_, volume) in self.slot_volumes(key, service, 1) {
            let location = Location::Volume(volume.spec.name.clone(), String::new());
            let is_at = |path: &str| self.location_now(key, path).as_ref() == Some(&location);
            if mounts.iter().any(|(_, known)| *known == location)
                || spec.per_node_targets().any(is_at)
            {
                continue;
            }
            // Only a container knows where its image declares a volume.
            let target = paths.iter().find(|path| is_at(path)).cloned();
            mounts.push((
                target.unwrap_or(format!("/anonymous/{}", volume.spec.name)),
                location,
            ));
        }
        mounts
    }

    /// Returns the data that a service mounts at a path, including anonymous volumes.
    pub(super) fn location_now(&self, key: &ServiceKey, target: &str) -> Option<Location> {
        let service = self.service(key)?;
        location_at(&service.spec, target).or_else(|| {
            let volumes = self.slot_volumes(key, service, 1);
            volumes.into_iter().find_map(|(owner, volume)| {
                let name = &volume.spec.name;
                (name.0 == anonymous_name(key, 1, owner.generation, target))
                    .then(|| Location::Volume(name.clone(), String::new()))
            })
        })
    }

    /// Returns the data that was saved from `target`, if the service now mounts it at another path.
    fn moved_mount(&self, key: &ServiceKey, snapshot: &Snapshot, target: &str) -> Option<Location> {
        let has_saved_id = |location: &Location| {
            let Location::Volume(name, subpath) = location else {
                return None;
            };
            let id = data_id(self.volume_id(name, self.node_with_data(key)?)?, subpath);
            Some(snapshot.data_id_at(target)? == id)
        };
        let former_location = || {
            let history = self.histories.get(&key.stack)?;
            // Revision numbers mean nothing in another repository, and begin again after `down -v`.
            let revision = history
                .revision(snapshot.revision)
                .filter(|revision| revision.at <= snapshot.at && snapshot.repository().is_none())?;
            location_at(history.spec_in(revision, &key.service)?, target)
        };
        let former = former_location();
        let spec = &self.service(key)?.spec;
        let mounts = spec.compose.volumes.iter();
        mounts
            .filter_map(|mount| spec.location_of(mount))
            .find(|location| {
                has_saved_id(location) == Some(true) || former.as_ref() == Some(location)
            })
    }
}

/// A dump of 0.3 lists all mounts as empty unless its database is well known. Only those that it stands for may be emptied.
fn keep_files_beside_dump(destinations: &mut Vec<Destination>, spec: &ServiceSpec) {
    let emptied = destinations
        .iter()
        .filter(|(saved, _)| saved.empty.is_some());
    let emptied = Vec::from_iter(emptied.map(|(saved, _)| saved.target.as_str()));
    let covered = spec.dump_scope().select(&emptied);
    let covered = Vec::from_iter(covered.into_iter().map(str::to_owned));
    if !covered.is_empty() {
        destinations.retain(|(saved, _)| saved.empty.is_none() || covered.contains(&saved.target));
    }
}
