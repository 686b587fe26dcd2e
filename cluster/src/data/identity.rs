//! The ids that tell a volume from an empty one with the same name.
//!
//! A node gives each of its volumes a random id, and reports it. From then on the state expects exactly that volume on
//! that node, so the node neither creates it again nor uses another one in its place.
//!
//! The agent verifies the ID before each container start. Moving or restoring a volume carries the ID along with the
//! data.

use serde::{Deserialize, Serialize};

use crate::{NodeId, State, Volume, VolumeName};

/// Recorded while a command may have replaced the data, until the node reports the new id.
pub(crate) const ANY_ID: &str = "*";
/// The longest id that the state accepts from a node.
pub(crate) const ID_BYTES: usize = 64;

/// What the state expects of a volume on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedVolume {
    /// The node may create it, and should report its id.
    New,
    /// It must exist, and the node should report its id.
    Existing,
    /// It must exist with this id.
    Exactly { id: String },
}

/// A volume in a node's assignments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "Volume", into = "Volume")]
pub struct AssignedVolume {
    pub volume: Volume,
    /// `None` if the state records no id for it.
    pub expected: Option<ExpectedVolume>,
}

impl std::ops::Deref for AssignedVolume {
    type Target = Volume;

    fn deref(&self) -> &Volume {
        &self.volume
    }
}

impl State {
    /// Returns the id of a volume's copy on a node, if the node has reported it.
    #[must_use]
    pub fn volume_id(&self, name: &VolumeName, node: NodeId) -> Option<&str> {
        let id = self.volume_ids.get(name)?.get(&node)?;
        (id != ANY_ID).then_some(id)
    }

    /// Returns whether a node's copy of a volume gets an id. The files of a `device` are not in the volume's directory.
    pub(crate) fn tracks_id(&self, volume: &Volume, node: NodeId) -> bool {
        volume.is_on(node) && !volume.removing && volume.spec.compose.driver_opts.is_empty()
    }

    /// Returns what a node must find, if the state records an id for its copy of a volume.
    pub(crate) fn expected_volume(&self, volume: &Volume, node: NodeId) -> Option<ExpectedVolume> {
        if !self.tracks_id(volume, node) {
            return None;
        }
        let ids = self.volume_ids.get(&volume.spec.name);
        Some(match ids.and_then(|ids| ids.get(&node)) {
            None => ExpectedVolume::New,
            Some(id) if id == ANY_ID => ExpectedVolume::Existing,
            Some(id) => ExpectedVolume::Exactly { id: id.clone() },
        })
    }
}
