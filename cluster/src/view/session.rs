//! The reports that an agent sends in its session.

use crate::{NodeDescription, NodeId, RemovedResources, TaskId, TaskStatus};

/// The report of an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// The id of the agent's node.
    pub node: u64,
    /// The description of the node, in the first report of a session.
    pub description: Option<NodeDescription>,
    /// See [`crate::feed::Reader::known_nodes`]; in the first report of a session.
    pub known_nodes: u64,
    /// The statuses that changed.
    pub statuses: Vec<(TaskId, TaskStatus)>,
    /// Networks and volumes that the agent removed.
    pub ended: RemovedResources,
    /// The disk of the node: in the first report of a session, and after each change.
    pub store: Option<crate::Store>,
    /// Whether the agent requests complete assignments.
    pub resync: bool,
    /// The sign of life of a node in a cluster.
    pub heartbeat: Option<crate::Heartbeat>,
    /// The number of the report in its session, from 1.
    pub sequence: u64,
}

impl Report {
    /// Returns the id of the agent's node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(self.node)
    }

    /// Returns whether there is nothing to report.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
