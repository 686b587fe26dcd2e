//! Refuses a commit that would move a service from its data to empty storage.
//!
//! Nodes compare a mount with its own past, so they cannot notice that it names another volume or path now.

use std::path::Path;

use api::node::{HostFileRequest, VolumePath};
use cluster::jobs::Location;
use cluster::view::{Resources, StackView};
use cluster::{ApplyStack, NodeId, Place, ServiceKey, ServiceSpec};

use crate::Client;
use crate::failure::{Failure, Outcome};

/// A mount that leads to other storage after a request.
struct Change<'a> {
    service: &'a str,
    old: Place,
    /// `None` for a new anonymous volume, or the container's own files.
    new: Option<Place>,
}

impl super::Up {
    /// Checks that no service leaves a place with files for one without.
    #[doc(hidden)] // Only for GitOps.
    pub async fn check_left_data(&mut self, put: &ApplyStack) -> Outcome {
        let changes = self.before.as_ref().map(|before| changes(before, put));
        for Change { service, old, new } in changes.into_iter().flatten() {
            let client = &mut self.client;
            let resources = client.resources().await?;
            // A place has no node once a user has given it up.
            let Some(node) = node_of(&resources, put, &old) else {
                continue;
            };
            let is_filled = match &new {
                // Its files appear only when it is mounted.
                Some(Place::Volume(name))
                    if put.spec.volumes.values().any(|volume| {
                        volume.name == *name && !volume.compose.driver_opts.is_empty()
                    }) =>
                {
                    true
                }
                Some(new) => {
                    match node_of(&resources, put, new).or(new.is_on_host().then_some(node)) {
                        Some(node) => has_files(client.on(node), new).await?,
                        None => false,
                    }
                }
                None => false,
            };
            if !is_filled && has_files(client.on(node), &old).await? {
                let new = new.map_or("empty storage".to_owned(), |new| {
                    format!("`{new}`, which is empty")
                });
                let message = format!(
                    "service `{service}` has its data in `{old}`, but would start on {new}"
                );
                return Err(Failure::new(message).hint(format!(
                    "undo that change, copy the data, or start without it after `{}`",
                    old.forget_command()
                )));
            }
        }
        Ok(())
    }
}

fn changes<'a>(before: &'a StackView, put: &ApplyStack) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    for (name, service) in &before.services {
        let old = &service.spec;
        let mut added = put
            .spec
            .services
            .iter()
            .filter(|(name, _)| !before.services.contains_key(*name));
        let renamed = || {
            added
                .find(|(_, new)| old.image_name().is_some() && new.image_name() == old.image_name())
        };
        let successor = put.spec.services.get_key_value(name).or_else(renamed);
        let Some((new_name, new)) =
            successor.filter(|_| old.one_off.is_none() && !service.removing)
        else {
            continue;
        };
        let mut places = written_places(old);
        let key = ServiceKey::new(&before.name, name);
        for task in service.tasks.values().map(|view| &view.task) {
            for target in old
                .database_paths()
                .into_iter()
                .filter(|target| old.is_database_path(target))
            {
                let volume = cluster::VolumeName(cluster::anonymous_name(
                    &key,
                    task.slot,
                    task.volume_renewals,
                    &target,
                ));
                // A mount above it does not replace an anonymous volume.
                let mut named = written_places(new).into_iter();
                let is_kept =
                    new_name == name && named.all(|(path, _)| *Path::new(&path) != target);
                if !is_kept && task.status.volumes.contains(&volume) {
                    places.push((target, Place::Volume(volume)));
                }
            }
        }
        for (target, place) in places {
            let new_place = place_at(new, &target);
            let mounts = || new.compose.volumes.iter();
            let mut kept = mounts().filter(|mount| place_of(new, mount).as_ref() == Some(&place));
            let is_replaced = match (old.is_database_path(&target), &new_place) {
                (true, Some(new_place)) => *new_place != place,
                (true, None) => !kept.any(|mount| new.is_database_path(&mount.target)),
                // Other mounts can move in the container, or be dropped.
                (false, _) => {
                    kept.next().is_none()
                        && mounts().any(|mount| mount.target == target && !mount.read_only)
                }
            };
            // The state guards the working directories of sources.
            let is_of_source = [Some(&place), new_place.as_ref()]
                .iter()
                .any(|place| matches!(place, Some(Place::Checkout(..))));
            if is_replaced && !is_of_source {
                changes.push(Change {
                    service: name,
                    old: place,
                    new: new_place,
                });
            }
        }
    }
    changes
}

fn place_of(spec: &ServiceSpec, mount: &compose_spec::Mount) -> Option<Place> {
    let place = match spec.location_of(mount)? {
        Location::Volume(name, _) => Place::Volume(name),
        Location::Host(path) => Place::Host(path),
    };
    Some(spec.place_of(mount).unwrap_or(place))
}

/// Returns the writable named volumes and paths of a service, each with its path in the container.
fn written_places(spec: &ServiceSpec) -> Vec<(String, Place)> {
    let written = spec.compose.volumes.iter().filter(|mount| !mount.read_only);
    written
        .filter_map(|mount| Some((mount.target.clone(), place_of(spec, mount)?)))
        .collect()
}

/// Returns the place that holds a path of the container.
fn place_at(spec: &ServiceSpec, target: &str) -> Option<Place> {
    let outer = written_places(spec)
        .into_iter()
        .filter(|(top, _)| Path::new(target).starts_with(top));
    outer
        .max_by_key(|(top, _)| top.len())
        .map(|(_, place)| place)
}

fn node_of(resources: &Resources, put: &ApplyStack, place: &Place) -> Option<NodeId> {
    if let Place::Volume(name) = place {
        let mut volumes = resources.volumes.iter().map(|view| &view.volume);
        return volumes.find(|volume| volume.spec.name == *name)?.node;
    }
    let mut homes = resources.homes.get(&put.spec.name)?.iter();
    homes
        .find(|home| home.place == *place && home.node != NodeId::EACH)
        .map(|home| home.node)
}

async fn has_files(mut client: Client, place: &Place) -> Outcome<bool> {
    let ask = async {
        if let Place::Host(path) = place {
            // The slash follows a link.
            let request = client.request(HostFileRequest {
                path: format!("{path}/"),
            });
            return match client.node.list_host_files(request).await {
                // It is a file, or has too many to list.
                Err(status) if status.code() == tonic::Code::FailedPrecondition => Some(true),
                reply => Some(
                    reply
                        .ok()?
                        .get_ref()
                        .entries
                        .iter()
                        .any(|entry| !entry.is_directory),
                ),
            };
        }
        let request = client.request(VolumePath {
            name: place.to_string(),
            path: "/".to_owned(),
        });
        Some(
            client
                .node
                .volume_written(request)
                .await
                .ok()?
                .get_ref()
                .is_written,
        )
    };
    let answer = tokio::time::timeout(crate::limits::FILES_QUERY, ask).await;
    answer.ok().flatten().ok_or_else(|| {
        Failure::new(format!(
            "cannot check `{place}` for data: its node does not respond"
        ))
        .hint("run `orc git sync` when it is back, or see `orc why`")
    })
}
