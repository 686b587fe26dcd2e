//! Tells whether a state descends from one that a node has seen, or the managers' disks were reset in between.
//!
//! Versions cannot show that, because a manager that was reset issues the same ones again. Each leader therefore begins
//! a term with its first change, and a node remembers the term together with the version. Raft's own terms are not in
//! the state, and repeat after a reset too.

use serde::{Deserialize, Serialize};

use crate::{NodeState, State, Timestamp, Version, stable_hash};

/// The changes of one leader. They end where the next term begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term {
    pub(crate) first: Version,
    /// Only identifies the term, so the leader's clock may be wrong.
    pub(crate) began_at: Timestamp,
}

/// Identifies one state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// A hash of the cluster's ID and its epoch.
    origin: u64,
    term: Term,
    version: Version,
}

impl State {
    /// Returns the position of this state; `None` on a single machine, and before the first term.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let cluster = self.cluster.as_ref()?;
        let epoch = cluster.managers.epoch.to_le_bytes();
        Some(Position {
            origin: stable_hash(cluster.id.bytes().chain(epoch)),
            term: *cluster.managers.terms.last()?,
            version: self.index,
        })
    }

    /// Returns whether the state at a position had changes that this one lacks. After a recovery or a restore, a user has
    /// accepted that.
    #[must_use]
    pub fn has_lost(&self, seen: Option<Position>) -> bool {
        let (Some(seen), Some(current), Some(managers)) = (seen, self.position(), self.managers())
        else {
            return false;
        };
        let term = managers
            .terms
            .iter()
            .rfind(|term| term.first <= seen.version);
        seen.origin == current.origin
            && (seen.version > current.version || term.is_some_and(|term| *term != seen.term))
    }

    /// Returns whether a node is kept out because it has seen changes that this state lacks.
    #[must_use]
    pub fn has_node_ahead(&self) -> bool {
        // The mark stays on a node that gets a session before it has been declared down.
        let mut nodes = self.nodes.values();
        nodes.any(|node| node.member.is_ahead && node.state != NodeState::Ready)
    }
}
