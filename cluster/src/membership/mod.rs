//! The membership of a cluster: its certificate authority, the tokens that admit nodes, and what the cluster decides
//! about each node. A single machine has none of this.

mod brought;
pub(crate) mod certificates;
pub(crate) mod detection;
pub(crate) mod heartbeat;
pub(crate) mod import;
pub(crate) mod managers;
pub(crate) mod node;
mod rules;
pub(crate) mod store;
pub(crate) mod terms;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::{Import, Lease, Managers, NodeDescription, NodeId, NodeState, TaskId, Timestamp};

/// A cluster of several nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The name for users: the first four hexadecimal digits of the hash of the first authority's certificate.
    pub id: String,
    /// Signs the certificates of the nodes.
    pub authority: Authority,
    /// The subnet of the nodes' own addresses in the overlay network.
    pub node_subnet: Ipv4Net,
    /// The range in which networks get their subnets; `None` means the default ranges.
    #[serde(default)]
    pub pool: Option<Ipv4Net>,
    /// The tokens that admit nodes, by id. Used and expired ones stay for a while, to explain why they are refused.
    pub tokens: BTreeMap<String, Token>,
    /// The names of nodes that left with the data of volumes.
    #[serde(default)]
    pub former_nodes: BTreeMap<NodeId, String>,
    /// The managers.
    #[serde(default)]
    pub managers: Managers,
    /// Whether all traffic of containers between nodes is encrypted.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_encrypted: bool,
    /// Whether the owner has turned that off. A cluster of an earlier release may be unencrypted without anyone's choice.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub allows_plain_text: bool,
    /// When the cluster was created.
    pub created_at: Timestamp,
}

/// The certificate authority of a cluster. Both fields are DER in hexadecimal digits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The certificate.
    pub certificate: String,
    /// The private key (PKCS #8).
    pub key: String,
}

/// The part of a token that the cluster knows. The secret itself is known only to the node that joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The role of the nodes that it admits.
    pub role: Role,
    /// The SHA-256 hash of its secret, in hexadecimal digits.
    pub secret_hash: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it stops being valid.
    pub expires_at: Timestamp,
    /// How many more nodes it can admit.
    pub uses: u32,
}

/// The role of a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node keeps the cluster's state, and runs tasks.
    #[default]
    Manager,
    /// The node runs tasks.
    Worker,
}

/// The cluster's decisions about a node. The agent describes the rest ([`NodeDescription`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's role.
    pub role: Role,
    /// The node's name; empty means its host name.
    pub name: String,
    /// The SHA-256 hash of the node's public key, in hexadecimal digits; empty on a single machine.
    pub key: String,
    /// The node's address in the overlay network.
    pub overlay: Option<Ipv4Addr>,
    /// Labels for placement that a manager has set, also through a token. They take precedence over the agent's.
    pub labels: BTreeMap<String, String>,
    /// Generic resources (`gpu=2`), for `generic_resources`.
    pub resources: BTreeMap<String, String>,
    /// Whether the node gets new tasks.
    pub availability: Availability,
    /// Whether tasks that cannot leave the drained node are stopped (`orc node drain --all`).
    #[serde(default)]
    pub stops_tasks: bool,
    /// The number of its tasks that were given to other nodes since it last went down.
    #[serde(default)]
    pub moved_tasks: usize,
    /// When the node joined.
    pub joined_at: Timestamp,
    /// Whether the node can still bring the stacks that ran on it before. It does that once, when it joins.
    #[serde(default)]
    pub can_import: bool,
    /// The certificate that the node has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<crate::CertificateStatus>,
    /// Whether the node gets no session, because it has seen changes that the managers have lost.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_ahead: bool,
}

/// Whether a node gets new tasks, and keeps its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    /// The node gets new tasks.
    #[default]
    Active,
    /// The node gets no new tasks, and keeps those that it has.
    Cordoned,
    /// The node's tasks move to other nodes.
    Drained,
}

/// A change to the membership.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembershipAction {
    /// `orc cluster init`: this machine becomes the manager of a new cluster.
    Create {
        /// The new cluster.
        cluster: Box<Cluster>,
        /// The manager's own node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The hash of its public key.
        key: String,
    },
    /// `orc cluster token`: adds a token.
    AddToken {
        /// The token's id.
        id: String,
        /// The token.
        token: Token,
    },
    /// `orc cluster token --label`: adds a token whose nodes get these labels.
    AddLabelledToken {
        /// The token's id.
        id: String,
        /// The token.
        token: Token,
        /// The labels.
        labels: BTreeMap<String, String>,
    },
    /// `orc cluster token revoke`: removes one token, or all tokens.
    RevokeToken(Option<String>),
    /// `orc join`: adds a node.
    Admit(Box<Candidate>),
    /// Adds the stacks that ran on a node before it joined. Its containers keep running. Succeeds without an effect if the
    /// node did this before.
    Import {
        /// The node.
        node: NodeId,
        /// The stacks.
        import: Box<Import>,
    },
    /// `orc node set`, `cordon` and `activate`: changes a node.
    SetNode {
        /// The node.
        node: NodeId,
        /// New labels; `None` removes one.
        labels: BTreeMap<String, Option<String>>,
        /// New resources; `None` removes one.
        resources: BTreeMap<String, Option<String>>,
        /// Whether the node gets new tasks.
        availability: Option<Availability>,
    },
    /// `orc node drain`: moves the tasks of a node to other nodes.
    Drain {
        /// The node.
        node: NodeId,
        /// Whether to stop the tasks that cannot move.
        all: bool,
    },
    /// `orc rebalance`: sets `Task::moves_to`. The scheduler resets it if a task cannot move any longer.
    MoveTasks(Vec<(TaskId, Option<NodeId>)>),
    /// The leader records what heartbeats say about a node. It is their only judge, so the change needs no version.
    SetLiveness {
        /// The node.
        node: NodeId,
        /// Its state.
        state: NodeState,
        /// Its lease.
        lease: Lease,
    },
    /// `orc node rm` and `orc leave`: removes a node. Its certificate is refused from now on.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// Whether to give up the data of its volumes.
        lose_volumes: bool,
        /// Whether the user knows that the machine is off, so that its exclusive tasks need not wait for their lease.
        force: bool,
        /// Whether the node itself leaves, so that it need not be down.
        leaving: bool,
    },
    /// `orc cluster set --encrypted`.
    SetEncrypted(bool),
    /// The last node leaves: the machine is a single one again, and keeps its stacks.
    Dissolve,
}

/// A node that wants to join.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Candidate {
    /// The hash of the token's secret.
    pub secret_hash: String,
    /// The node's id, which it chose at random.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The hash of its public key.
    pub key: String,
    /// Labels for placement.
    pub labels: BTreeMap<String, String>,
    /// Generic resources.
    pub resources: BTreeMap<String, String>,
    /// The machine.
    pub description: NodeDescription,
    /// The stacks that run on it. They are only checked now; [`MembershipAction::Import`] adds them.
    #[serde(default)]
    pub import: Box<Import>,
}

impl fmt::Debug for Authority {
    /// Leaves out the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manager => "manager",
            Self::Worker => "worker",
        })
    }
}
