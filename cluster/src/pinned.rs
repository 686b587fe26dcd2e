//! Reads and writes [`crate::ServiceSpec::image_id`]. It names one image, or one for each kind of processor:
//! `amd64=sha256:…,arm64=sha256:…`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{ClusterVersion, History, RevisionOrigin, ServiceKey, ServiceSpec, StackName, State};

impl State {
    /// Ties a copy of a service's spec to the image that its deployment chose.
    ///
    /// On a single machine, a deployment may leave the pull to the engine, so that it overlaps with the start of other
    /// services. Its request has no id then, and the first container makes the choice.
    pub(crate) fn pin_deployed_image(&self, key: &ServiceKey, spec: &mut Arc<ServiceSpec>) {
        let is_open = spec.image_id.is_none()
            && spec.compose.image.as_deref().is_some_and(can_move)
            && self.cluster.is_none()
            && self.cluster_version >= ClusterVersion::DEPLOYED_IMAGES;
        let Some(service) = self.service(key).filter(|_| is_open) else {
            return;
        };
        let current = self
            .tasks_of(key)
            .filter(|task| service.is_current(task) && task.spec.hash == service.spec.hash)
            // After a restore on a new machine, the images of the old one may be gone.
            .filter(|task| self.nodes.contains_key(&task.node));
        let images = current.filter_map(|task| Some((task.created_at, &task.container()?.image)));
        if let Some((_, id)) = images.filter(|(_, id)| !id.is_empty()).min() {
            Arc::make_mut(spec).image_id = Some(id.clone());
        }
    }

    /// Returns whether a rollback has chosen the images of a stack, so that their names may lead to a rejected release.
    #[doc(hidden)]
    #[must_use]
    pub fn runs_restored_images(&self, stack: &StackName) -> bool {
        let newest = self.histories.get(stack).and_then(History::newest);
        newest.is_some_and(|revision| revision.note.origin == RevisionOrigin::Rollback)
    }

    /// Lets a service of a restored machine use the name of its image, because the backup has not brought the image with
    /// its id. The tag may have moved in the registry, and saving changes the id of an image with the built-in layer.
    #[doc(hidden)]
    pub fn unpin_image(&mut self, key: &ServiceKey) {
        if !self.runs_restored_images(&key.stack)
            && let Some(stack) = self.stacks.get_mut(&key.stack)
            && let Some(service) = stack.services.get_mut(&key.service)
        {
            Arc::make_mut(&mut service.spec).image_id = None;
        }
    }
}

/// Returns whether a build or a pull can give this name to another release.
#[doc(hidden)]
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
