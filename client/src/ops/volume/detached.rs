//! The anonymous volumes of removed containers, whose successors have started with new ones.

use cluster::view::{Resources, StackView, VolumeView};
use cluster::{FIRST_SLOT, ServiceKey, Volume, VolumeName};

use super::{copy, find, without_users};
use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::ops::scope::slots;
use crate::ops::trash::Deletion;
use crate::report::Report;

/// Names the volumes with written data that a request has detached. It was sent after the version `earlier`.
pub(crate) async fn mention_detached(
    client: &mut Client,
    (before, after): (Option<&StackView>, Option<&StackView>),
    earlier: u64,
    output: &dyn Report,
) {
    let grows = |view: &&StackView| {
        let mut names = view.services.keys();
        names.any(|name| {
            let had = before
                .and_then(|view| view.services.get(name))
                .map_or(0, |service| slots(service).len());
            had == 0 || had < view.services[name].size() as usize
        })
    };
    let Some(view) = after.filter(grows) else {
        return;
    };
    // The request has been applied, so a failure here must not report it as failed.
    let volumes = client.resources().await.unwrap_or_default().volumes;
    // A single replica may get another number than the one that was removed.
    let has_volume = |key: &ServiceKey| {
        let mut owners = volumes
            .iter()
            .flat_map(|found| &found.volume.tracking.owner);
        owners.any(|owner| {
            owner.service == *key
                && owner.slot == FIRST_SLOT
                && owner
                    .detached
                    .is_some_and(|detachment| detachment.version.0 > earlier)
        })
    };
    let mut found = std::collections::BTreeMap::<_, Vec<_>>::new();
    for VolumeView { volume, .. } in &volumes {
        if let Some(owner) = &volume.tracking.owner
            && owner.service.stack == view.name
            && (owner.detached)
                .is_some_and(|detachment| detachment.is_written && detachment.version.0 > earlier)
            && let Some(service) = view.services.get(&owner.service.service)
            && (owner.slot <= service.size()
                || service.spec.is_global()
                || service.size() == 1 && !has_volume(&owner.service))
        {
            found
                .entry(&owner.service.service)
                .or_default()
                .push(&*volume.spec.name.0);
        }
    }
    for (service, names) in found {
        output.note(&format!(
            "`{service}` starts with new anonymous volumes; to bring back the earlier data, run `orc volume restore {}`",
            names.join(" ")
        ));
    }
}

/// Says how to use each restored volume that a container has replaced with another one.
pub(crate) fn mention_replaced(resources: &Resources, names: &[VolumeName], output: &dyn Report) {
    for VolumeView { volume, .. } in &resources.volumes {
        let name = &volume.spec.name;
        if let Some(owner) = &volume.tracking.owner
            && names.contains(name)
            && owner.detached.is_some()
            && successor(resources, volume, &[]).is_ok()
        {
            output.note(&format!(
                "`{}` has a newer volume; to give it the restored data, run `orc volume restore {name}`",
                owner.service.service
            ));
        }
    }
}

/// Copies detached volumes to those that containers have in their place, whose files go to the trash.
pub async fn restore(client: &mut Client, names: &[String], output: &dyn Report) -> Outcome {
    let deletion = Deletion::begin(client).await?;
    let resources = client.resources().await?;
    let mut targets = Vec::new();
    for name in names {
        targets.push(successor(
            &resources,
            &find(&resources, name)?.volume,
            &targets,
        )?);
    }
    let copy_all = async |client: &mut Client, _: &[_]| {
        for (name, target) in names.iter().zip(&targets) {
            copy(client, &VolumeName(name.clone()), target, output).await?;
        }
        Ok(())
    };
    without_users(client, &targets, copy_all, output).await?;
    deletion.finish(client, &targets, false, output).await
}

/// Returns the volume at the same path of the same replica, or of the only one.
fn successor(resources: &Resources, old: &Volume, taken: &[VolumeName]) -> Outcome<VolumeName> {
    let name = &old.spec.name;
    let refuse = |reason| Failure::new(format!("cannot restore volume `{name}`: {reason}"));
    let Some(owner) = old.tracking.owner.as_ref() else {
        return Err(refuse("it is not an anonymous volume of a service")
            .hint("`orc trash restore` brings back deleted volumes"));
    };
    let is_successor = |view: &&VolumeView| {
        let other = &view.volume.spec.name;
        view.volume.has_path_of(old)
            && view.users.contains(&owner.service)
            && other != name
            && !taken.contains(other)
    };
    let slot = |view: &VolumeView| Some(view.volume.tracking.owner.as_ref()?.slot);
    let found = Vec::from_iter(resources.volumes.iter().filter(is_successor));
    (found.iter())
        .find(|view| slot(view) == Some(owner.slot) || found.len() == 1)
        .map(|view| view.volume.spec.name.clone())
        .ok_or_else(|| {
            refuse("no container has another volume in its place")
                .hint(format!("run `orc up -d {}` first", owner.service.service))
        })
}
