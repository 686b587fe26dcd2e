//! Records in a revision which images its builds were based on.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::ApplyStack;
use cluster::view::StackView;

use super::pin;
use crate::Client;

/// Gives each service that keeps its image the same bases as before, and looks up the bases of new images. `resolved` are the
/// services whose images this deployment has chosen.
pub(super) async fn record(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    resolved: &BTreeSet<String>,
) {
    for (name, spec) in &mut put.spec.services {
        let is_built = spec.compose.build.is_some() || spec.is_built_from_commit();
        let Some(tag) = pin::tag_of(spec).filter(|_| is_built) else {
            continue;
        };
        let old = before.and_then(|view| Some(&view.services.get(name)?.spec));
        let same = old
            .filter(|old| old.compose.image == spec.compose.image && old.image_id == spec.image_id);
        if let Some(old) = same {
            Arc::make_mut(spec).base_images.clone_from(&old.base_images);
        } else if resolved.contains(name) {
            let bases = client.build_sources(tag).await.bases.into_iter();
            Arc::make_mut(spec).base_images = bases.map(|(name, id)| (name, id.into())).collect();
        }
    }
}
