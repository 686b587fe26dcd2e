//! Decides which volumes `down -v` deletes.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{StackView, VolumeView};
use cluster::{ServiceKey, StackName, Volume, VolumeName};

use super::Options;
use crate::Client;
use crate::failure::Outcome;
use crate::ops::scope::{Scope, declared_name};
use crate::ops::trash::Deletion;
use crate::report::Report;
use crate::status::compose_containers;
use crate::status::watch::StackWatch;

/// Returns all volumes that `down -v` might remove.
pub(super) fn concerned(deletion: &Deletion, scope: &Scope, watch: &StackWatch) -> Vec<VolumeName> {
    let stack = StackName(scope.stack.name.clone());
    let containers = watch.compose_containers();
    let is_container = |user: &ServiceKey| {
        user.stack.is_standalone() && containers.iter().any(|found| *found.handle == user.service)
    };
    deletion.volumes(|VolumeView { volume, users }| {
        volume.belongs_to(&stack)
            || is_selected(volume, false, scope)
            || users.iter().any(is_container)
    })
}

/// Named volumes, each with a service that mounts it and is not in the file.
pub(super) type OrphanVolumes = BTreeMap<VolumeName, String>;

/// Returns the volumes that only `--remove-orphans` deletes. `down` removes the orphans first, so this needs the stack as it
/// was before.
pub(super) fn of_orphans(scope: &Scope, view: Option<&StackView>) -> OrphanVolumes {
    let mut volumes = OrphanVolumes::new();
    for (name, service) in view.into_iter().flat_map(|view| &view.services) {
        let name = declared_name(name, service);
        if scope.deletes_volumes_of(name) || scope.is_disabled(name) {
            continue;
        }
        let tasks = service.tasks.values();
        let mounted = tasks.flat_map(|view| view.task.spec.volumes.values());
        volumes.extend(mounted.map(|volume| (volume.clone(), name.to_owned())));
    }
    volumes
}

/// Returns the volumes to remove with the stack: those that the enabled services of the file use; without a file, those
/// that the stack created. As in Docker Compose, a volume that another stack, an orphan or a `kept` service uses stays.
pub(super) async fn volumes_to_remove(
    options: &Options,
    scope: &Scope,
    kept: &BTreeSet<String>,
    of_orphans: &OrphanVolumes,
    client: &mut Client,
    output: &dyn Report,
) -> Outcome<Vec<VolumeName>> {
    if !options.volumes {
        return Ok(Vec::new());
    }
    let (stack, mut to_remove) = (StackName(scope.stack.name.clone()), Vec::new());
    // These are still there in a dry run.
    let standalone = client.standalone().await?;
    let containers = compose_containers::of_project(standalone.as_ref(), &stack.0);
    let is_removed = |user: &ServiceKey| match user.stack.is_standalone() {
        true => containers
            .iter()
            .any(|found| *found.handle == user.service && !kept.contains(found.service())),
        false => user.stack == stack && !kept.contains(&user.service),
    };
    for VolumeView { volume, users } in client.resources().await?.volumes {
        let (name, is_of_stack) = (&volume.spec.name, volume.belongs_to(&stack));
        let owner = volume.tracking.owner.as_ref();
        let service = owner.map(|owner| &owner.service.service);
        if service.is_some_and(|service| kept.contains(service) || scope.is_disabled(service)) {
            continue;
        }
        let orphan = of_orphans.get(name);
        let is_selected = is_selected(&volume, is_of_stack, scope);
        if is_selected && orphan.is_none() {
            match users.iter().find(|user| !is_removed(user)) {
                Some(user) => {
                    output.warning(&format!(
                        "volume `{name}` is kept: {} uses it",
                        user.describe()
                    ));
                }
                None => to_remove.push(name.clone()),
            }
        } else if (is_selected || is_of_stack) && !volume.removing {
            let reason = match service.or(orphan.filter(|_| is_selected)) {
                Some(service) => format!(
                    "the file has no service `{service}`; add `--remove-orphans` to delete it"
                ),
                None => "no enabled service of the file uses it".to_owned(),
            };
            output.note(&format!("volume `{name}` is kept: {reason}"));
        }
    }
    Ok(to_remove)
}

/// Returns whether the command is about a volume. As in Docker Compose, it does not matter who created a declared one.
fn is_selected(volume: &Volume, is_of_stack: bool, scope: &Scope) -> bool {
    match (&volume.tracking.owner, &scope.stack.volumes) {
        (Some(owner), _) => is_of_stack && scope.deletes_volumes_of(&owner.service.service),
        (None, Some(declared)) => {
            let template = volume.spec.compose.labels.get(cluster::TEMPLATE_LABEL);
            let is_of_template =
                template.is_some_and(|name| declared.contains(&VolumeName(name.clone())));
            declared.contains(&volume.spec.name) && !volume.spec.is_working_directory()
                || is_of_template && is_of_stack
        }
        (None, None) => is_of_stack,
    }
}
