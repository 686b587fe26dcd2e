//! Keeps `orc run` from running a release that was rolled back, which the Compose file may still describe.

use cluster::{
    History, Revision, RevisionNote, RevisionOrigin, ServiceSpec, StackName, StackSpec, pinned,
};

use crate::Client;
use crate::failure::Outcome;
use crate::history::restored_by;
use crate::report::Report;
use crate::requests::image_names::Managers;

/// What the Compose file and the image name describe after a rollback.
enum LocalRelease {
    Deployed,
    Rejected,
    New,
}

/// Returns the deployed stack with its exact images, if `local` is the version of a service that a rollback has replaced.
pub async fn restored_stack(
    client: &mut Client,
    stack: &StackName,
    (service, local): (&str, &ServiceSpec),
    output: &dyn Report,
) -> Outcome<Option<StackSpec>> {
    let history = client.history(&stack.0).await?.unwrap_or_default();
    let newest = history.newest();
    let newest = newest.filter(|newest| newest.services.contains_key(service));
    let Some((rollback, newest)) = restored_by(&history, service).zip(newest) else {
        return Ok(None);
    };
    let name = local.compose.image.as_deref().unwrap_or_default();
    let name = units::variant(name, local.compose.platform.as_deref());
    let image = Managers::of(client).await?.newest(&name).await?;
    let image = image.as_ref().map(|(_, image)| image.id.as_str());
    // On a node, the name of a pulled image may lead to a copy that is older than the history.
    let is_current = !client.site.is_node() || local.compose.build.is_some();
    match classify(&history, rollback, (service, local), (image, is_current)) {
        LocalRelease::Deployed => Ok(None),
        LocalRelease::New => {
            output.note(&format!(
                "using the Compose file, because `{service}` has changed since the rollback in r{rollback}"
            ));
            Ok(None)
        }
        LocalRelease::Rejected => {
            output.note(&format!(
                "`{service}` keeps the configuration that r{rollback} rolled back to; add `--build` to use the Compose file"
            ));
            let restoring = history.restore(stack, newest, RevisionNote::default());
            Ok(Some(restoring.spec))
        }
    }
}

/// Keeps a container from running an image that a rollback has replaced, although its settings are new. A tool in a profile
/// often shares the image of the application, but is not deployed.
pub async fn avoid_rejected_image(
    client: &mut Client,
    stack: &StackName,
    (service, spec): (&str, &mut ServiceSpec),
    output: &dyn Report,
) -> Outcome {
    let history = client.history(&stack.0).await?.unwrap_or_default();
    let Some(id) = spec.image_id.as_ref() else {
        return Ok(());
    };
    let deployed = (history.newest().into_iter()).flat_map(|newest| history.services(newest));
    let (own, others): (Vec<_>, Vec<_>) = deployed.partition(|(name, ..)| *name == service);
    // The rollback has left this image to the service, whatever it did to others.
    if own.iter().any(|(.., deployed)| *deployed == Some(id)) {
        return Ok(());
    }
    let found = own
        .into_iter()
        .chain(others)
        .find_map(|(name, other, restored)| {
            let restored = restored.filter(|restored| *restored != id)?;
            let rollback = restored_by(&history, name)?;
            let mut recent = since_deployment(&history, rollback);
            recent
                .any(|revision| {
                    let old = revision.services.get(name);
                    old.is_some_and(|old| old.image.as_ref() == Some(id))
                })
                .then_some((name, other, restored, rollback))
        });
    let Some((name, other, restored, rollback)) = found else {
        return Ok(());
    };
    output.note(&format!(
        "`{service}` uses the image of `{name}` that r{rollback} rolled back to; add `--build` to use the Compose file"
    ));
    spec.image_id = Some(restored.to_owned());
    spec.compose.image.clone_from(&other.compose.image);
    spec.compose.platform.clone_from(&other.compose.platform);
    Ok(())
}

/// Returns the revisions from the last deployment before a rollback on. Several rollbacks may have followed it.
fn since_deployment(history: &History, rollback: u64) -> impl Iterator<Item = &Revision> {
    let is_deployment = |revision: &Revision| {
        revision.number < rollback && revision.note.origin != RevisionOrigin::Rollback
    };
    let first = history.revisions.iter().rposition(is_deployment);
    history.revisions.iter().skip(first.unwrap_or(0))
}

/// `image` is the ID to which the file's image name leads, and `is_current` says whether it is the newest of that name.
fn classify(
    history: &History,
    rollback: u64,
    (service, local): (&str, &ServiceSpec),
    (image, is_current): (Option<&str>, bool),
) -> LocalRelease {
    let find = |revision| {
        let found = history
            .services(revision)
            .find(|(name, ..)| *name == service);
        found.map(|(_, spec, ids)| (spec, ids))
    };
    let has_configuration = |spec: &ServiceSpec| local.hash == spec.hash_of_file();
    let has_image = |ids: Option<&cluster::PinnedImage>| {
        let mut ids = ids.into_iter().flat_map(cluster::PinnedImage::ids);
        ids.any(|id| Some(id) == image)
    };
    let can_move = local.compose.image.as_deref().is_some_and(pinned::can_move);
    if let Some((spec, ids)) = history.newest().and_then(find)
        && has_configuration(spec)
        && spec.compose.depends_on == local.compose.depends_on
        && (!can_move || has_image(ids))
    {
        return LocalRelease::Deployed;
    }
    // The restored configuration counts too, because reverting the file does not move the image name back.
    let recent = Vec::from_iter(since_deployment(history, rollback).filter_map(find));
    let mut all = history.revisions.iter().filter_map(find);
    let is_new_image = can_move
        && is_current
        && image.is_some()
        && recent.iter().all(|(_, ids)| ids.is_some())
        && !all.any(|(_, ids)| has_image(ids));
    match !is_new_image && recent.iter().any(|(spec, _)| has_configuration(spec)) {
        true => LocalRelease::Rejected,
        false => LocalRelease::New,
    }
}
