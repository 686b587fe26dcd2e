//! The trash of the nodes, as far as the state knows it. Each node keeps its own entries, so they outlive the records of
//! their volumes and stacks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{NodeId, StackName, VolumeName};

/// Whose data a deleted volume has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashOwner {
    /// The stack of the volume.
    pub stack: StackName,
    /// The users who could reach the data when it was deleted, other than admins. A later role gives no access to it.
    pub users: BTreeSet<String>,
}

/// A volume whose files a node has taken out of its trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undeleted {
    /// The volume that has the files now.
    pub volume: VolumeName,
    /// The node that has them.
    pub node: NodeId,
    /// The stack of the volume, if that is new.
    pub stack: StackName,
    /// The labels of the volume, if that is new.
    pub labels: BTreeMap<String, String>,
    /// Another node, whose copy goes to its trash.
    pub replaces: Option<NodeId>,
}
