//! The ids that tell a volume from an empty one with the same name.
//!
//! A node gives each of its volumes a random id, and reports it. From then on the state expects exactly that volume on
//! that node, so the node neither creates it again nor uses another one in its place.
//!
//! The agent verifies the ID before each container start. Moving or restoring a volume carries the ID along with the
//! data.

use crate::{ClusterVersion, NodeId, State, Volume, VolumeName};

/// The label that carries the expectation in a node's assignments. [`Volume`] is released, and cannot gain a field.
const LABEL: &str = "orc.volume-id";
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

impl Volume {
    /// Returns the expectation for an assigned volume, or `None` if the state records no id for it.
    #[must_use]
    pub fn expected(&self) -> Option<ExpectedVolume> {
        Some(match self.spec.compose.labels.get(LABEL)?.as_str() {
            "" => ExpectedVolume::New,
            ANY_ID => ExpectedVolume::Existing,
            id => ExpectedVolume::Exactly { id: id.to_owned() },
        })
    }

    /// Returns the labels that the user has declared for an assigned volume.
    #[must_use]
    pub fn declared_labels(&self) -> std::collections::BTreeMap<String, String> {
        let mut labels = self.spec.compose.labels.clone();
        labels.remove(LABEL);
        labels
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
        self.cluster_version >= ClusterVersion::VOLUME_IDS
            && volume.is_on(node)
            && !volume.removing
            && volume.spec.compose.driver_opts.is_empty()
    }

    /// Adds the expectation for `volume` to its copy in a node's assignments.
    pub(crate) fn add_expectation(&self, volume: &Volume, node: NodeId, assigned: &mut Volume) {
        let labels = &mut assigned.spec.compose.labels;
        labels.remove(LABEL);
        if self.tracks_id(volume, node) {
            let ids = self.volume_ids.get(&volume.spec.name);
            let id = ids.and_then(|ids| ids.get(&node));
            labels.insert(LABEL.to_owned(), id.cloned().unwrap_or_default());
        }
    }
}
