//! Resolves the data directories of a service to places, and finds those that another spec moves.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use compose_spec::{Mount, MountKind};

use crate::jobs::Location;
use crate::{FIRST_SLOT, Place, ServiceKey, ServiceSpec, Templates, Volume, anonymous_name};

/// The variable that chooses PostgreSQL's data directory.
pub(crate) const PGDATA: &str = "PGDATA";
const DEFAULT_PGDATA: &str = "/var/lib/postgresql/data";

/// Where the files of a directory in a container are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirectory {
    /// The path at which the container mounts `mount`.
    pub target: String,
    /// The volume or path that holds the directory.
    pub mount: Place,
    /// The directory itself, which is `mount` or below it.
    pub place: Place,
}

/// A data directory that leads to other files after a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataMove {
    /// The name that the service had before.
    pub service: String,
    /// Its name in the request.
    pub new_service: String,
    pub from: DataDirectory,
    /// `None` for a new anonymous volume, or the container's own files.
    pub to: Option<DataDirectory>,
    pub is_database: bool,
    pub changes_image: bool,
    pub(crate) is_written: bool,
    /// Whether the history records the old place. Other paths often hold code, which a rollback must restore.
    pub(crate) is_remembered: bool,
}

/// One version of a service, with the anonymous volumes that exist for it.
pub(crate) struct Storage<'a> {
    service: String,
    spec: Arc<ServiceSpec>,
    anonymous: Vec<&'a Volume>,
}

impl ServiceSpec {
    fn postgres_directory(&self) -> Option<&str> {
        self.compose.environment.get(PGDATA)?.as_deref()
    }

    /// Returns whether all directories of two versions of a service resolve to the same places.
    #[must_use]
    pub fn has_same_storage(&self, other: &Self) -> bool {
        self.compose.volumes == other.compose.volumes
            && self.volumes == other.volumes
            && self.postgres_directory() == other.postgres_directory()
    }

    pub(crate) fn mount_at(&self, target: &str) -> Option<&Mount> {
        let mut mounts = self.compose.volumes.iter();
        mounts.find(|mount| Path::new(&mount.target) == Path::new(target))
    }

    /// Returns whether a mount has the files of a source.
    fn is_of_source(&self, mount: &Mount) -> bool {
        self.place_of(mount)
            .is_some_and(|place| !place.is_on_host())
            || self.bundle_at(&mount.target).is_some()
    }
}

impl Place {
    /// Returns the place at a relative path below this one.
    fn join(&self, inner: &str) -> Self {
        let below = |top: &str| Path::new(top).join(inner).to_string_lossy().into_owned();
        match self {
            _ if inner.is_empty() => self.clone(),
            Self::Host(path) => Self::Host(below(path)),
            Self::Checkout(volume, path) => Self::Checkout(volume.clone(), below(path)),
            Self::Volume(volume) => Self::Checkout(volume.clone(), inner.to_owned()),
            Self::Copy(_) => self.clone(),
        }
    }
}

impl<'a> Storage<'a> {
    /// The first replica stands for all, if templates give each its own volume.
    pub(crate) fn new(
        key: &ServiceKey,
        spec: &Arc<ServiceSpec>,
        anonymous: Vec<&'a Volume>,
    ) -> Self {
        Self {
            service: key.service.clone(),
            spec: Templates::of_slot(key, spec, FIRST_SLOT).spec(),
            anonymous,
        }
    }

    fn anonymous_at(&self, target: &str) -> Option<Place> {
        let volumes = self.anonymous.iter().filter(|volume| !volume.removing);
        let found = volumes.filter_map(|volume| {
            let owner = volume.tracking.owner.as_ref()?;
            let name = anonymous_name(&owner.service, owner.slot, owner.generation, target);
            (name == volume.spec.name.0).then_some((owner, &volume.spec.name))
        });
        let (_, name) = found.max_by_key(|(owner, _)| (owner.generation, Reverse(owner.slot)))?;
        Some(Place::Volume(name.clone()))
    }

    /// Returns the volume or path of a mount, and the place in it that the container sees.
    fn places_of(&self, mount: &Mount) -> Option<(Place, Place)> {
        if mount.kind == MountKind::Volume && mount.source.is_none() {
            return self
                .anonymous_at(&mount.target)
                .map(|place| (place.clone(), place));
        }
        match (self.spec.location_of(mount)?, self.spec.place_of(mount)) {
            (_, Some(place)) => Some((place.clone(), place)),
            (Location::Volume(name, subpath), None) => {
                let volume = Place::Volume(name);
                Some((volume.clone(), volume.join(&subpath)))
            }
            (Location::Host(_), None) => None,
        }
    }

    /// Returns `None` if the directory is in no lasting storage, or in an anonymous volume that does not exist yet.
    fn resolve(&self, directory: &str) -> Option<DataDirectory> {
        for top in Path::new(directory).ancestors() {
            let target = top.to_str()?;
            let (mount, root) = match self.spec.mount_at(target) {
                Some(mount) => self.places_of(mount)?,
                // Only the image declares such a volume. A mount above it does not replace it.
                None => match self.anonymous_at(target) {
                    Some(volume) => (volume.clone(), volume),
                    None => continue,
                },
            };
            let inner = Path::new(directory).strip_prefix(top).ok()?.to_str()?;
            return Some(DataDirectory {
                target: target.to_owned(),
                mount,
                place: root.join(inner),
            });
        }
        None
    }

    /// Returns the directories in which this version and a new one look for the data of a mount.
    fn directories<'b>(&'b self, new: &'b Self, target: &'b str) -> (&'b str, &'b str) {
        // Other services often get the variable from a shared file.
        let is_postgres = || {
            (target.contains("postgres") || target.contains("pgsql"))
                && self.spec.database_paths().iter().any(|path| path == target)
        };
        match (
            self.spec.postgres_directory(),
            new.spec.postgres_directory(),
        ) {
            (Some(old), chosen) if Path::new(old).starts_with(target) => {
                let default = match new.spec.is_database_path(target) {
                    true => target,
                    false => DEFAULT_PGDATA,
                };
                (old, chosen.unwrap_or(default))
            }
            (None, Some(chosen)) if is_postgres() => (target, chosen),
            _ => (target, target),
        }
    }

    /// Returns the database directory of a new version that mounts it at another of the usual paths.
    fn added_database(&self, new: &Self) -> Option<DataDirectory> {
        let mut paths = new.spec.database_paths().into_iter();
        let added = paths
            .find(|path| new.spec.mount_at(path).is_some() && self.spec.mount_at(path).is_none())?;
        new.resolve(&added)
            .filter(|_| new.spec.postgres_directory().is_none())
    }

    /// Returns the data directories that lead to other files in a new version of the service.
    pub(crate) fn moves_to(&self, new: &Self) -> Vec<DataMove> {
        let mounts = (self.spec.compose.volumes.iter()).chain(&new.spec.compose.volumes);
        let mut targets = BTreeSet::from_iter(mounts.map(|mount| mount.target.clone()));
        targets.extend(self.spec.database_paths());
        let without_data = self.spec.targets_without_data();
        let targets = targets.difference(&without_data);
        targets
            .filter_map(|target| self.move_of(new, target))
            .collect()
    }

    fn move_of(&self, new: &Self, target: &str) -> Option<DataMove> {
        let (old_directory, new_directory) = self.directories(new, target);
        let from = self.resolve(old_directory);
        let from = from.filter(|from| from.target == target)?;
        let is_database = self.spec.is_database_path(target);
        let to = new.resolve(new_directory);
        let to = to.or_else(|| self.added_database(new).filter(|_| is_database));
        if to.as_ref().is_some_and(|to| to.place == from.place) {
            return None;
        }
        let (old_mount, new_mount) = (self.spec.mount_at(target), new.spec.mount_at(target));
        let is_of_source = old_mount.is_some_and(|mount| self.spec.is_of_source(mount))
            || new_mount.is_some_and(|mount| new.spec.is_of_source(mount));
        let keeps_mount =
            (to.as_ref()).is_some_and(|to| to.target == target && to.mount == from.mount);
        // A source chooses these places, and takes files along. See `hidden_homes`.
        if is_of_source && new_mount.is_some() && !keeps_mount {
            return None;
        }
        let root = self.resolve(target)?.place;
        let mut elsewhere = new.spec.compose.volumes.iter().filter(|mount| {
            mount.target != target && new.places_of(mount).is_some_and(|(_, place)| place == root)
        });
        let is_written = old_mount.is_none_or(|mount| !mount.read_only);
        let is_replaced = match (is_database, &to) {
            (true, Some(to)) if new.spec.mount_at(&to.target).is_some() => true,
            // Another image may keep the same files in a directory of its own.
            (true, _) => !elsewhere.any(|mount| {
                new.spec.is_database_path(&mount.target)
                    && !Path::new(new_directory).starts_with(&mount.target)
            }),
            // Other mounts can move in the container, or be dropped. A renamed service gets new anonymous volumes.
            (false, _) => {
                let is_named =
                    |mount: Option<&Mount>| mount.is_some_and(|mount| mount.source.is_some());
                let is_mounted = match new_mount {
                    Some(mount) => !mount.read_only || !is_written,
                    None => to.as_ref().is_some_and(|to| to.target == target),
                };
                is_mounted
                    && (is_named(old_mount) || is_named(new_mount))
                    && elsewhere.next().is_none()
            }
        };
        is_replaced.then(|| DataMove {
            service: self.service.clone(),
            new_service: new.service.clone(),
            changes_image: self.spec.compose.image != new.spec.compose.image,
            is_remembered: (is_database || !from.mount.is_on_host())
                && (keeps_mount || !is_of_source),
            from,
            to,
            is_database,
            is_written,
        })
    }
}
