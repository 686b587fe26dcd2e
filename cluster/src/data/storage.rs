//! Resolves the data directories of a service to places, and finds those that another spec moves.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use compose_spec::{Mount, MountKind};

use crate::jobs::Location;
use crate::{
    FIRST_SLOT, ImagePaths, Place, Process, ServiceKey, ServiceSpec, Templates, Volume,
    anonymous_name,
};

/// The variable that chooses PostgreSQL's data directory.
pub(crate) const PGDATA: &str = "PGDATA";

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
    /// The directory's old path in the container.
    pub path: String,
    pub from: DataDirectory,
    /// `None` for a new anonymous volume, or the container's own files.
    pub to: Option<DataDirectory>,
    /// Whether this is the data directory of a database, and not just a mount.
    pub is_database: bool,
    /// Whether a database or an image says that the program looks for these files at another place now.
    pub is_sought: bool,
    pub changes_image: bool,
    pub(crate) is_written: bool,
    /// The hash of the service's old spec.
    pub(crate) spec: String,
    /// Whether this is a host path to which no container is known to have written. A rollback must restore such code.
    pub may_be_code: bool,
    /// Whether a node has described an image of the service. Otherwise, only the spec has chosen the directories.
    pub(crate) knows_image: bool,
    /// Whether a source has chosen one of the two mounts. Homes protect those.
    is_of_source: bool,
}

/// One version of a service, with the anonymous volumes that exist for it.
pub(crate) struct Storage<'a> {
    service: String,
    pub(crate) spec: Arc<ServiceSpec>,
    anonymous: Vec<&'a Volume>,
    /// `None` if no node has described the image.
    image: Option<&'a ImagePaths>,
    /// The directory in which its database looks for its files.
    pub(crate) database: Option<String>,
}

impl DataMove {
    /// Returns whether the history records the old place, so that a rollback can avoid it.
    #[must_use]
    pub fn is_remembered(&self) -> bool {
        !self.may_be_code && !self.is_of_source
    }

    /// Returns the widest place under which the history may know a directory. It has only the mount if the image was
    /// unknown at the time.
    pub(crate) fn recorded_as<'a>(&self, directory: &'a DataDirectory) -> &'a Place {
        match self.knows_image {
            true => &directory.mount,
            false => &directory.place,
        }
    }

    /// Returns whether other lasting files take the place of a whole mount.
    #[must_use]
    pub fn replaces_mount(&self) -> bool {
        Path::new(&self.path) == Path::new(&self.from.target)
            && self
                .to
                .as_ref()
                .is_some_and(|to| to.target == self.from.target)
    }
}

impl ServiceSpec {
    pub(crate) fn postgres_directory(&self) -> Option<&str> {
        self.compose.environment.get(PGDATA)?.as_deref()
    }

    /// Returns whether all directories of two versions of a service resolve to the same places.
    #[must_use]
    pub fn has_same_storage(&self, other: &Self) -> bool {
        self.compose.volumes == other.compose.volumes
            && self.volumes == other.volumes
            && self.postgres_directory() == other.postgres_directory()
            && self.compose.command == other.compose.command
    }

    /// Returns whether two services run versions of one image: from the same repository, or the same build context.
    #[must_use]
    pub fn has_version_of_image(&self, other: &Self) -> bool {
        let [repository, other_repository] = [self, other].map(|spec| {
            spec.compose
                .image
                .as_deref()
                .map(crate::access::trust::repository)
        });
        let builds = self
            .compose
            .build
            .as_ref()
            .zip(other.compose.build.as_ref());
        repository.is_some() && repository == other_repository
            || builds.is_some_and(|(own, other)| {
                (&own.context, &own.dockerfile, &own.target)
                    == (&other.context, &other.dockerfile, &other.target)
            })
    }

    fn runs_same_program(&self, other: &Self) -> bool {
        let (own, other) = (&self.compose, &other.compose);
        (
            &own.image,
            &own.entrypoint,
            &own.command,
            &own.environment,
            &own.working_dir,
        ) == (
            &other.image,
            &other.entrypoint,
            &other.command,
            &other.environment,
            &other.working_dir,
        ) && own.build.is_none()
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
    #[must_use]
    pub fn join(&self, inner: &str) -> Self {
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
        image: Option<&'a ImagePaths>,
    ) -> Self {
        let mut storage = Self {
            service: key.service.clone(),
            spec: Templates::of_slot(key, spec, FIRST_SLOT).spec(),
            anonymous,
            image,
            database: None,
        };
        let found = storage.process().database_directories();
        let mounted = found.iter().find(|path| storage.resolve(path).is_some());
        let chosen = storage.spec.postgres_directory().map(str::to_owned);
        storage.database = mounted.or(found.first()).cloned().or(chosen);
        storage
    }

    fn process(&self) -> Process {
        Process::of(
            &self.spec.compose,
            self.image.unwrap_or(&ImagePaths::default()),
        )
    }

    /// Returns the paths in the container at which it may have data.
    fn data_paths(&self) -> impl Iterator<Item = &String> {
        let of_image = self.image.into_iter().flat_map(|image| &image.volumes);
        let mounts = self.spec.compose.volumes.iter();
        mounts.map(|mount| &mount.target).chain(of_image)
    }

    pub(crate) fn starts_server(&self) -> bool {
        self.process().known_server().is_some()
    }

    pub(crate) fn server_name(&self) -> Option<String> {
        self.process().server_name()
    }

    pub(crate) fn anonymous_at(&self, target: &str) -> Option<Place> {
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

    fn declares_volume(&self, path: &str) -> bool {
        let mut volumes = self.image.iter().flat_map(|image| &image.volumes);
        volumes.any(|volume| Path::new(volume) == Path::new(path))
    }

    /// Returns the `VOLUME` of a new image that takes the place of one of this image.
    fn moved_volume<'n>(&self, path: &str, new: &Storage<'n>) -> Option<&'n str> {
        if self.database.is_some() || !self.declares_volume(path) || new.declares_volume(path) {
            return None;
        }
        let is_mounted = |path: &str| self.spec.mount_at(path).is_some();
        // A wider volume may have the same directory in it, and two mounts have had a purpose each.
        let mut added = new.image?.volumes.iter().filter(|volume| {
            !self.declares_volume(volume)
                && !Path::new(path).starts_with(volume)
                && !(is_mounted(path) && is_mounted(volume))
        });
        let place = self.resolve(path)?.place;
        let has_files = |volume: &&String| new.resolve(volume).is_some_and(|to| to.place == place);
        let found = added.clone().find(has_files).or_else(|| added.next());
        found.map(String::as_str)
    }

    /// Returns `None` if the directory is in no lasting storage, or in an anonymous volume that does not exist yet.
    pub(crate) fn resolve(&self, directory: &str) -> Option<DataDirectory> {
        for top in Path::new(directory).ancestors() {
            let target = top.to_str()?;
            let (mount, root) = match (self.spec.mount_at(target), self.anonymous_at(target)) {
                (Some(mount), _) => self.places_of(mount)?,
                // A mount above the image's volume does not replace it.
                (None, Some(volume)) if self.image.is_none() || self.declares_volume(target) => {
                    (volume.clone(), volume)
                }
                _ if self.declares_volume(target) => return None,
                _ => continue,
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

    /// Returns whether the container can see the files of a place, at any path.
    pub(crate) fn reaches(&self, place: &Place) -> bool {
        self.spec.compose.volumes.iter().any(|mount| {
            let path = self.places_of(mount).and_then(|(_, top)| {
                let inner = Path::new(&place.to_string())
                    .strip_prefix(top.to_string())
                    .ok()?
                    .to_owned();
                Some(Path::new(&mount.target).join(inner))
            });
            let found = path.and_then(|path| self.resolve(path.to_str()?));
            found.is_some_and(|found| found.place == *place)
        })
    }

    pub(crate) fn database_files(&self) -> Option<DataDirectory> {
        self.resolve(self.database.as_ref()?)
    }

    /// Returns the directories of the two versions' databases, if the new one would not find the database in a copy of
    /// this one's mounts.
    pub(crate) fn differing_layout(&self, new: &Self) -> Option<[String; 2]> {
        let paths = [self.database.clone()?, new.database.clone()?];
        let below_mount = |storage: &Self, path: &str| {
            let inner = Path::new(path).strip_prefix(storage.resolve(path)?.target);
            Some(inner.ok()?.to_owned())
        };
        let old = below_mount(self, &paths[0])?;
        let differs = Path::new(&paths[0]) != Path::new(&paths[1])
            && Some(old) != below_mount(new, &paths[1]);
        differs.then_some(paths)
    }

    /// Returns the data directories that a new version of the service no longer finds, the database's first.
    pub(crate) fn moves_to(&self, new: &Self) -> Vec<DataMove> {
        let mut moves = Vec::new();
        if let Some(path) = &self.database {
            let new_path = new.database.as_ref().unwrap_or(path);
            moves.extend(self.move_of(new, path, new.resolve(new_path), true));
        }
        let database = self.database_files();
        for path in BTreeSet::from_iter(self.data_paths().chain(new.data_paths())) {
            if let Some(volume) = self.moved_volume(path, new) {
                let moved = self.move_of(new, path, new.resolve(volume), false);
                moves.extend(moved.map(|moved| DataMove {
                    is_sought: true,
                    may_be_code: false,
                    ..moved
                }));
                continue;
            }
            let Some(moved) = self.move_of(new, path, new.resolve(path), false) else {
                continue;
            };
            // Files can move in the container, unless the image says where it wants them, or nothing tells the program.
            let has_database = (database.as_ref()).is_some_and(|db| db.target == moved.from.target);
            let is_untold =
                self.spec.runs_same_program(&new.spec) && new.spec.mount_at(path).is_none();
            let is_fixed = !has_database
                && (is_untold || self.declares_volume(path) && new.declares_volume(path));
            let is_repeated = database
                .as_ref()
                .is_some_and(|db| db.place == moved.from.place);
            if !is_repeated && (is_fixed || !new.reaches(&moved.from.place)) {
                moves.push(moved);
            }
        }
        moves
    }

    fn move_of(
        &self,
        new: &Self,
        path: &str,
        to: Option<DataDirectory>,
        is_database: bool,
    ) -> Option<DataMove> {
        let from = self.resolve(path)?;
        let (old_mount, new_mount) = (
            self.spec.mount_at(&from.target),
            new.spec.mount_at(&from.target),
        );
        let is_given_up = self.spec.targets_without_data().contains(&from.target)
            || new.spec.per_node_targets().any(|target| target == path)
            || !is_database
                && new
                    .spec
                    .mount_at(path)
                    .is_some_and(|mount| mount.kind == MountKind::Tmpfs);
        if is_given_up || to.as_ref().is_some_and(|to| to.place == from.place) {
            return None;
        }
        let is_of_source = old_mount.is_some_and(|mount| self.spec.is_of_source(mount))
            || new_mount.is_some_and(|mount| new.spec.is_of_source(mount));
        let keeps_mount = new
            .resolve(&from.target)
            .is_some_and(|now| now.target == from.target && now.mount == from.mount);
        // A source chooses these places, and takes files along. See `hidden_homes`.
        let has_home = old_mount.is_some_and(|mount| self.spec.place_of(mount).is_some());
        if is_of_source && has_home && new_mount.is_some() && !keeps_mount {
            return None;
        }
        Some(DataMove {
            service: self.service.clone(),
            new_service: new.service.clone(),
            path: path.to_owned(),
            changes_image: self.spec.compose.image != new.spec.compose.image
                || self.image != new.image,
            spec: self.spec.hash.clone(),
            knows_image: self.image.is_some(),
            may_be_code: !is_database && from.mount.is_on_host(),
            is_of_source: is_of_source && !keeps_mount,
            is_written: old_mount.is_none_or(|mount| !mount.read_only),
            from,
            to,
            is_database,
            is_sought: is_database,
        })
    }
}

/// Selects the moves that a rollback must know: one for each mount whose place other files have taken.
#[must_use]
pub fn replacements(mut moves: Vec<DataMove>) -> Vec<DataMove> {
    let mut seen = BTreeSet::new();
    moves.retain(|moved| {
        (moved.is_database || moved.replaces_mount())
            && seen.insert((moved.new_service.clone(), moved.from.mount.clone()))
    });
    moves
}
