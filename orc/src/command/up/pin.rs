//! Resolves each image tag once, so that all nodes of a cluster run the same image. They may have older images of that
//! name, and the tag may move before a later task starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::Client;
use client::api::node::Image;
use client::cluster::{ApplyStack, ServiceSpec};
use client::failure::Outcome;
use client::nodes::Nodes;
use compose_spec::PullPolicy;

use crate::command::image;
use crate::output::Output;

/// Brings the images to this node as their pull policies say, and requests exactly those. Other nodes copy them.
pub(super) async fn pin(
    client: &mut Client,
    put: &mut ApplyStack,
    dry_run: bool,
    output: &Output,
) -> Outcome {
    let nodes = client.cluster().await?.nodes;
    let processors: BTreeSet<_> = nodes
        .iter()
        .map(|view| &view.node.description.architecture)
        .collect();
    let is_mixed = processors.len() > 1;
    let selected = super::selected_services(put);
    let specs = put
        .spec
        .services
        .iter_mut()
        .filter(|(name, _)| selected.contains(*name));
    let specs: Vec<_> = specs
        .filter_map(|(_, spec)| Some((tag_of(spec)?, spec)))
        .collect();
    let mut pulls = BTreeMap::<String, bool>::new();
    for (tag, spec) in specs.iter().filter(|_| !dry_run) {
        if let Some(always) = must_pull(spec, find(client, tag).await?.as_ref()) {
            *pulls.entry(tag.clone()).or_default() |= always;
        }
    }
    if !pulls.is_empty() {
        let mut failures = image::pull_all(&Nodes::local(client), pulls, output).await?;
        // An image may exist only for the processors of other nodes.
        if let Some((_, failure)) = failures.pop_first().filter(|_| !is_mixed) {
            return Err(failure);
        }
    }
    for (tag, spec) in specs {
        let image = find_anywhere(client, &tag).await?;
        Arc::make_mut(spec).image_id = image.map(|image| exact_name(&tag, image, is_mixed));
    }
    Ok(())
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
            let age_ms = client::now_ms().saturating_sub(image.named_at_ms);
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
