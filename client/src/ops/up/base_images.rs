//! Records in a revision which images its builds were based on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::view::StackView;
use cluster::{ApplyStack, PinnedImage};

use super::pin;
use crate::Client;
use crate::ops::images::BuiltImages;

/// Gives each service that keeps its image the same bases as before, and looks up the bases of new images. `resolved` are the
/// services whose images this deployment has chosen.
pub(super) async fn record(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    (resolved, built): (&BTreeSet<String>, &BuiltImages),
) {
    for (name, spec) in &mut put.spec.services {
        let Some(tag) = pin::tag_of(spec).filter(|_| spec.is_built()) else {
            continue;
        };
        let old = before.and_then(|view| Some(&view.services.get(name)?.spec));
        let same = old
            .filter(|old| old.compose.image == spec.compose.image && old.image_id == spec.image_id);
        // A build can make the same image from a newer base, for example of a stage that only compiles.
        if let Some(old) = same.filter(|_| !built.contains_key(&tag)) {
            Arc::make_mut(spec).base_images.clone_from(&old.base_images);
        } else if resolved.contains(name) {
            Arc::make_mut(spec).base_images = client.base_images(tag).await;
        }
    }
}

impl Client {
    /// Returns the images that the last build of a name on this node has used.
    pub async fn base_images(&mut self, name: String) -> BTreeMap<String, PinnedImage> {
        let bases = self.build_sources(name).await.bases.into_iter();
        bases.map(|(name, image)| (name, image.into())).collect()
    }
}
