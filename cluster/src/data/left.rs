//! The places that the services of a stack have left. Its history says where each service has run last, also after `down`.
//!
//! Only nodes know which places have files, so the client judges a move. It holds back a commit or warns a user, and
//! tells the state whether the data was copied. `cluster/src/data/rules/left_places.rs` uses that for rollbacks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::storage::Storage;
use crate::{
    ApplyStack, DataMove, History, Place, Revision, ServiceKey, ServiceSpec, Volume, limits,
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

    /// Returns the writable data directories that a request moves. `anonymous` lists the anonymous volumes of a service.
    #[must_use]
    pub fn data_moves<'a>(
        &self,
        request: &ApplyStack,
        anonymous: &dyn Fn(&ServiceKey) -> Vec<&'a Volume>,
    ) -> Vec<DataMove> {
        let storage = |name: &str, spec: &Arc<ServiceSpec>| {
            let key = ServiceKey::new(&request.spec.name, name);
            let mut volumes = anonymous(&key);
            // The user has asked for empty ones.
            volumes.retain(|_| !request.renew_volumes);
            Storage::new(&key, spec, volumes)
        };
        let running = self.newest().filter(|_| self.removed_at.is_none());
        let mut moves = Vec::new();
        for (name, spec) in &request.spec.services {
            let exists = running.is_some_and(|running| running.services.contains_key(name));
            if !request.selects(name) || request.no_recreate && exists {
                continue;
            }
            for (old_name, old) in self.predecessors(request, name, spec) {
                if old_name == name && old.has_same_storage(spec) {
                    continue;
                }
                let old_storage = storage(old_name, old);
                let mut found = old_storage.moves_to(&storage(name, spec));
                // Another service with the same image may be the renamed one.
                let others = request.spec.services.iter().filter(|(other, new)| {
                    old_name != name && *other != name && new.image_name() == old.image_name()
                });
                for (other, new) in others {
                    let left = old_storage.moves_to(&storage(other, new));
                    found.retain(|moved| {
                        let is_left = left.iter().any(|also| also.from == moved.from);
                        is_left || new.mount_at(&moved.from.target).is_none()
                    });
                }
                moves.extend(found.into_iter().filter(|moved| moved.is_written));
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

    /// Records the moves of a request that is about to become the next revision.
    pub(crate) fn record_moves(&mut self, moves: Vec<DataMove>, request: &ApplyStack) {
        let revision = self.newest().map_or(1, |newest| newest.number + 1);
        for moved in moves {
            let (place, successor) = (moved.from.place, moved.to.map(|to| to.place));
            self.left_places
                .retain(|left| left.place != place && Some(&left.place) != successor.as_ref());
            if moved.is_remembered {
                self.left_places.push(LeftPlace {
                    is_outdated: request.without_data.contains(&place),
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
