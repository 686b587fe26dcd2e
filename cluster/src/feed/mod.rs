//! Sends the assignments of all nodes as small changes.
//!
//! A node's assignments consist of its own objects and of numbered lists that it shares with other nodes: the endpoints
//! of each of its networks, the published ports, and the nodes. The leader's [`Publisher`] computes and encodes each
//! change of a list once. An agent's [`Reader`] puts the parts together again.
//!
//! Invariant: each update takes a node to its assignments in one state, as [`crate::State::assignments`] defines them.
//! A task never arrives before the endpoints that it depends on.
//!
//! A service's spec goes once to each node that runs it, unless templates make it differ for each task. A node that
//! reconnects gets the list of nodes only if that has changed, or if its engine has restarted.

mod list;
mod own;
mod publisher;
mod reader;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::publisher::Publisher;
pub use self::reader::{ReadError, Reader, Received};
use crate::view::{NodeAddresses, PublishedPort, ServiceEndpoints, TaskEndpoint};
use crate::{
    AssignedVolume, Network, NetworkName, NodeId, ServiceKey, ServiceSpec, SpecId, Task, TaskId,
    Version, VolumeName, json,
};

/// An encoded part of an update. All nodes that get the part share its bytes.
pub type Encoded = Arc<[u8]>;

/// A message of the leader to an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AssignmentsMessage {
    /// The parts of an update, if there is one. A [`Reader`] needs them together.
    pub parts: Vec<Encoded>,
    /// All reports up to this sequence number are durable.
    pub acknowledged: u64,
    /// A message that is not about assignments.
    pub notice: Option<crate::Notice>,
}

/// The number of a list, which the leader never reuses.
type ListId = u64;

/// A part of an update.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    /// Complete assignments follow. Everything that was sent before is invalid.
    Start(NodeId),
    Own(Box<OwnChanges>),
    /// The full copy of a list, with the number of its last change.
    Copy(ListId, u64, ListName, Vec<Entry>),
    /// Stands for a copy of the nodes, if they are the same as in the last session.
    SameNodes(ListId, u64),
    /// A change of a list, with its number.
    Change(ListId, u64, Vec<Entry>),
    /// The node no longer needs a list.
    Leave(ListId),
}

/// The changes of a node's own objects; `None` removes one.
#[derive(Default, Serialize, Deserialize)]
struct OwnChanges {
    version: Version,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<crate::Position>,
    specs: BTreeMap<SpecId, Option<Arc<ServiceSpec>>>,
    tasks: BTreeMap<TaskId, Option<Task<SpecId>>>,
    networks: BTreeMap<NetworkName, Option<Network>>,
    volumes: BTreeMap<VolumeName, Option<AssignedVolume>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trusted: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    routes: Option<Arc<crate::routes::Orders>>,
}

/// The content of a list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ListName {
    Nodes,
    /// The services with published ports.
    Ports,
    /// The services in a network.
    Network(NetworkName),
    /// One service, for nodes that run it outside of its networks.
    Service(ServiceKey),
}

/// A new or changed entry of a list; `None` removes one.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Entry {
    Node(NodeId, Option<NodeAddresses>),
    Service(ServiceKey, Option<Box<ListedService>>),
    Task(TaskId, Option<(ServiceKey, TaskEndpoint)>),
    /// Whether a task runs, and whether it is ready.
    State(TaskId, bool, bool),
}

/// A service in a list. Its tasks travel as entries of their own.
#[derive(Hash, Serialize, Deserialize)]
struct ListedService {
    endpoints: ServiceEndpoints,
    /// The ports that each node publishes only for its own tasks.
    host_mode: Vec<PublishedPort>,
}

impl Part {
    fn encode(&self) -> Encoded {
        json(self).into()
    }
}

/// Returns a hash that the leader keeps instead of a copy of what it has sent.
fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Stores or removes a value. Returns the previous one.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}
