//! Finds services whose image tag has moved since their containers were created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::view::StackView;
use cluster::{ApplyStack, PinnedImage, ServiceSpec};
use compose_spec::PullPolicy;

use crate::Client;
use crate::failure::Outcome;
use crate::pick::tasks_of;
use crate::report::Report;
use crate::requests::image_names::Managers;

/// Returns the services whose image tag names another image now than when their containers were created. As in docker
/// compose, `up` recreates them, so that `orc pull` and `orc up` install a new version.
pub(super) async fn outdated_services(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
) -> Outcome<BTreeSet<String>> {
    let mut newer = BTreeSet::new();
    // Many services may have the same image, and each request takes time.
    let mut ids: BTreeMap<String, Option<String>> = BTreeMap::new();
    // After `down`, only the history knows the former images. Another one needs its own revision.
    let history = match before.filter(|view| !view.services.is_empty()) {
        Some(_) => None,
        None => client.history(&put.spec.name.0).await?,
    };
    let former = history.as_ref().and_then(|history| history.newest());
    for name in super::selected_services(put) {
        let mut used = BTreeSet::from_iter(used(before, &name).into_iter().map(PinnedImage::from));
        used.extend(former.and_then(|revision| revision.services.get(&name)?.image.clone()));
        let old = before.and_then(|view| view.services.get(&name)?.spec.image_id.as_ref());
        // Tasks whose image is lost have no containers.
        if used.is_empty() {
            used.extend(old.cloned());
        }
        let Some(spec) = put.spec.services.get(&name).filter(|_| !used.is_empty()) else {
            continue;
        };
        // The history may name the same digest of a registry.
        used.retain(|image| !image.is_digest() || spec.image_id.as_ref() != Some(image));
        let used = Vec::from_iter(used.iter().flat_map(PinnedImage::ids));
        if waits_for_other_image(before, &name, spec) {
            newer.insert(name);
            continue;
        }
        if let Some(now) = spec.image_id.as_ref().filter(|image| !image.is_digest()) {
            let is_old = |id: &&str| now.ids().all(|own| own != *id);
            newer.extend(used.iter().any(is_old).then_some(name));
            continue;
        }
        let Some(image) = name_of(spec) else {
            continue;
        };
        if old.is_some_and(PinnedImage::is_digest) && old == spec.image_id.as_ref() {
            // The nodes run the images of different processors behind one digest.
            continue;
        }
        if !ids.contains_key(&image) {
            let found = client.images(Some(image.clone())).await?;
            ids.insert(image.clone(), found.into_iter().next().map(|now| now.id));
        }
        // An image that was removed and cannot be pulled is not a reason to recreate a running container.
        if ids[&image]
            .as_deref()
            .is_some_and(|now| used.iter().any(|id| *id != now))
        {
            newer.insert(name);
        }
    }
    Ok(newer)
}

/// Returns the image names that `x-update` follows for some services.
pub(super) fn followed_tags<'a>(
    specs: impl Iterator<Item = &'a Arc<ServiceSpec>>,
) -> BTreeSet<String> {
    let followed = specs.filter(|spec| spec.update_rule().is_some() && !spec.is_built());
    followed.filter_map(|spec| name_of(spec)).collect()
}

/// Keeps the deployed images of `x-update` where their tags lead to one that was rolled back or replaced, unless the user pulls.
/// A tag moves only after its update has succeeded, and stays there after a rollback.
pub(super) async fn keep_updates(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    (resolved, followed): (&BTreeSet<String>, &BTreeSet<String>),
    output: &dyn Report,
) -> Outcome {
    if followed.is_empty() {
        return Ok(());
    }
    let history = client.history(&put.spec.name.0).await?.unwrap_or_default();
    let newest = history.newest().into_iter();
    for (name, old, deployed) in newest.flat_map(|revision| history.services(revision)) {
        let Some(((spec, deployed), tag)) = (put.spec.services.get_mut(name).zip(deployed))
            .zip(name_of(old).filter(|tag| followed.contains(tag)))
        else {
            continue;
        };
        let is_open = resolved.contains(name) && name_of(spec).as_ref() == Some(&tag);
        let Some(new) = spec
            .image_id
            .as_ref()
            .filter(|new| is_open && *new != deployed)
        else {
            continue;
        };
        let is_rejected = history.updates.was_rejected(new);
        if spec.compose.effective_pull_policy() == Ok(PullPolicy::Always) {
            if is_rejected {
                output.warning(&format!(
                    "`{name}` gets an image that was rolled back before"
                ));
            }
            continue;
        }
        let tagged = Managers::of(client).await?.newest(&tag).await?;
        let is_behind = (tagged.zip(history.updated_at(name, deployed)))
            .is_some_and(|((_, image), updated_at)| image.named_at_ms < updated_at.0);
        if (is_rejected || is_behind) && super::pin::exists(client, before, name, deployed).await? {
            if is_rejected {
                output.note(&format!(
                    "`{name}` keeps its image, because the newer one was rolled back; `--pull always` deploys that"
                ));
            }
            Arc::make_mut(spec).image_id = Some(deployed.clone());
        }
    }
    Ok(())
}

/// Returns whether a task is stuck with an image that the request no longer asks for. That image may have been removed.
pub(super) fn waits_for_other_image(
    before: Option<&StackView>,
    name: &str,
    spec: &ServiceSpec,
) -> bool {
    let mut stuck = tasks_of(before, name)
        .map(|view| &view.task)
        .filter(|task| task.is_wanted() && task.container().is_none() && task.problem().is_some());
    stuck.any(|task| {
        task.spec.hash == spec.hash
            && task.spec.image_id.is_some()
            && task.spec.image_id != spec.image_id
    })
}

/// Returns the name of a service's image, for its platform.
pub(super) fn name_of(spec: &ServiceSpec) -> Option<String> {
    let image = spec.compose.image.as_deref()?;
    Some(units::variant(image, spec.compose.platform.as_deref()))
}

/// Returns the ids of the images that a service's containers were created from.
pub(super) fn used<'a>(before: Option<&'a StackView>, service: &str) -> BTreeSet<&'a str> {
    let tasks = tasks_of(before, service);
    let images = tasks.filter_map(|task| Some(task.task.container()?.image.as_str()));
    images.filter(|id| !id.is_empty()).collect()
}
