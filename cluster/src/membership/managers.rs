//! The managers of a cluster: their member numbers and their settings. The replicated log decides which of them vote.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limits::{ELECTION_MS, VOTERS};
use crate::{Candidate, Certificates, CertificatesAction, NodeId, Role, State, Timestamp};

/// The managers of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managers {
    /// Rises when the cluster is recovered or restored. Nodes refuse managers with a lower epoch.
    pub epoch: u64,
    /// The member number of each node that runs a manager. A demoted node keeps it until it has left the group.
    pub numbers: BTreeMap<NodeId, u64>,
    /// The count of member numbers that were issued.
    pub issued: u64,
    /// Milliseconds without a leader after which an election starts at the latest.
    pub election_ms: u64,
    /// When a manager last appeared at a new address. Nodes may need `orc join ADDRESS` to find it.
    pub moved_at: Option<Timestamp>,
    /// How the managers issue certificates.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub certificates: Certificates,
    /// The most voters that the cluster has had before it lost a manager, unless a user has accepted fewer since.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub former_voters: usize,
    /// The last terms of this epoch, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<crate::Term>,
}

/// A change to the managers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ManagersAction {
    /// `orc node promote` and `orc node demote`.
    SetRole(NodeId, Role),
    /// Replaces the member number of a manager that has lost its log. With the old one, it could vote twice in a term.
    Renumber(u64),
    /// Removes the member number of a demoted or removed node that has left the group.
    Release(u64),
    /// `orc cluster set --election`, in milliseconds.
    SetElection(u64),
    /// `orc cluster recover`: this node becomes the only manager, in a new epoch.
    Recover(NodeId),
    /// `orc cluster restore`: a new node becomes the only manager, in a new epoch. It keeps this member number.
    Restore(Box<Candidate>, u64),
    /// Changes the certificates of the cluster.
    Certificates(CertificatesAction),
    /// `orc cluster set --node-timeout`.
    SetNodeTimeout(crate::NodeTimeout),
    /// The leader has waited for the longest lease of this timeout.
    EndFormerTimeout(crate::FormerTimeout),
    /// `orc cluster set --accept-voters`.
    AcceptVoters,
    /// The first change of each leader.
    BeginTerm,
    /// The leader has refused the session of a node that has seen changes that the state lacks.
    RefuseNode(NodeId),
}

impl Default for Managers {
    fn default() -> Self {
        Self {
            epoch: 1,
            numbers: BTreeMap::new(),
            issued: 0,
            election_ms: ELECTION_MS,
            moved_at: None,
            certificates: Certificates::default(),
            former_voters: 0,
            terms: Vec::new(),
        }
    }
}

impl Managers {
    /// Gives a node a member number that was never used: a count in the upper half, and the node's id in the lower.
    pub(crate) fn issue(&mut self, node: NodeId) {
        self.issued += 1;
        self.numbers.insert(node, self.issued << 32 | node.0);
    }

    /// Makes the manager with this member number the only one.
    pub fn keep_only(&mut self, number: u64) {
        self.issued = self.issued.max(number >> 32);
        self.numbers = [(NodeId::of_member(number), number)].into();
    }
}

/// Returns how many of so many managers vote.
#[must_use]
pub fn voters_among(managers: usize) -> usize {
    (managers.saturating_sub(1) / 2 * 2 + 1).min(VOTERS)
}

impl NodeId {
    /// Returns the node that a member number belongs to.
    #[must_use]
    pub fn of_member(number: u64) -> Self {
        Self(number & u64::from(u32::MAX))
    }
}

impl State {
    /// Gives a state that was just recovered or restored an epoch and task ids that no other recovery has used. A backup
    /// does not know of later recoveries, so only the clock can order them. Returns the epoch.
    pub fn make_epoch_unique(&mut self, now: Timestamp, node: NodeId) -> u64 {
        let Some(cluster) = &mut self.cluster else {
            return 0;
        };
        let managers = &mut cluster.managers;
        // The last digits separate nodes whose clocks are behind. The result is still exact as a number of JSON.
        managers.epoch = now.0.max(managers.epoch / 1_000 + 1) * 1_000 + node.0 % 1_000;
        self.task_count = self.task_count.max(managers.epoch);
        managers.epoch
    }

    /// Returns the managers of the cluster; `None` on a single machine.
    #[must_use]
    pub fn managers(&self) -> Option<&Managers> {
        self.cluster.as_ref().map(|cluster| &cluster.managers)
    }

    /// Returns the member numbers of the nodes that should be managers.
    #[must_use]
    pub fn wanted_members(&self) -> BTreeSet<u64> {
        let numbers = self.managers().into_iter().flat_map(|all| &all.numbers);
        let role = |node: &NodeId| self.nodes.get(node).map(|node| node.member.role);
        numbers
            .filter(|(node, _)| role(node) == Some(Role::Manager))
            .map(|(_, number)| *number)
            .collect()
    }

    /// Returns the number of voters once the group of managers has settled.
    pub(crate) fn wanted_voters(&self) -> usize {
        voters_among(self.wanted_members().len())
    }

    /// Returns whether the request with this id has had its effect already.
    #[must_use]
    pub fn has_applied(&self, request: u64) -> bool {
        self.requests.contains_key(&request)
    }
}
