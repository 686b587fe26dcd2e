//! The exact image that a service runs, whatever its tag points to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use compose_spec::MountKind;
use serde::{Deserialize, Serialize};

use crate::{ClusterVersion, ServiceKey, ServiceSpec, State};

/// One image, or one for each CPU architecture. Each is named by its id, or by a registry's `NAME@DIGEST`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct PinnedImage(pub(crate) Vec<Variant>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Variant {
    /// `None` if all nodes use this image.
    pub(crate) architecture: Option<String>,
    pub(crate) id: String,
}

impl PinnedImage {
    /// Pins one image for each of these architectures.
    #[must_use]
    pub fn per_architecture(ids: BTreeMap<&str, String>) -> Self {
        let variant = |(architecture, id): (&str, String)| Variant {
            architecture: Some(architecture.to_owned()),
            id,
        };
        Self(ids.into_iter().map(variant).collect())
    }

    /// Returns all images.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|variant| variant.id.as_str())
    }

    /// Returns the image that all nodes use.
    #[must_use]
    pub fn single(&self) -> Option<&str> {
        match self.0.as_slice() {
            [
                Variant {
                    architecture: None,
                    id,
                },
            ] => Some(id),
            _ => None,
        }
    }

    /// Returns the architectures that have an image of their own.
    pub fn architectures(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter_map(|variant| variant.architecture.as_deref())
    }

    /// Returns whether each architecture has an image of its own.
    #[must_use]
    pub fn is_per_architecture(&self) -> bool {
        self.architectures().next().is_some()
    }

    /// Returns whether this is a registry's digest, which each node resolves for itself.
    #[must_use]
    pub fn is_digest(&self) -> bool {
        self.ids().any(|id| id.contains('@'))
    }

    /// Returns the image for an architecture, or else the first.
    #[must_use]
    pub fn for_architecture(&self, architecture: &str) -> &str {
        let is_wanted = |variant: &&Variant| variant.architecture.as_deref() == Some(architecture);
        let found = self.0.iter().find(is_wanted).or(self.0.first());
        found.map_or("", |variant| &variant.id)
    }
}

impl ServiceSpec {
    /// Returns the images of a service's containers by name: its main image, hook images and mounted images.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.compose
            .image
            .as_deref()
            .into_iter()
            .chain(self.other_names())
    }

    /// Returns the names of the images of its hooks and mounts.
    pub fn other_names(&self) -> impl Iterator<Item = &str> {
        let steps = self.compose.pre_start.iter().flat_map(|step| &step.image);
        let mounts = self.compose.volumes.iter();
        let mounts = mounts.filter(|mount| mount.kind == MountKind::Image);
        steps
            .chain(mounts.flat_map(|mount| &mount.source))
            .map(String::as_str)
    }

    /// Returns a service that has only the image of a hook or mount, and the policy for pulling that.
    #[must_use]
    pub fn other_image(&self, name: &str) -> compose_spec::Service {
        let own = &self.compose;
        let (pull_policy, pull_refresh_after) = if crate::has_source_tag(name) {
            (Some("never".to_owned()), None)
        } else if self.is_built_from_commit() {
            // The source has set `never` for the sake of the image that it builds.
            (None, None)
        } else {
            (own.pull_policy.clone(), own.pull_refresh_after.clone())
        };
        compose_spec::Service {
            image: Some(name.to_owned()),
            pull_policy,
            pull_refresh_after,
            ..Default::default()
        }
    }

    /// Returns the names that a deployment has resolved, each with its exact image.
    pub fn pinned_images(&self) -> impl Iterator<Item = (&str, &PinnedImage)> {
        let own = self
            .image_id
            .iter()
            .map(|id| (self.compose.image.as_deref().unwrap_or_default(), id));
        own.chain(
            self.other_images
                .iter()
                .map(|(name, id)| (name.as_str(), id)),
        )
    }

    /// Returns the pinned images, or else the name of the image.
    pub fn main_images(&self) -> impl Iterator<Item = &str> {
        let name = match self.image_id {
            Some(_) => None,
            None => self.compose.image.as_deref(),
        };
        self.image_id.iter().flat_map(PinnedImage::ids).chain(name)
    }

    /// Returns the pinned images of its hooks and mounts, and the names of those without one.
    pub fn needed_other_images(&self) -> impl Iterator<Item = &str> {
        let names = self
            .other_names()
            .filter(|name| !self.other_images.contains_key(*name));
        self.other_images
            .values()
            .flat_map(PinnedImage::ids)
            .chain(names)
    }
}

impl State {
    /// Stores the image of a service's first container in its spec. Returns whether the spec has changed.
    ///
    /// On a single machine, a deployment may leave the pull to the engine, so that it overlaps with the start of other
    /// services. Its request has no id then, and the first container makes the choice.
    pub(crate) fn pin_first_image(&mut self, key: &ServiceKey) -> bool {
        let Some(id) = self.first_image(key).cloned() else {
            return false;
        };
        self.set_image(key, Some(id));
        true
    }

    /// Returns the image of the oldest current container of a service that has no image id yet.
    fn first_image(&self, key: &ServiceKey) -> Option<&String> {
        if self.cluster.is_some() || self.predates(ClusterVersion::V0_5) {
            return None;
        }
        let service = self
            .service(key)
            .filter(|service| follows_tag(&service.spec))?;
        let current = self
            .tasks_of(key)
            .filter(|task| service.is_current(task) && task.spec.hash == service.spec.hash)
            // The backup of an earlier release does not say where to pull the old machine's images from.
            .filter(|task| self.nodes.contains_key(&task.node));
        let images = current.filter_map(|task| Some((task.created_at, &task.container()?.image)));
        let (_, id) = images.filter(|(_, id)| !id.is_empty()).min()?;
        Some(id)
    }

    fn set_image(&mut self, key: &ServiceKey, id: Option<String>) {
        if let Some(stack) = self.stacks.get_mut(&key.stack)
            && let Some(service) = stack.services.get_mut(&key.service)
        {
            Arc::make_mut(&mut service.spec).image_id = id.map(PinnedImage::from);
        }
    }

    /// Adapts the state of a [`crate::jobs::Recovery`] to the images that its backup has brought. `loaded` has their ids by
    /// their former ids, because saving changes the id of an image with the built-in layer.
    pub fn adopt_restored_images(&mut self, loaded: &BTreeMap<String, String>) {
        let (mut renamed, mut unpinned) = (Vec::new(), BTreeSet::new());
        for (key, service) in self.services() {
            let spec = &service.spec;
            let image = spec.compose.image.as_deref();
            if let Some(id) = spec
                .image_id
                .as_ref()
                .and_then(|id| loaded.get(id.single()?))
            {
                renamed.push((key, Some(id.clone())));
            } else if spec.image_id.is_some() && image.is_some_and(units::is_built_in_image) {
                // A rollback has stored this id, but a node creates the built-in image only when asked for its name.
                renamed.push((key, None));
            } else if follows_tag(spec) && spec.compose.build.is_none() {
                let mut containers = self.tasks_of(&key).filter_map(|task| task.container());
                if containers.any(|container| !loaded.contains_key(&container.image)) {
                    unpinned.insert(key.clone());
                }
            }
        }
        let rename = |image: &mut PinnedImage| {
            if let Some(id) = image.single().and_then(|id| loaded.get(id)) {
                *image = id.as_str().into();
            }
        };
        let rename_others = |spec: &mut Arc<ServiceSpec>| {
            let images = Arc::make_mut(spec).other_images.values_mut();
            images.for_each(rename);
        };
        for stack in self.stacks.values_mut() {
            for service in stack.services.values_mut() {
                rename_others(&mut service.spec);
            }
        }
        for (key, id) in renamed {
            self.set_image(&key, id);
        }
        for stack in Vec::from_iter(self.histories.keys().cloned()) {
            let Some(history) = self.histories.get_mut(&stack) else {
                continue;
            };
            history.specs.values_mut().for_each(rename_others);
            for revision in &mut history.revisions {
                for service in revision.services.values_mut() {
                    service.image.iter_mut().for_each(rename);
                }
            }
        }
        if let Some(recovery) = &mut self.restored_site.recovery {
            recovery.unpinned = unpinned;
        }
    }
}

/// Returns whether a new container of a service would get whatever its tag points to.
fn follows_tag(spec: &ServiceSpec) -> bool {
    spec.image_id.is_none()
        && spec.one_off.is_none()
        && spec.compose.image.as_deref().is_some_and(can_move)
}

/// Returns whether a build or a pull can give this name to another release.
#[must_use]
pub fn can_move(name: &str) -> bool {
    !name.contains('@') && !units::is_built_in_image(name) && !crate::has_source_tag(name)
}
