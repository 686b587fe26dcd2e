//! Chooses the image of each service: the one that the command has built, or else the newest of that name. Nodes may have
//! older images of that name, and the tag may move before a later task starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::node::Image;
use cluster::view::StackView;
use cluster::{ApplyStack, PinnedImage, ServiceSpec};
use compose_spec::PullPolicy;

use super::{MovedTags, newer_images};
use crate::Client;
use crate::failure::Outcome;
use crate::ops::images::BuiltImages;
use crate::ops::transfer;
use crate::pick::tasks_of;
use crate::report::Report;
use crate::requests::image_names::Managers;
use crate::status::nodes::Nodes;

/// Brings the images to this node as their pull policies say, and requests exactly those. Other nodes copy them.
pub(super) async fn pin(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
    (tags, built): (MovedTags, &BuiltImages),
    output: &dyn Report,
) -> Outcome {
    let architectures = architectures(client).await?;
    let processors = BTreeSet::from_iter(&architectures);
    let is_mixed = processors.len() > 1;
    let buildable = buildable_images(put);
    let specs = open_choices(client, before, put, tags, is_mixed).await?;
    if specs.is_empty() {
        return Ok(());
    }
    let pulled = specs
        .iter()
        .filter(|(_, tag, _)| tags != MovedTags::Preview && !built.contains_key(tag));
    let pulls = due_pulls(
        client,
        pulled.map(|(_, tag, spec)| (tag, &***spec)).collect(),
    )
    .await?;
    let mut failures = transfer::pull_all(&Nodes::local(client), pulls.clone(), output).await;
    let (managers, mut checked) = (Managers::of(client).await?, BTreeSet::new());
    for (name, tag, spec) in specs {
        let running = current_image(before, name, spec, is_mixed);
        let (mut holder, mut image) = match built.get(&tag) {
            Some(id) => (
                client.clone(),
                Some(Image {
                    id: id.clone(),
                    ..Image::default()
                }),
            ),
            None => find_anywhere(client, &managers, &tag).await?,
        };
        // A manager that does not answer may be the only one whose name leads to the running image.
        let is_fresh = built.contains_key(&tag) || pulls.get(&tag) == Some(&true);
        if !managers.are_complete
            && !is_fresh
            && let Some((found, running)) = image.as_ref().zip(running.as_ref())
            && found.named_at_ms < first_deployed(client, before, name, running).await?
            && exists(client, before, name, running).await?
        {
            image = None;
        }
        let mut id = match image {
            Some(image) if is_mixed && spec.compose.platform.is_none() => {
                Some(for_processors(client, &managers, (spec, &tag), image, &processors).await?)
            }
            image => image.map(|image| image.id.into()),
        };
        // The only node that knew the name may be lost. Others have the image by its id.
        if let Some(running) = running
            .as_ref()
            .filter(|_| id.is_none() && pulls.get(&tag) != Some(&true))
            && exists(client, before, name, running).await?
        {
            id = Some(running.to_owned());
        // An image may exist only for the processors of other nodes.
        } else if (!is_mixed || spec.compose.platform.is_some())
            && tags != MovedTags::Ignore
            && let Some(failure) = failures.remove(&tag)
        {
            if id.is_none() || !buildable.contains(&tag) {
                return Err(failure);
            }
            output.warning(&failure.in_one_line());
        }
        // A refused image must not enter the spec, or a lost replica could not be replaced.
        if tags != MovedTags::Preview && id != running && checked.insert(tag.clone()) {
            holder.check_signature(tag).await?;
        }
        Arc::make_mut(spec).image_id = id;
    }
    Ok(())
}

/// Returns the images that a service can build. No registry needs to have them, so as in Docker Compose, a failed pull
/// leaves the present image in use.
pub(super) fn buildable_images(put: &ApplyStack) -> BTreeSet<String> {
    let specs = put.spec.services.values();
    specs
        .filter(|spec| spec.compose.build.is_some())
        .filter_map(|spec| newer_images::name_of(spec))
        .collect()
}

/// Returns the architecture of each node of a cluster.
async fn architectures(client: &mut Client) -> Outcome<Vec<String>> {
    if !client.site.is_node() {
        return Ok(Vec::new());
    }
    let nodes = client.cluster().await?.nodes;
    Ok(Vec::from_iter(
        nodes
            .iter()
            .map(|view| view.node.description.architecture.clone()),
    ))
}

/// Returns the services that need an image, each with its name for their platform. The others keep theirs.
async fn open_choices<'a>(
    client: &mut Client,
    before: Option<&StackView>,
    put: &'a mut ApplyStack,
    tags: MovedTags,
    is_mixed: bool,
) -> Outcome<Vec<(&'a String, String, &'a mut Arc<ServiceSpec>)>> {
    let selected = super::selected_services(put);
    let mut specs = Vec::new();
    for (name, spec) in &mut put.spec.services {
        let is_open = selected.contains(name) && spec.image_id.is_none();
        let Some(tag) = tag_of(spec).filter(|_| is_open) else {
            continue;
        };
        // No registry can provide an id, so a lost image is resolved again.
        if tags == MovedTags::Ignore
            && let Some(id) = current_image(before, name, spec, is_mixed)
            && exists(client, before, name, &id).await?
        {
            Arc::make_mut(spec).image_id = Some(id);
        } else {
            let tag = units::variant(&tag, spec.compose.platform.as_deref());
            specs.push((name, tag, spec));
        }
    }
    Ok(specs)
}

/// Returns the names to pull, each with whether the pull must ask the registry although a node has the image.
async fn due_pulls(
    client: &mut Client,
    specs: Vec<(&String, &ServiceSpec)>,
) -> Outcome<BTreeMap<String, bool>> {
    let mut pulls = BTreeMap::new();
    for (tag, spec) in specs {
        if let Some(always) = must_pull(spec, client.image_details(tag).await?.as_ref()) {
            *pulls.entry(tag.clone()).or_default() |= always;
        }
    }
    Ok(pulls)
}

/// Returns whether the cluster still has an image that a service has run. A container on a node that is up is proof.
pub(super) async fn exists(
    client: &mut Client,
    before: Option<&StackView>,
    name: &str,
    image: &PinnedImage,
) -> Outcome<bool> {
    let containers = tasks_of(before, name)
        .filter(|view| !view.is_node_down)
        .filter_map(|view| view.task.container());
    let used = BTreeSet::from_iter(containers.map(|container| container.image.as_str()));
    for id in image
        .ids()
        .filter(|id| !used.contains(id) && !id.contains('@'))
    {
        if client.image_details(id).await?.is_none()
            && find_on_any_node(client, id).await?.is_none()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the services that have got another image although nothing else has changed, because theirs was lost.
pub(super) fn with_replaced_image(
    before: Option<&StackView>,
    put: &ApplyStack,
) -> BTreeSet<String> {
    let is_replaced = |name: &String| {
        let old = &before?.services.get(name)?.spec;
        let new = put
            .spec
            .services
            .get(name)
            .filter(|new| new.hash == old.hash)?;
        // On a single machine, the request leaves the choice to the first container.
        let Some(new_id) = &new.image_id else {
            return Some(newer_images::waits_for_other_image(before, name, new));
        };
        Some(old.image_id.as_ref()? != new_id)
    };
    let mut names = super::selected_services(put);
    names.retain(|name| is_replaced(name) == Some(true));
    names
}

/// Returns the image that a service runs, unless its new spec names another one.
pub(super) fn current_image(
    before: Option<&StackView>,
    name: &str,
    new: &ServiceSpec,
    is_mixed: bool,
) -> Option<PinnedImage> {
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
    old.image_id
        .clone()
        .or(only.map(PinnedImage::from))
        .filter(|_| is_same)
}

/// Returns the name of a service's image, unless each node creates that image itself.
pub(super) fn tag_of(spec: &ServiceSpec) -> Option<String> {
    spec.compose
        .image
        .clone()
        .filter(|image| !units::is_built_in_image(image))
}

/// Returns the newest image of the managers with the one that has it, or else the newest of all nodes. A worker must not
/// be able to override a name.
async fn find_anywhere(
    client: &mut Client,
    managers: &Managers,
    tag: &str,
) -> Outcome<(Client, Option<Image>)> {
    Ok(match managers.newest(tag).await? {
        Some((manager, image)) => (manager, Some(image)),
        None => (client.clone(), find_on_any_node(client, tag).await?),
    })
}

async fn find_on_any_node(client: &mut Client, tag: &str) -> Outcome<Option<Image>> {
    let (mut found, all) = (Vec::new(), client.site.is_node().then_some("all"));
    for (_, mut node) in Nodes::select(client, all).await?.clients() {
        found.extend(node.image_details(tag).await?);
    }
    Ok(found.into_iter().max_by_key(|image| image.named_at_ms))
}

/// Returns when a service first got an image, in milliseconds since 1970; 0 if that is unknown.
async fn first_deployed(
    client: &mut Client,
    before: Option<&StackView>,
    name: &str,
    image: &PinnedImage,
) -> Outcome<u64> {
    let Some(view) = before else { return Ok(0) };
    let history = client.history(&view.name.0).await?.unwrap_or_default();
    let first = history.revisions.iter().find(|revision| {
        let service = revision.services.get(name);
        service.is_some_and(|service| service.image.as_ref() == Some(image))
    });
    Ok(first.map_or(0, |revision| revision.at.0))
}

/// Returns `None` if no pull is due, or else whether the pull must ask the registry although a node has the image.
pub(super) fn must_pull(spec: &ServiceSpec, present: Option<&Image>) -> Option<bool> {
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

/// Returns what a mixed cluster runs, where an id belongs to one kind of processor: the registry's digest, or else the id of each
/// variant.
async fn for_processors(
    client: &mut Client,
    managers: &Managers,
    (spec, tag): (&ServiceSpec, &str),
    image: Image,
    processors: &BTreeSet<&String>,
) -> Outcome<PinnedImage> {
    if let Some(digest) = image.digests.first() {
        return Ok(format!("{}@{digest}", tag.split('@').next().unwrap_or(tag)).into());
    }
    let built = spec.compose.build.iter().flat_map(|build| &build.platforms);
    let (built, mut ids) = (
        Vec::from_iter(built.map(|own| units::processor(own))),
        BTreeMap::new(),
    );
    for processor in processors {
        // Another node may have an old image of a platform that is no longer built.
        let variant = match built.contains(processor) {
            true => {
                find_anywhere(client, managers, &format!("{tag}#{processor}"))
                    .await?
                    .1
            }
            false => client.image_details(&format!("{tag}#{processor}")).await?,
        };
        let variant = variant
            .filter(|own| crate::docker::image::document(own)["architecture"] == **processor);
        ids.extend(variant.map(|own| (processor.as_str(), own.id)));
    }
    Ok(if ids.len() > 1 {
        PinnedImage::per_architecture(ids)
    } else {
        image.id.into()
    })
}
