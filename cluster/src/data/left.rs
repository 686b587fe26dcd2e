//! The places that the services of a stack have left. Its history says where each service has run last, also after `down`.
//!
//! Only nodes know which places have files, so the client judges a move. It holds back a commit or warns a user, and
//! tells the state whether the data was copied. `cluster/src/data/rules/left_places.rs` uses that for rollbacks.

use serde::{Deserialize, Serialize};

use super::storage::replacements;
use crate::{ApplyStack, DataMove, History, Place, limits};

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
            let is_remembered = moved.is_remembered();
            let (place, successor) = (moved.from.place, moved.to.map(|to| to.place));
            self.left_places
                .retain(|left| left.place != place && Some(&left.place) != successor.as_ref());
            if is_remembered {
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

impl DataMove {
    /// Returns the record of its old place, for a service that starts without that data.
    #[must_use]
    pub fn left_data(&self, successor: Option<Place>) -> LeftData {
        LeftData {
            service: self.new_service.clone(),
            place: self.from.place.clone(),
            spec: self.spec.clone(),
            successor,
            node: None,
        }
    }
}

impl LeftPlace {
    /// Returns whether the service went to this place, or below it.
    pub(crate) fn leads_to(&self, place: &Place) -> bool {
        (self.successor.as_ref()).is_some_and(|successor| place.contains(successor))
    }
}
