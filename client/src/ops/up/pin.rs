//! Resolves each image tag once, so that all nodes of a cluster run the same image. They may have older images of that
//! name, and the tag may move before a later task starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::node::Image;
use cluster::view::StackView;
use cluster::{ApplyStack, ServiceSpec};
use compose_spec::PullPolicy;

use super::MovedTags;
use super::newer_images::used;
use crate::Client;
use crate::failure::Outcome;
use crate::nodes::Nodes;
use crate::ops::transfer;
use crate::report::Report;

/// Brings the images to this node as their pull policies say, and requests exactly those. Other nodes copy them.
pub(super) async fn pin(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    tags: MovedTags,
    output: &dyn Report,
) -> Outcome {
    let nodes = client.cluster().await?.nodes;
    let processors: BTreeSet<_> = nodes
        .iter()
        .map(|view| &view.node.description.architecture)
        .collect();
    let is_mixed = processors.len() > 1;
    let selected = super::selected_services(put);
    let mut specs = Vec::new();
    for (name, spec) in &mut put.spec.services {
        let Some(tag) = tag_of(spec).filter(|_| selected.contains(name)) else {
            continue;
        };
        // No registry can provide an id, so a lost image is resolved again. Containers count as proof that an image exists,
        // because listings hide a built image that has lost its name.
        if tags == MovedTags::Ignore
            && let Some(id) = current_image(before, name, spec, is_mixed)
            && (id.contains('@')
                || used(before, name).contains(id)
                || find_anywhere(client, id).await?.is_some())
        {
            Arc::make_mut(spec).image_id = Some(id.to_owned());
        } else {
            specs.push((tag, spec));
        }
    }
    let mut pulls = BTreeMap::<String, bool>::new();
    for (tag, spec) in &specs {
        if tags != MovedTags::Preview
            && let Some(always) = must_pull(spec, find(client, tag).await?.as_ref())
        {
            *pulls.entry(tag.clone()).or_default() |= always;
        }
    }
    if !pulls.is_empty() {
        let mut failures = transfer::pull_all(&Nodes::local(client), pulls, output).await;
        // An image may exist only for the processors of other nodes.
        if let Some((_, failure)) = failures
            .pop_first()
            .filter(|_| !is_mixed && tags != MovedTags::Ignore)
        {
            return Err(failure);
        }
    }
    for (tag, spec) in specs {
        let image = find_anywhere(client, &tag).await?;
        Arc::make_mut(spec).image_id = image.map(|image| exact_name(&tag, image, is_mixed));
    }
    Ok(())
}

/// Returns the image that a service runs, unless its new spec names another one.
fn current_image<'a>(
    before: Option<&'a StackView>,
    name: &str,
    new: &ServiceSpec,
    is_mixed: bool,
) -> Option<&'a str> {
    let service = before?.services.get(name)?;
    let old = &service.spec;
    // A spec from a single machine or an earlier release has no id.
    let tasks = service.tasks.values().map(|view| &view.task);
    let current = tasks.filter(|task| task.spec.hash == old.hash);
    let mut used =
        BTreeSet::from_iter(current.filter_map(|task| Some(task.container()?.image.as_str())));
    used.remove("");
    let only = used.pop_first().filter(|_| used.is_empty() && !is_mixed);
    let is_same =
        old.compose.image == new.compose.image && old.compose.platform == new.compose.platform;
    old.image_id.as_deref().or(only).filter(|_| is_same)
}

/// Returns the name of a service's image, unless each node creates that image itself.
fn tag_of(spec: &ServiceSpec) -> Option<String> {
    spec.compose
        .image
        .clone()
        .filter(|image| image != "orc/demo")
}

async fn find(client: &mut Client, tag: &str) -> Outcome<Option<Image>> {
    Ok(client.images(Some(tag.to_owned())).await?.pop())
}

/// Returns the image of this node, or else the newest one of the other nodes.
async fn find_anywhere(client: &mut Client, tag: &str) -> Outcome<Option<Image>> {
    let mut found = Vec::from_iter(find(client, tag).await?);
    if found.is_empty() {
        for (_, mut node) in Nodes::select(client, Some("all")).await?.clients() {
            found.extend(find(&mut node, tag).await?);
        }
    }
    Ok(found.into_iter().max_by_key(|image| image.named_at_ms))
}

/// Returns `None` if no pull is due, or else whether the pull must ask the registry although a node has the image.
fn must_pull(spec: &ServiceSpec, present: Option<&Image>) -> Option<bool> {
    match (spec.compose.effective_pull_policy().ok()?, present) {
        (PullPolicy::Never, _) | (PullPolicy::Missing, Some(_)) => None,
        (PullPolicy::Missing, None) => Some(false),
        (PullPolicy::OlderThan(age), Some(image)) => {
            let age_ms = crate::now_ms().saturating_sub(image.named_at_ms);
            (u128::from(age_ms) > age.to_std().as_millis()).then_some(true)
        }
        _ => Some(true),
    }
}

/// Returns the id of an image. That belongs to one kind of processor, so a mixed cluster gets the registry's digest.
fn exact_name(tag: &str, image: Image, is_mixed: bool) -> String {
    match image.digests.first().filter(|_| is_mixed) {
        Some(digest) => format!("{}@{digest}", tag.split('@').next().unwrap_or(tag)),
        None => image.id,
    }
}
