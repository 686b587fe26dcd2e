//! How long the cluster waits for a silent node, and which nodes it has given up on too early.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::{
    ELECTION_MS, LEASE_MS, LONGEST_DEFAULT_ELECTION_MS, NEW_NODE_TIMEOUT_MS,
    RELEASED_NODE_TIMEOUT_MS,
};
use crate::{NodeId, State, Timestamp};

/// The milliseconds of silence after which an unreachable node is down, so that its replicas move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeTimeout(pub u64);

/// The timeout of clusters that were created before it could be set.
impl Default for NodeTimeout {
    fn default() -> Self {
        Self(RELEASED_NODE_TIMEOUT_MS)
    }
}

impl NodeTimeout {
    /// Scales one of the other limits of failure detection. They grow in proportion to a timeout above the default of
    /// a new cluster, and never shrink.
    #[must_use]
    pub fn scale(self, limit: u64) -> u64 {
        limit.saturating_mul(self.0.max(NEW_NODE_TIMEOUT_MS)) / NEW_NODE_TIMEOUT_MS
    }

    /// Returns the election timeout that belongs to this node timeout.
    #[must_use]
    pub fn election_ms(self) -> u64 {
        (self.0 / 5).clamp(ELECTION_MS, LONGEST_DEFAULT_ELECTION_MS)
    }
}

/// The settings and the recent past of failure detection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Detection {
    pub(crate) timeout: NodeTimeout,
    pub(crate) former: Option<FormerTimeout>,
    /// The last outages of each node, oldest first.
    pub(crate) outages: BTreeMap<NodeId, Vec<Outage>>,
}

/// A longer timeout that a user has lowered. Nodes may still hold leases of its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerTimeout {
    pub timeout: NodeTimeout,
    /// The change that has lowered it last.
    pub lowered: crate::Version,
}

/// A silence after which a node was down, and then returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outage {
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
}

impl State {
    /// Returns the setting of `orc cluster set --node-timeout`.
    #[must_use]
    pub fn node_timeout(&self) -> NodeTimeout {
        self.detection.timeout
    }

    /// Returns the longer timeout whose leases may not have ended yet.
    #[must_use]
    pub fn former_node_timeout(&self) -> Option<FormerTimeout> {
        self.detection.former
    }

    /// Returns the highest node timeout under which a node may have got its lease.
    #[must_use]
    pub fn longest_node_timeout(&self) -> NodeTimeout {
        let former = self.detection.former.map(|former| former.timeout);
        self.node_timeout().max(former.unwrap_or_default())
    }

    /// Returns roughly how long a lease lasts, for messages.
    #[must_use]
    pub fn lease_in_words(&self) -> String {
        match self.longest_node_timeout().scale(LEASE_MS) / 1_000 {
            30 => "half a minute".to_owned(),
            seconds @ ..120 => format!("{seconds} seconds"),
            seconds => format!("{} minutes", seconds.div_ceil(60)),
        }
    }

    /// Returns the nodes that have a [`State::returned_at`].
    pub fn returned_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.detection.outages.keys().copied()
    }

    /// Returns when a node last came back after it was down.
    #[must_use]
    pub fn returned_at(&self, node: NodeId) -> Option<Timestamp> {
        Some(self.detection.outages.get(&node)?.last()?.until)
    }
}
