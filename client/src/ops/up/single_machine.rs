//! Chooses the images on a single machine. Unlike in a cluster, the engine pulls missing images while services already
//! start, and the first container of such a service makes the choice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::view::StackView;
use cluster::{ApplyStack, ServiceSpec, pinned};
use compose_spec::PullPolicy;
use futures_util::future::try_join_all;

use super::{MovedTags, newer_images, pin};
use crate::Client;
use crate::failure::Outcome;
use crate::ops::images::BuiltImages;
use crate::ops::transfer;
use crate::report::Report;
use crate::status::nodes::Nodes;

/// Makes the pulls that the engine cannot make, and requests the images that the machine has then.
pub(super) async fn pin_present(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    (tags, built): (MovedTags, &BuiltImages),
    output: &dyn Report,
) -> Outcome {
    let mut services_by_tag = BTreeMap::<String, Vec<String>>::new();
    for (name, spec) in &put.spec.services {
        let is_unpinned = put.selects(name) && spec.image_id.is_none();
        let size = put.scale.get(name).copied().unwrap_or(spec.replicas());
        let needs_id = |tag: &String| match keeps_present_image(spec) {
            true => pinned::can_move(tag),
            // The jobs of a service without replicas pull for themselves, as its policy says.
            false => size > 0,
        };
        if let Some(tag) = pin::tag_of(spec).filter(|tag| is_unpinned && needs_id(tag)) {
            let tag = units::variant(&tag, spec.compose.platform.as_deref());
            services_by_tag.entry(tag).or_default().push(name.clone());
        }
    }
    let lookups = services_by_tag.keys().map(|tag| {
        let (mut client, tag) = (client.clone(), tag.clone());
        async move { client.images(Some(tag)).await }
    });
    let found = try_join_all(lookups).await?;
    let mut ids = built.clone();
    let mut pulls = BTreeMap::<String, bool>::new();
    for ((tag, names), images) in services_by_tag.iter().zip(found) {
        if built.contains_key(tag) {
            continue;
        }
        ids.extend(images.first().map(|image| (tag.clone(), image.id.clone())));
        for name in names.iter().filter(|_| tags == MovedTags::Apply) {
            let spec = &put.spec.services[name];
            let stays = keeps_containers(before, put, name)
                || put.no_recreate && !newer_images::used(before, name).is_empty();
            // The engine lacks the logins of the client, and pulls nothing for containers that stay.
            let is_due = pin::must_pull(spec, images.first()).is_some_and(|is_forced| {
                is_forced || stays && !put.no_recreate && spec.compose.build.is_none()
            });
            if is_due {
                let is_always = spec.compose.effective_pull_policy() == Ok(PullPolicy::Always);
                *pulls.entry(tag.clone()).or_default() |= is_always || !stays;
            }
        }
    }
    let mut optional = pin::buildable_images(put);
    optional.retain(|tag| ids.contains_key(tag));
    ids.extend(pull(client, pulls, &optional, output).await?);
    for (tag, names) in services_by_tag {
        for name in names {
            if let Some(spec) = put.spec.services.get_mut(&name) {
                Arc::make_mut(spec).image_id = ids.get(&tag).map(|id| id.as_str().into());
            }
        }
    }
    Ok(())
}

/// Pulls images, and returns their ids. `pulls` says for each tag whether a failure is an error, or only a warning. It
/// is never an error for the `optional` tags.
async fn pull(
    client: &mut Client,
    pulls: BTreeMap<String, bool>,
    optional: &BTreeSet<String>,
    output: &dyn Report,
) -> Outcome<BTreeMap<String, String>> {
    let mut ids = BTreeMap::new();
    if pulls.is_empty() {
        return Ok(ids);
    }
    let forced = pulls.keys().map(|tag| (tag.clone(), true)).collect();
    let mut failures = transfer::pull_all(&Nodes::local(client), forced, output).await;
    for (tag, is_needed) in pulls {
        match failures.remove(&tag) {
            Some(failure) if optional.contains(&tag) => output.warning(&failure.in_one_line()),
            Some(failure) if is_needed => return Err(failure),
            Some(failure) => output.warning(&format!(
                "the containers of `{tag}` keep their image: {}",
                failure.in_one_line()
            )),
            None => {
                let pulled = client.images(Some(tag.clone())).await?.pop();
                ids.extend(pulled.map(|image| (tag, image.id)));
            }
        }
    }
    Ok(ids)
}

/// Lets the services of a commit keep their images, as in a cluster. A tag may point to a release that was rolled back.
pub(super) async fn keep_deployed(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
) -> Outcome {
    for (name, spec) in &mut put.spec.services {
        let can_move = spec.compose.image.as_deref().is_some_and(pinned::can_move);
        // If the image is lost and its tag has moved, no container could start with that id.
        if can_move
            && spec.image_id.is_none()
            && keeps_present_image(spec)
            && let Some(id) = pin::current_image(before, name, spec, false)
            && pin::exists(client, before, name, &id).await?
        {
            Arc::make_mut(spec).image_id = Some(id);
        }
    }
    Ok(())
}

/// Keeps the stored choice for the services whose containers stay and have the right image. A request that only adds or
/// drops their id would count as a change.
pub(super) fn keep_unchanged(before: Option<&StackView>, put: &mut ApplyStack) {
    for (name, old) in before.iter().flat_map(|view| &view.services) {
        let stays = keeps_containers(before, put, name);
        let Some(spec) = put.spec.services.get_mut(name).filter(|_| stays) else {
            continue;
        };
        let used = newer_images::used(before, name);
        let is_same = spec.image_id.as_ref().is_none_or(|id| {
            old.spec.image_id.is_none() && used.iter().all(|running| id.single() == Some(running))
        });
        if is_same {
            Arc::make_mut(spec).image_id.clone_from(&old.spec.image_id);
        }
    }
}

/// Returns whether a service has containers that only another image would replace.
fn keeps_containers(before: Option<&StackView>, put: &ApplyStack, name: &str) -> bool {
    let old = before.and_then(|view| view.services.get(name));
    let specs = old.zip(put.spec.services.get(name));
    specs.is_some_and(|(old, new)| old.spec.hash == new.hash)
        && !newer_images::used(before, name).is_empty()
        && !put.force_recreate.contains(name)
}

fn keeps_present_image(spec: &ServiceSpec) -> bool {
    let policy = spec.compose.effective_pull_policy();
    matches!(policy, Ok(PullPolicy::Missing | PullPolicy::Never))
}
