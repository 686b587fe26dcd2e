//! Warns about what a request's backups leave out, and mentions earlier backups of data that starts empty.

use std::path::Path;

use cluster::jobs::{Call, Location, RepositoryName, Snapshot};
use cluster::view::{Resources, StackView};
use cluster::{ApplyStack, RevisionOrigin, ServiceKey, ServiceSpec, Timestamp, VolumeName, age};

use crate::Client;
use crate::report::Report;

/// `before` is the stack before the request.
pub(super) fn warn_of_gaps(before: Option<&StackView>, put: &ApplyStack, output: &dyn Report) {
    for (name, spec) in super::selected_specs(put) {
        for warning in put.spec.backup_warnings(name, &put.config_files) {
            output.warning(&warning);
        }
        let old = before.and_then(|view| view.services.get(name));
        if spec.backup().is_none() && old.is_some_and(|old| old.spec.backup().is_some()) {
            output.warning(&format!(
                "`{name}` gets no further backups without `x-backup`; `orc backup ls --all` lists those that it has"
            ));
        }
    }
}

/// Points to the backups of each service that is about to get new, empty storage. Failures are ignored, because the
/// check of the targets reports them.
pub(super) async fn mention_earlier(client: &mut Client, put: &ApplyStack, output: &dyn Report) {
    let services = super::selected_specs(put);
    let saved =
        Vec::from_iter(services.filter_map(|(name, spec)| Some((name, spec, spec.backup()?))));
    if saved.is_empty() {
        return;
    }
    let Ok(resources) = client.resources().await else {
        return;
    };
    let sees_paths = client.site.host().is_none() && !client.site.is_node();
    for (name, spec, rule) in saved {
        let key = ServiceKey::new(&put.spec.name, name);
        let Some(storage) = new_storage(&key, spec, &resources, sees_paths) else {
            continue;
        };
        if sees_paths && client.lacks_disk_of(spec).await {
            continue;
        }
        let call = match put.note.origin {
            RevisionOrigin::Up => Call::ListRepository {
                repository: RepositoryName::new(&rule.to, &format!("stacks/{key}")),
            },
            // Only the engine knows the repository of a source's stack.
            _ => Call::List(key),
        };
        let backups = client
            .call::<Vec<Snapshot>>(&call, "cannot list the backups")
            .await;
        let Some(newest) = backups.unwrap_or_default().pop() else {
            continue;
        };
        if let Some(id) = trash_entry_of(client, spec, &resources, newest.at).await {
            output.warning(&format!(
                "`{name}` starts on {storage}; to bring its previous data back, run `orc trash restore {id}`, or `orc backup restore {name} {}` for its last backup",
                newest.short_id()
            ));
            continue;
        }
        let id = format!(" {}", newest.short_id());
        let (backup, id) = match &put.note.origin {
            // The update makes a newer one, which a restore chooses automatically.
            _ if is_saved_first(client, put, name, rule.before_update).await => {
                ("backups".to_owned(), "")
            }
            RevisionOrigin::Up => {
                let age = age(api::now().ms_since(newest.at) / 1_000);
                (format!("a backup from {age} ago"), id.as_str())
            }
            // The warnings of a commit are shown for a long time.
            _ => ("a backup".to_owned(), id.as_str()),
        };
        let scope = match newest.mounts.len() {
            0 | 1 => "",
            _ => ", which replaces the data in its other mounts too",
        };
        output.warning(&format!(
            "`{name}` starts on {storage}, but has {backup}; to bring that data back, run `orc backup restore {name}{id}`{scope}"
        ));
    }
}

/// Returns the ID of the newest entry that has a deleted volume of a service, if that has later writes than a backup.
async fn trash_entry_of(
    client: &mut Client,
    spec: &ServiceSpec,
    resources: &Resources,
    saved_at: Timestamp,
) -> Option<String> {
    let exists = |name: &VolumeName| {
        let mut volumes = resources.volumes.iter().map(|view| &view.volume);
        volumes.any(|volume| volume.spec.name == *name && volume.node.is_some())
    };
    let is_missing =
        |volume: &str| (spec.volumes.values()).any(|name| name.0 == volume && !exists(name));
    let (entries, _) = crate::ops::trash::list(client).await.ok()?;
    let mut entries = entries.into_iter().map(|entry| entry.details);
    Some(
        entries
            .find(|entry| is_missing(&entry.volume) && entry.deleted_at_ms >= saved_at.0)?
            .id,
    )
}

/// Returns whether the engine may back up a service before it applies a request.
async fn is_saved_first(
    client: &mut Client,
    put: &ApplyStack,
    name: &str,
    is_wanted: bool,
) -> bool {
    let view = client.stack(&put.spec.name.0).await.ok().flatten();
    let old = view.as_ref().and_then(|view| view.services.get(name));
    old.is_some_and(|old| {
        !old.tasks.is_empty()
            && (is_wanted || old.spec.backup().is_some_and(|rule| rule.before_update))
    })
}

/// Describes a place that a service writes to and that does not exist yet.
fn new_storage(
    key: &ServiceKey,
    spec: &ServiceSpec,
    resources: &Resources,
    sees_paths: bool,
) -> Option<String> {
    let volumes = resources.volumes.iter().map(|view| &view.volume);
    let mut with_data = volumes.filter(|volume| volume.node.is_some() && !volume.removing);
    // A replica that has lost its volume copies the data of the others.
    let mut used = resources
        .volumes
        .iter()
        .filter(|view| view.users.contains(key));
    if spec.has_data_per_replica() {
        return (!used.any(|view| view.volume.node.is_some()))
            .then(|| "new, empty volumes".to_owned());
    }
    let written = spec.compose.volumes.iter().filter(|mount| !mount.read_only);
    let locations = Vec::from_iter(written.filter_map(|mount| spec.location_of(mount)));
    if locations.is_empty() {
        let has_anonymous = with_data.any(|volume| {
            let owner = volume.tracking.owner.as_ref();
            owner.is_some_and(|owner| owner.service == *key)
        });
        return (!has_anonymous).then(|| "new, empty volumes".to_owned());
    }
    locations.into_iter().find_map(|location| match location {
        Location::Volume(name, _) => {
            let exists = with_data.clone().any(|volume| volume.spec.name == name);
            (!exists).then(|| format!("the new, empty volume `{name}`"))
        }
        Location::Host(path) => (sees_paths && !Path::new(&path).exists())
            .then(|| format!("the new, empty directory `{path}`")),
    })
}
