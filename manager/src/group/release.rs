//! Keeps managers of different releases apart, so that they never share a log. To Raft, that is a network partition.

use std::cmp::Ordering;

use cluster::ClusterVersion;
use cluster::view::ManagerFault;

/// Returns the release of this program, for messages to other managers.
pub(super) fn own() -> String {
    ClusterVersion::CURRENT.to_string()
}

/// How a manager with another release and this one describe each other.
pub(super) struct Mismatch {
    pub(super) of_other: ManagerFault,
    pub(super) of_own: ManagerFault,
}

/// Returns `None` if another manager has stated the release of this program. orc 0.5 states none.
pub(super) fn mismatch(stated: &str) -> Option<Mismatch> {
    use ManagerFault::{EarlierRelease, LaterRelease};

    let (of_other, of_own) = match ClusterVersion::parse(stated).cmp(&Some(ClusterVersion::CURRENT))
    {
        Ordering::Less => (EarlierRelease, LaterRelease),
        Ordering::Equal => return None,
        Ordering::Greater => (LaterRelease, EarlierRelease),
    };
    Some(Mismatch { of_other, of_own })
}
