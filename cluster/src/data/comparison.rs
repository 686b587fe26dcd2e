//! Compares the services of a request with their earlier versions, and finds the data that they would leave.

use super::storage::Storage;
use crate::{
    ApplyStack, DataMove, History, ImagePaths, KnownImages, Revision, ServiceKey, ServiceSpec,
    ServiceVersion, Volume,
};

/// A request beside the history of its stack.
pub struct Comparison<'a> {
    pub(crate) history: &'a History,
    request: &'a ApplyStack,
    /// These take precedence over the images in the history.
    images: &'a KnownImages,
    /// Lists the anonymous volumes of a service.
    anonymous: &'a dyn Fn(&ServiceKey) -> Vec<&'a Volume>,
    /// Set only while the log of an earlier release is replayed.
    pub(crate) guesses: Option<&'static Guesses>,
}

/// What releases up to 0.5 have used instead of an image's settings.
#[derive(Debug)]
pub(crate) struct Guesses {
    pub(crate) may_succeed: fn(&ServiceSpec, &ServiceSpec) -> bool,
    pub(crate) database_directory: fn(&Storage<'_>) -> Option<String>,
}

impl<'a> Comparison<'a> {
    #[must_use]
    pub fn new(
        history: &'a History,
        request: &'a ApplyStack,
        images: &'a KnownImages,
        anonymous: &'a dyn Fn(&ServiceKey) -> Vec<&'a Volume>,
    ) -> Self {
        Self {
            history,
            request,
            images,
            anonymous,
            guesses: None,
        }
    }

    /// Returns the settings of a service's image, if a node has described it.
    fn image(&self, service: ServiceVersion<'_>) -> Option<&'a ImagePaths> {
        let mut keys = service.image_keys();
        keys.find_map(|key| self.images.get(key).or(self.history.images.get(key)))
    }

    /// An image that no node has described counts as equal to the `other` version's image.
    pub(crate) fn storage(
        &self,
        service: ServiceVersion<'_>,
        other: ServiceVersion<'_>,
    ) -> Storage<'a> {
        let key = ServiceKey::new(&self.request.spec.name, service.name);
        let anonymous = match self.request.renew_volumes {
            true => Vec::new(),
            false => (self.anonymous)(&key),
        };
        let image = self.image(service).or(self.image(other));
        let mut storage = Storage::new(&key, service.spec, anonymous, image);
        if let Some(guesses) = self.guesses {
            storage.database = (guesses.database_directory)(&storage);
        }
        storage
    }

    /// Returns whether all directories of two versions of a service certainly resolve to the same places.
    pub(crate) fn has_same_storage(
        &self,
        old: ServiceVersion<'_>,
        new: ServiceVersion<'_>,
    ) -> bool {
        let images = self.image(old).zip(self.image(new));
        old.name == new.name
            && old.spec.has_same_storage(new.spec)
            && images.is_none_or(|(old, new)| old == new)
    }

    /// Returns whether a new service runs another version of an old one's image, or the same database server.
    fn may_succeed(&self, old: ServiceVersion<'_>, new: ServiceVersion<'_>) -> bool {
        if let Some(guesses) = self.guesses {
            return (guesses.may_succeed)(old.spec, new.spec);
        }
        let (old_storage, new_storage) = (self.storage(old, old), self.storage(new, new));
        // A renamed server that gets a start script would keep its mounts.
        let is_client = old_storage.starts_server()
            && !new_storage.starts_server()
            && !crate::runs_default_command(&new.spec.compose)
            && new.spec.compose.volumes.is_empty()
            && !old.spec.compose.volumes.is_empty();
        let server = old_storage.server_name();
        !is_client
            && (new.spec.has_version_of_image(old.spec)
                || server.is_some() && server == new_storage.server_name())
    }

    /// Returns the services that a new one may be the new name of, or else its own last version.
    pub(crate) fn predecessors(&self, new: ServiceVersion<'_>) -> Vec<ServiceVersion<'a>> {
        let mut found = self.history.dropped_for(self.request, new.name);
        found.retain(|old| {
            // Among several new services, the one with its data is the renamed one.
            let is_heir = |(name, spec): (&String, &std::sync::Arc<ServiceSpec>)| {
                !self.history.has_service(name)
                    && spec.shares_data_with(old.spec)
                    && self.may_succeed(*old, ServiceVersion::new(name, spec))
            };
            self.may_succeed(*old, new)
                && (new.spec.shares_data_with(old.spec)
                    || !self.request.spec.services.iter().any(is_heir))
        });
        if found.is_empty() {
            found.extend(self.history.last_version(new.name));
        }
        found
    }

    /// Returns the data directories that one version of a service has, and another one does not find.
    pub(crate) fn moves_between(
        &self,
        old: ServiceVersion<'_>,
        new: ServiceVersion<'_>,
    ) -> Vec<DataMove> {
        let mut moves = self.storage(old, new).moves_to(&self.storage(new, old));
        for moved in &mut moves {
            let place = &moved.from.place;
            let mut left = self.history.left_places.iter();
            let is_written = self.request.written_paths.contains(place)
                || moved.knows_image && left.any(|left| left.leads_to(place));
            moved.may_be_code &= !is_written;
        }
        moves
    }

    /// Returns the directory of a service's database in a revision and its directory now, if the files of that revision
    /// would be in the wrong place.
    pub(crate) fn layout_since(&self, revision: &Revision, name: &str) -> Option<[String; 2]> {
        let old = self
            .history
            .versions(revision)
            .find(|old| old.name == name)?;
        let new = self.history.last_version(name)?;
        self.storage(old, new)
            .differing_layout(&self.storage(new, old))
    }

    /// Returns the writable data directories that the request moves.
    #[must_use]
    pub fn moves(&self) -> Vec<DataMove> {
        let mut moves = Vec::new();
        for new in self.history.requested(self.request) {
            for old in self.predecessors(new) {
                if !self.has_same_storage(old, new) {
                    let found = self.moves_between(old, new).into_iter();
                    moves.extend(found.filter(|moved| self.leaves_data(moved, old, new)));
                }
            }
        }
        moves
    }

    fn leaves_data(
        &self,
        moved: &DataMove,
        old: ServiceVersion<'_>,
        new: ServiceVersion<'_>,
    ) -> bool {
        let place = &moved.from.place;
        if !moved.is_written {
            return false;
        }
        // A mount that returns from a wrong path to its data leaves nothing behind.
        let mut left = self.history.left_data.iter();
        if !moved.is_database
            && left.any(|left| place.contains(&left.place))
            && self.storage(new, old).reaches(place)
        {
            return false;
        }
        // Another service may take over a mount that this one drops, or may be the renamed one.
        let is_dropped = moved.to.is_none() && !moved.is_sought;
        let others = self.request.spec.services.iter();
        let mut others = others
            .filter(|(name, _)| *name != new.name)
            .map(|(name, spec)| ServiceVersion::new(name, spec));
        !others.any(|other| {
            (is_dropped || old.name != new.name && self.may_succeed(old, other))
                && self.storage(other, other).reaches(place)
        })
    }
}

impl History {
    /// Returns the services that a request may change.
    fn requested<'a>(
        &'a self,
        request: &'a ApplyStack,
    ) -> impl Iterator<Item = ServiceVersion<'a>> {
        let is_kept =
            |name: &str| request.no_recreate && self.removed_at.is_none() && self.has_service(name);
        let services = request.spec.services.iter();
        services
            .filter(move |(name, _)| request.selects(name) && !is_kept(name))
            .map(|(name, spec)| ServiceVersion::new(name, spec))
    }

    fn has_service(&self, name: &str) -> bool {
        (self.newest()).is_some_and(|newest| newest.services.contains_key(name))
    }

    fn versions<'a>(&'a self, revision: &'a Revision) -> impl Iterator<Item = ServiceVersion<'a>> {
        (self.services(revision)).map(|(name, spec, image_id)| ServiceVersion {
            name,
            spec,
            image_id,
        })
    }

    fn last_version(&self, name: &str) -> Option<ServiceVersion<'_>> {
        let mut revisions = self.revisions.iter().rev();
        let (name, service) =
            revisions.find_map(|revision| revision.services.get_key_value(name))?;
        Some(ServiceVersion {
            name,
            spec: self.specs.get(&service.spec)?,
            image_id: service.image.as_ref(),
        })
    }

    /// Returns the services that a request drops from the file, if it adds the one with this name.
    fn dropped_for(&self, request: &ApplyStack, name: &str) -> Vec<ServiceVersion<'_>> {
        if self.has_service(name) {
            return Vec::new();
        }
        let last = self
            .newest()
            .into_iter()
            .flat_map(|newest| self.versions(newest));
        Vec::from_iter(last.filter(|old| request.drops(old.name)))
    }

    /// Returns the old and the new version of each service that a request may change or rename.
    #[must_use]
    pub fn candidates<'a>(
        &'a self,
        request: &'a ApplyStack,
    ) -> Vec<(ServiceVersion<'a>, ServiceVersion<'a>)> {
        let mut pairs = Vec::new();
        for new in self.requested(request) {
            let earlier = self.dropped_for(request, new.name).into_iter();
            let earlier = earlier.chain(self.last_version(new.name));
            pairs.extend(earlier.map(|old| (old, new)));
        }
        pairs
    }

    /// Keeps the settings of images, for as long as a revision has them.
    pub(crate) fn remember_images(&mut self, images: &KnownImages) {
        self.images.extend(images.clone());
        let versions = (self.revisions.iter()).flat_map(|revision| self.versions(revision));
        let keys = versions.flat_map(ServiceVersion::image_keys);
        let used = std::collections::BTreeSet::from_iter(keys.map(str::to_owned));
        self.images.retain(|key, _| used.contains(key));
    }
}
