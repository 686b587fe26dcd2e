//! Reads and writes [`crate::ServiceSpec::image_id`]. It names one image, or one for each kind of processor:
//! `amd64=sha256:…,arm64=sha256:…`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{ClusterVersion, ServiceKey, ServiceSpec, State};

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
        if self.cluster.is_some() || self.cluster_version < ClusterVersion::DEPLOYED_IMAGES {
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
            Arc::make_mut(&mut service.spec).image_id = id;
        }
    }

    /// Adapts the state of a [`crate::jobs::Recovery`] to the images that its backup has brought. `loaded` has their ids by
    /// their former ids, because saving changes the id of an image with the built-in layer.
    pub fn adopt_restored_images(&mut self, loaded: &BTreeMap<String, String>) {
        let (mut renamed, mut unpinned) = (Vec::new(), BTreeSet::new());
        for (key, service) in self.services() {
            let spec = &service.spec;
            let image = spec.compose.image.as_deref();
            if let Some(id) = spec.image_id.as_ref().and_then(|id| loaded.get(id)) {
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
        for (key, id) in renamed {
            self.set_image(&key, id);
        }
        for stack in Vec::from_iter(self.histories.keys().cloned()) {
            let history = self.histories.get_mut(&stack).into_iter();
            for revision in history.flat_map(|history| &mut history.revisions) {
                for service in revision.services.values_mut() {
                    if let Some(id) = service.image.as_ref().and_then(|id| loaded.get(id)) {
                        service.image = Some(id.clone());
                    }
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

/// Returns the text for these ids of processors.
#[must_use]
pub fn join(ids: &BTreeMap<&str, String>) -> String {
    Vec::from_iter(
        ids.iter()
            .map(|(processor, id)| format!("{processor}={id}")),
    )
    .join(",")
}

/// Returns whether the text has an image for each of several processors.
#[must_use]
pub fn has_several(text: &str) -> bool {
    processors(text).next().is_some()
}

/// Returns these processors.
pub fn processors(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .filter_map(|part| Some(part.split_once('=')?.0))
}

/// Returns all images.
pub fn images(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').filter_map(|part| part.rsplit('=').next())
}

/// Returns the image for a processor, or else the first.
#[must_use]
pub fn for_processor<'a>(text: &'a str, processor: &str) -> &'a str {
    let position = processors(text).position(|own| own == processor);
    images(text).nth(position.unwrap_or(0)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_processor_finds_its_image() {
        let both = join(&[("amd64", "sha256:a".into()), ("arm64", "sha256:b".into())].into());
        assert!(has_several(&both) && !has_several("app@sha256:a"));
        assert_eq!(for_processor(&both, "arm64"), "sha256:b");
        assert_eq!(for_processor(&both, "s390x"), "sha256:a");
        assert_eq!(for_processor("app@sha256:c", "arm64"), "app@sha256:c");
    }
}
