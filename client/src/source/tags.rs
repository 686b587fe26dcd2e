//! Finds tags that point to another image than the one that a stack runs.

use api::node::ImageResolveRequest;

use crate::{Client, limits, project};

/// Returns whether a tag points to another image than the deployed one, on this node or in a registry that answers quickly.
pub async fn is_moved(mut client: Client, tag: &str, deployed: &cluster::PinnedImage) -> bool {
    let found = client
        .images(Some(tag.to_owned()))
        .await
        .unwrap_or_default();
    let Some(local) = found.first().filter(|_| !tag.contains('@')) else {
        return false;
    };
    let is_local =
        |id: &str| id == local.id || local.digests.iter().any(|digest| id.ends_with(digest));
    if !deployed.ids().any(is_local) {
        return true;
    }
    if local.digests.is_empty() {
        return false;
    }

    let request = ImageResolveRequest {
        reference: tag.to_owned(),
        docker_config: project::docker_config_text(),
        ..Default::default()
    };
    let Ok(Ok(name)) = tokio::time::timeout(limits::TAG_CHECK, client.resolve_image(request)).await
    else {
        return false;
    };
    name.split_once('@')
        .is_some_and(|(_, digest)| local.digests.iter().all(|known| !known.ends_with(digest)))
}
