//! The places that the services of a stack have left. Its history says where each service has run last, also after `down`.
//!
//! Only nodes know which places have files, so the client judges a move. It holds back a commit or warns a user, and
//! tells the state whether the data was copied. `cluster/src/data/rules/left_places.rs` uses that for rollbacks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::storage::{Storage, replacements};
use crate::{
    ApplyStack, DataMove, History, ImagePaths, Place, Revision, ServiceKey, ServiceSpec, Volume,
    limits,
};

/// A place that had the data of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftPlace {
    pub place: Place,
    /// The revision that moved the service away.
    pub revision: u64,
    /// Where the service went; `None` for a new anonymous volume, or the container's own files.
    pub successor: Option<Place>,
    /// Whether the successor has got a copy of the data. Otherwise the service has started without it.
    pub is_outdated: bool,
}

/// Data that a service was started without. It is a problem until a user gives it up, or the service returns to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftData {
    pub service: String,
    pub place: Place,
    /// The hash of the last spec that has used it.
    pub spec: String,
    /// Where the service went. An import or a restore there settles the matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Place>,
    /// Set if the service still uses the place, but on another node than this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<crate::NodeId>,
}

impl History {
    fn spec_in(&self, revision: &Revision, service: &str) -> Option<&Arc<ServiceSpec>> {
        self.specs.get(&revision.services.get(service)?.spec)
    }

    /// Returns the name and the last spec of a service, or of those that it may be the new name of.
    pub(crate) fn predecessors<'a>(
        &'a self,
        request: &ApplyStack,
        name: &'a String,
        spec: &ServiceSpec,
    ) -> Vec<(&'a String, &'a Arc<ServiceSpec>)> {
        let is_new = |newest: &&Revision| {
            request.knows_all_services() && !newest.services.contains_key(name)
        };
        let mut found = Vec::new();
        for (old_name, old, _) in self
            .newest()
            .filter(is_new)
            .into_iter()
            .flat_map(|newest| self.services(newest))
        {
            let is_declared = request.spec.services.contains_key(old_name)
                || request.declared_services.contains(old_name);
            // Among several new services, the one with its data is the renamed one.
            let is_heir = |(other, new): (&String, &Arc<ServiceSpec>)| {
                let is_added = |newest: &Revision| !newest.services.contains_key(other);
                self.newest().is_some_and(is_added) && new.is_rename_of(old)
            };
            let has_other_heir =
                !spec.is_rename_of(old) && request.spec.services.iter().any(is_heir);
            if !is_declared && spec.has_image_name_of(old) && !has_other_heir {
                found.push((old_name, old));
            }
        }
        if found.is_empty() {
            let mut revisions = self.revisions.iter().rev();
            let own = revisions.find_map(|revision| self.spec_in(revision, name));
            found.extend(own.map(|spec| (name, spec)));
        }
        found
    }

    /// Returns the last specs of the services that a request may change or rename.
    pub fn last_specs<'a>(
        &'a self,
        request: &'a ApplyStack,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<ServiceSpec>, &'a Arc<ServiceSpec>)> {
        let running = self.newest().filter(|_| self.removed_at.is_none());
        let selected = request.spec.services.iter().filter(move |(name, _)| {
            let exists = running.is_some_and(|running| running.services.contains_key(*name));
            request.selects(name) && !(request.no_recreate && exists)
        });
        selected.flat_map(|(name, spec)| {
            let earlier = self.predecessors(request, name, spec).into_iter();
            earlier.map(move |(_, old)| (name, old, spec))
        })
    }

    /// Returns the writable data directories that a request moves. `anonymous` lists the anonymous volumes of a service,
    /// and `images` says where the images of an old and a new spec keep their data.
    #[must_use]
    pub fn data_moves<'a>(
        &self,
        request: &ApplyStack,
        anonymous: &dyn Fn(&ServiceKey) -> Vec<&'a Volume>,
        images: &dyn Fn(&ServiceSpec, &ServiceSpec) -> [Option<ImagePaths>; 2],
    ) -> Vec<DataMove> {
        let storage = |name: &str, spec: &Arc<ServiceSpec>, image| {
            let key = ServiceKey::new(&request.spec.name, name);
            let mut volumes = anonymous(&key);
            // The user has asked for empty ones.
            volumes.retain(|_| !request.renew_volumes);
            Storage::new(&key, spec, volumes, image)
        };
        let running = self.newest().filter(|_| self.removed_at.is_none());
        let mut moves = Vec::new();
        for (name, spec) in &request.spec.services {
            let exists = running.is_some_and(|running| running.services.contains_key(name));
            if !request.selects(name) || request.no_recreate && exists {
                continue;
            }
            for (old_name, old) in self.predecessors(request, name, spec) {
                let [old_image, image] = images(old, spec);
                if old_name == name && old.has_same_storage(spec) && old_image == image {
                    continue;
                }
                let new = storage(name, spec, image);
                let mut found = storage(old_name, old, old_image).moves_to(&new);
                // A mount that returns from a wrong path to its data leaves nothing behind.
                found.retain(|moved| {
                    let mut left = self.left_data.iter();
                    moved.is_database
                        || !(new.reaches(&moved.from.place)
                            && left.any(|left| moved.from.place.contains(&left.place)))
                });
                // Another service may take over a mount that this one drops, or may be the renamed one.
                let is_taken_over = |moved: &DataMove| {
                    let mut others = request
                        .spec
                        .services
                        .iter()
                        .filter(|(other, _)| *other != name);
                    others.any(|(other, new)| {
                        let is_heir = old_name != name && new.has_image_name_of(old);
                        (is_heir || moved.to.is_none() && !moved.is_database)
                            && storage(other, new, None).reaches(&moved.from.place)
                    })
                };
                moves.extend(
                    found
                        .into_iter()
                        .filter(|moved| moved.is_written && !is_taken_over(moved)),
                );
            }
        }
        moves
    }

    /// Returns the record of a place that a service has left, and that no command has filled since.
    #[must_use]
    pub fn left_place(&self, place: &Place) -> Option<&LeftPlace> {
        self.left_places.iter().find(|left| left.place == *place)
    }

    /// Returns the place to which the data of a place was copied last, or that place itself.
    pub(crate) fn newest_copy<'a>(&'a self, place: &'a Place) -> &'a Place {
        let next = |place: &&'a Place| {
            let left = self.left_place(place).filter(|left| left.is_outdated)?;
            left.successor.as_ref()
        };
        let copies = std::iter::successors(Some(place), next);
        copies.take(limits::LEFT_PLACES).last().unwrap_or(place)
    }

    /// Records that a restore has taken a service away from its files at a path of a node.
    pub(crate) fn record_left_copy(&mut self, service: &str, place: Place, node: crate::NodeId) {
        self.left_data.retain(|left| left.place != place);
        self.left_data.push(LeftData {
            service: service.to_owned(),
            place,
            spec: String::new(),
            successor: None,
            node: Some(node),
        });
    }

    /// Updates the data that services were started without. `moves` are the request's.
    pub(crate) fn record_left_data(&mut self, moves: &[DataMove], request: &ApplyStack) {
        self.left_data.retain(|left| {
            let spec = request
                .spec
                .services
                .get(&left.service)
                .filter(|_| request.selects(&left.service));
            let returns = |moved: &DataMove| {
                moved.to.as_ref().is_some_and(|to| {
                    to.place.contains(&left.place) && !to.place.contains(&moved.from.place)
                })
            };
            spec.is_none_or(|spec| spec.hash != left.spec)
                && !moves.iter().any(returns)
                && request.left_data.iter().all(|new| new.place != left.place)
        });
        self.left_data.extend(request.left_data.iter().cloned());
        let surplus = self.left_data.len().saturating_sub(limits::LEFT_PLACES);
        self.left_data.drain(..surplus);
    }

    /// Records the moves of a request that is about to become the next revision.
    pub(crate) fn record_moves(&mut self, moves: Vec<DataMove>, request: &ApplyStack) {
        let revision = self.newest().map_or(1, |newest| newest.number + 1);
        for moved in replacements(moves) {
            let (place, successor) = (moved.from.place, moved.to.map(|to| to.place));
            self.left_places
                .retain(|left| left.place != place && Some(&left.place) != successor.as_ref());
            if moved.is_remembered {
                self.left_places.push(LeftPlace {
                    is_outdated: (request.without_data.iter()).any(|copied| place.contains(copied)),
                    place,
                    revision,
                    successor,
                });
            }
        }
        let surplus = self.left_places.len().saturating_sub(limits::LEFT_PLACES);
        self.left_places.drain(..surplus);
    }
}

impl LeftPlace {
    /// Returns whether the service went to this place, or below it.
    pub(crate) fn leads_to(&self, place: &Place) -> bool {
        (self.successor.as_ref()).is_some_and(|successor| place.contains(successor))
    }
}
