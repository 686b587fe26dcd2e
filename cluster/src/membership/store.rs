//! What a node reports about its disks, memory, images and network, and the images that the leader wants there.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{NodeId, ServiceSpec, StackName, State, TaskId, Timestamp};

/// Separates the name of an image that a source builds from the hash in its tag.
pub const SOURCE_TAG: &str = ":source-";

/// Returns whether a name is that of an image which a source builds.
#[must_use]
pub fn has_source_tag(name: &str) -> bool {
    let hash = name.rsplit_once(SOURCE_TAG).map_or("", |(_, hash)| hash);
    hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// An agent's report about its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// Whether so little space is left that the node gets no new tasks.
    pub is_full: bool,
    /// Whether no space is left at all. The leader keeps this in memory, so the state never has it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_out_of_space: bool,
    /// The images that the leader has asked for, and the copies from other nodes. Each key is an id or a name.
    pub images: BTreeMap<String, Presence>,
    /// The mount points of the other nearly full file systems that containers write to.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub full_data_disks: BTreeSet<String>,
    /// What the node cannot repair in its network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_fault: Option<NetworkFault>,
    /// While the disk is nearly full: the bytes of its largest volumes by name, and of its largest containers by id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub largest: BTreeMap<String, u64>,
    /// The memory that containers must leave to the host.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub reserved_memory_bytes: u64,
    /// The last out-of-memory kill of some containers, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub oom_kills: Vec<OomKill>,
    /// On a server whose engine would not start at boot, the command that changes that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_command: Option<String>,
    /// The services whose output may have missed its log collector recently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_losses: Vec<crate::problems::LogLoss>,
}

/// A process that the kernel has killed for lack of memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OomKill {
    /// `None` for a build step.
    pub(crate) task: Option<TaskId>,
    pub(crate) limit: MemoryLimit,
    pub(crate) at: Timestamp,
}

impl OomKill {
    /// Creates the report of a kill.
    #[must_use]
    pub fn new(task: Option<TaskId>, limit: MemoryLimit, at: Timestamp) -> Self {
        Self { task, limit, at }
    }
}

/// The limit whose exhaustion has led to a kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemoryLimit {
    /// The container's own limit.
    Container,
    /// The ceiling of all confined containers.
    Restricted,
    /// The ceiling that the host's reserve sets for all containers.
    Reserve,
    /// The host's memory.
    Host,
}

/// The reason why the containers on a node may be cut off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkFault {
    /// The node cannot set up its network, and keeps trying.
    Broken { cause: String },
    /// The node's firewall seems to stop forwarded packets until an admin runs this command there.
    Firewall { name: String, command: String },
}

/// Whether a node has an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// The node does not have the image.
    Absent,
    /// The node cannot fetch the image for this reason, and keeps trying.
    Failed(String),
    /// The node has the image.
    Present {
        /// The processor that runs it.
        architecture: String,
        /// Its digest in the registry, if the node has pulled it.
        digest: Option<String>,
    },
}

/// The leader's orders for the images of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageOrders {
    /// The images that must stay, by id or name.
    pub needed: BTreeMap<String, Need>,
    /// The ids of old releases. The node removes those that can be pulled or built again.
    pub retired: Vec<String>,
    /// For managers: the id of the image that services run under each name. It is used if no manager has that name any longer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, String>,
}

/// The reason why an image stays on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Need {
    /// Its stack is down. A prune may remove the image.
    Idle,
    /// A service or a rollback needs it. No other node gets it from this one.
    Local,
    /// The node also reports whether it has the image.
    Shared,
    /// The node also gets the image: from another node, or else from a registry by this name, if there is one.
    Fetch(Option<String>),
}

impl ServiceSpec {
    /// Returns whether a source builds the service's image from a commit.
    #[must_use]
    pub fn is_built_from_commit(&self) -> bool {
        let image = self.compose.image.as_deref();
        image.is_some_and(has_source_tag)
    }
}

impl State {
    /// Returns whether a node of a cluster is too full for new tasks. A single machine has no other place for them.
    #[must_use]
    pub fn is_full(&self, node: NodeId) -> bool {
        self.cluster.is_some() && self.is_low_on_disk(node)
    }

    /// Returns whether a node or a single machine has reported a nearly full disk.
    #[must_use]
    pub fn is_low_on_disk(&self, node: NodeId) -> bool {
        self.stores.get(&node).is_some_and(|store| store.is_full)
    }

    /// Returns the memory that the containers of a node can use.
    #[must_use]
    pub fn usable_memory_bytes(&self, node: &crate::Node) -> u64 {
        let reserved = self
            .stores
            .get(&node.id)
            .map_or(0, |store| store.reserved_memory_bytes);
        node.description.memory_bytes.saturating_sub(reserved)
    }

    /// Returns the stacks that use the most of a node's nearly full disk, the largest first.
    pub(crate) fn largest_stacks(&self, node: NodeId) -> Vec<(String, u64)> {
        let mut sizes = BTreeMap::<String, u64>::new();
        for (name, bytes) in self
            .stores
            .get(&node)
            .into_iter()
            .flat_map(|store| &store.largest)
        {
            let volume = self.volumes.get(&crate::VolumeName(name.clone()));
            let owner = match (volume, self.task_with_id(name)) {
                (Some(volume), _) => match self.owner_of_volume(volume) {
                    stack if stack.is_standalone() => format!("volume {name}"),
                    stack => stack.0.clone(),
                },
                (None, Some(task)) if task.service.stack.is_standalone() => {
                    format!("container {}", task.container_name())
                }
                (None, Some(task)) => task.service.stack.0.clone(),
                (None, None) => continue,
            };
            let sum = sizes.entry(owner).or_default();
            *sum = sum.saturating_add(*bytes);
        }
        let mut sizes = Vec::from_iter(sizes);
        sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        sizes
    }

    /// Returns the mount points of a node's other nearly full disks.
    pub fn full_data_disks(&self, node: NodeId) -> impl Iterator<Item = &str> {
        let stores = self.stores.get(&node).into_iter();
        stores
            .flat_map(|store| &store.full_data_disks)
            .map(String::as_str)
    }

    /// Returns what a node cannot repair in its network.
    #[must_use]
    pub fn network_fault(&self, node: NodeId) -> Option<&NetworkFault> {
        self.stores.get(&node)?.network_fault.as_ref()
    }

    /// Returns a node's report about an image, or `None` if it has not answered.
    #[must_use]
    pub fn presence(&self, node: NodeId, image: &str) -> Option<&Presence> {
        self.stores.get(&node)?.images.get(image)
    }

    /// Returns whether a node that is up has an image.
    #[must_use]
    pub fn has_image(&self, node: NodeId, image: &str) -> bool {
        self.is_up(node) && matches!(self.presence(node, image), Some(Presence::Present { .. }))
    }

    /// Returns the managers that have a session. They get the list of all images.
    pub fn ready_managers(&self) -> impl Iterator<Item = NodeId> {
        let managers = self.managers().into_iter();
        let nodes = managers.flat_map(|managers| managers.numbers.keys().copied());
        nodes.filter(|id| {
            self.nodes.get(id).is_some_and(|node| {
                node.state == crate::NodeState::Ready && node.member.role == crate::Role::Manager
            })
        })
    }

    /// Returns whether a followed stack needs an image that was built for it, and that no node reports any longer.
    /// With `has_searched`, a manager must also have asked all nodes in vain.
    pub(crate) fn has_lost_build(&self, stack: &StackName, has_searched: bool) -> bool {
        let is_lost = |image: &str| {
            let mut answers = self
                .ready_managers()
                .filter_map(|node| self.presence(node, image));
            answers.any(|answer| !has_searched || matches!(answer, Presence::Failed(_)))
                && !self.stores.keys().any(|node| self.has_image(*node, image))
        };
        self.services_of_revision(stack).any(|(_, service)| {
            let spec = &service.spec;
            let mut ids = spec.image_id.iter().flat_map(crate::PinnedImage::ids);
            spec.is_built_from_commit() && ids.any(is_lost)
        })
    }
}
