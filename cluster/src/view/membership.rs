//! The cluster and its nodes as `orc cluster` and `orc node` show them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::view::{GroupView, Waits};
use crate::{ClusterVersion, Generation, Node, NodeId, State, Task, Timestamp, Token, VolumeName};

/// The cluster without its secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The cluster's name for users.
    pub id: String,
    /// The certificate of its authority: DER in hexadecimal digits.
    pub authority: String,
    /// When the cluster was created.
    pub created_at: Timestamp,
    /// The tokens, by id.
    pub tokens: BTreeMap<String, Token>,
    /// The nodes, by name.
    pub nodes: Vec<NodeView>,
    /// The group of managers. The state does not contain it: the manager that answers fills it in.
    pub group: GroupView,
    /// The version of the cluster.
    pub version: ClusterVersion,
    /// The settings of its certificates.
    pub certificates: CertificatesView,
    /// See [`crate::Cluster::is_encrypted`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_encrypted: bool,
    /// See [`crate::Managers::former_voters`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub former_voters: usize,
}

impl ClusterView {
    /// Returns the node with this id.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        let mut nodes = self.nodes.iter().map(|view| &view.node);
        nodes.find(|node| node.id == id)
    }
}

/// [`crate::Certificates`] without the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificatesView {
    /// Milliseconds for which a new certificate is valid.
    pub life_ms: u64,
    /// The generation of new certificates.
    pub generation: Generation,
    /// Certificates of lower generations come from a replaced authority.
    pub authority_since: Generation,
    /// Whether nodes still trust the last replaced authority.
    pub is_rotating: bool,
}

/// A node as users see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    /// The node.
    pub node: Node,
    /// The number of its tasks.
    pub tasks: usize,
    /// The number of its tasks that another node can take over. Finished tasks and those of `orc run` stay, and so do tasks
    /// whose data is on this node.
    pub movable: usize,
    /// The number of its exclusive tasks.
    pub exclusive: usize,
    /// Its tasks that wait, each with the reason: `db-1 waits: ...`.
    pub waiting: Vec<String>,
    /// The volumes that have their data there.
    pub volumes: Vec<VolumeName>,
}

/// A step of `orc rebalance`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The task that moves.
    pub task: crate::TaskId,
    /// The node of its successor.
    pub to: NodeId,
    /// The reason for users: `n1 runs 5 replicas of web, n4 none`.
    pub reason: String,
}

/// The plan of `orc volume move`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePlan {
    /// The volumes that must move together, because their services need the same node.
    pub volumes: std::collections::BTreeSet<VolumeName>,
    /// The nodes and the id.
    pub moving: crate::VolumeMove,
}

fn waiting(task: &Task, waits: &Waits) -> Option<String> {
    let blocked = waits
        .of(&task.service)
        .iter()
        .find(|entry| entry.task == Some(task.id))?;
    Some(format!(
        "{}-{} waits: {}",
        task.service.service, task.slot, blocked.wait.reason
    ))
}

impl State {
    /// Returns whether another node can take over a task. `waits` has an entry for each task that has to leave its node
    /// and cannot.
    fn is_movable(&self, task: &Task, waits: &Waits) -> bool {
        let mut volumes = task.spec.volumes.values();
        let has_data = volumes.any(|name| {
            let volume = self.volumes.get(name);
            volume
                .is_some_and(|volume| volume.node == Some(task.node) && volume.spec.has_one_home())
        });
        let mut blocked = waits.of(&task.service).iter();
        let is_stuck = blocked.any(|entry| entry.task == Some(task.id) && entry.wait.permanent);
        let stays = task.final_exit().is_some() || task.spec.one_off.is_some();
        !has_data && !is_stuck && !stays
    }

    /// Returns the name of a node. Nodes that left the cluster with the data of volumes still have one.
    #[must_use]
    pub fn name_of_node(&self, id: NodeId) -> Option<&str> {
        let former = || Some(self.cluster.as_ref()?.former_nodes.get(&id)?.as_str());
        self.nodes.get(&id).map(Node::name).or_else(former)
    }

    /// Returns whether a key is that of a node of the cluster. A node that joined again may have a new key, and its old
    /// certificate is refused.
    #[must_use]
    pub fn is_key_of(&self, node: NodeId, key: &str) -> bool {
        let node = self.nodes.get(&node);
        self.cluster.is_some() && node.is_some_and(|node| node.member.key == key)
    }

    /// Returns whether a node may connect: it belongs to the cluster, or this is a single machine.
    #[must_use]
    pub fn is_member(&self, node: NodeId) -> bool {
        self.cluster.is_none() || self.nodes.contains_key(&node)
    }

    /// Returns the cluster for users, or `None` on a single machine.
    #[must_use]
    pub fn cluster_view(&self, waits: &Waits) -> Option<ClusterView> {
        let cluster = self.cluster.as_ref()?;
        let volumes = |node: &Node| {
            let here = self.volumes.iter();
            here.filter(|(_, volume)| volume.is_on(node.id))
                .map(|(name, _)| name.clone())
                .collect()
        };
        let mut nodes: Vec<_> = self
            .nodes
            .values()
            .map(|node| NodeView {
                node: node.clone(),
                tasks: self.tasks_on(node.id).count(),
                movable: self
                    .tasks_on(node.id)
                    .filter(|task| self.is_movable(task, waits))
                    .count(),
                volumes: volumes(node),
                exclusive: self.tasks_on(node.id).filter(|task| task.exclusive).count(),
                waiting: self
                    .tasks_on(node.id)
                    .filter_map(|task| waiting(task, waits))
                    .collect(),
            })
            .collect();
        nodes.sort_by(|a, b| a.node.name().cmp(b.node.name()));
        let certificates = &cluster.managers.certificates;
        Some(ClusterView {
            id: cluster.id.clone(),
            authority: cluster.authority.certificate.clone(),
            created_at: cluster.created_at,
            tokens: cluster.tokens.clone(),
            nodes,
            group: GroupView::default(),
            version: self.cluster_version,
            is_encrypted: cluster.is_encrypted,
            former_voters: cluster.managers.former_voters,
            certificates: CertificatesView {
                life_ms: certificates.life_ms,
                generation: cluster.managers.generation(),
                authority_since: certificates.authority_since(),
                is_rotating: certificates.is_rotating,
            },
        })
    }
}
