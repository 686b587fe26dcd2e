//! Finds what lies inside the mounts of a backup, but is not the service's data: a restore leaves that alone.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Destination, Location, Saved, Snapshot};
use crate::{NodeId, PathKind, ServiceKey, State};

/// The places to restore instead, if a mount turns out to contain the project.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WithoutProject {
    /// The Compose file in that mount. If it is gone, the whole mount is restored.
    pub compose_file: String,
    /// The places of the other mounts, including those inside the project. Empty if the backup is of no use without it.
    pub destinations: Vec<Destination>,
}

impl State {
    /// Returns the outermost places that other services write to strictly inside the mounts of a backup on a node.
    #[must_use]
    pub fn nested_data(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
        node: NodeId,
    ) -> Vec<Location> {
        let saved = snapshot.mounts.iter();
        let own =
            Vec::from_iter(saved.filter_map(|saved| self.destination_of(key, snapshot, saved)));
        let users = self.users_of_data(key, &own);
        // While a site is restored, some services already have their data on the new node.
        let is_near =
            |other: &ServiceKey| users.contains(other) || self.node_with_data(other) == Some(node);
        let others = self
            .services()
            .filter(|(other, _)| other != key && is_near(other));
        let mut nested = Vec::new();
        for spec in others.map(|(_, service)| &service.spec) {
            let is_data = |mount: &&compose_spec::Mount| {
                !mount.read_only && spec.path_kind(mount) != PathKind::PerNode
            };
            let written = spec.compose.volumes.iter().filter(is_data);
            nested.extend(
                written
                    .filter_map(|mount| spec.location_of(mount))
                    .filter(|place| {
                        own.iter().any(|outer| outer.way_to(place).is_some())
                            && own.iter().all(|inner| place.way_to(inner).is_none())
                    }),
            );
        }
        Location::outermost(nested)
    }

    /// Returns how to restore a backup without rewinding the project, if one of its mounts contains a Compose file.
    #[must_use]
    pub fn without_project(&self, key: &ServiceKey, snapshot: &Snapshot) -> Option<WithoutProject> {
        let contains = |saved, file: &String| matches!(self.destination_of(key, snapshot, saved), Some(Location::Host(top)) if Path::new(file).starts_with(&top));
        let mut files = self.stacks.get(&key.stack)?.config_files.iter();
        let file = files.find(|file| snapshot.mounts.iter().any(|saved| contains(saved, file)))?;
        let others = snapshot
            .mounts
            .iter()
            .filter(|saved| !contains(saved, file));
        let rest = Snapshot {
            mounts: others.cloned().collect(),
            ..snapshot.clone()
        };
        // A dump that is loaded into the project would overwrite its data, with no way back.
        let has_database = |saved: &Saved| snapshot.has_database_in(saved);
        let is_database_outside = rest.mounts.iter().any(has_database)
            && !snapshot
                .mounts
                .iter()
                .any(|saved| has_database(saved) && contains(saved, file));
        Some(WithoutProject {
            compose_file: file.clone(),
            destinations: match !snapshot.is_dump() || is_database_outside {
                true => self.destinations(key, &rest).unwrap_or_default(),
                false => Vec::new(),
            },
        })
    }
}
