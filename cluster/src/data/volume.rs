//! Volumes, and their moves between nodes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    NodeId, Place, ServiceKey, SlotOwner, StackName, State, Task, Timestamp, Version, VolumeName,
    VolumeSpec,
};

/// The label of a working directory. Its value is the name of the source.
const WORKING_DIRECTORY_LABEL: &str = "orc.working-directory";

/// A volume. It outlives its stack unless the user removes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    /// The volume as its stack declares it.
    pub spec: VolumeSpec,
    /// The stack that created the volume.
    pub stack: StackName,
    /// The node that has the data, once a task that uses the volume was placed.
    pub node: Option<NodeId>,
    /// Further nodes with data of their own: that of a service that runs once on each node, or an earlier copy.
    #[serde(default)]
    pub further_nodes: BTreeSet<NodeId>,
    /// Whether the user has requested removal (`orc down -v`). The volume disappears once the agent has deleted its
    /// data.
    pub removing: bool,
    /// When the volume was first declared.
    #[serde(default)]
    pub created_at: Timestamp,
    /// The last change to the volume.
    pub version: Version,
    /// Its origin and its moves.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub tracking: Tracking,
}

/// The origin and the moves of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracking {
    /// Set for an anonymous volume.
    pub owner: Option<SlotOwner>,
    /// Whether its data is older than any declaration. The first stack that declares the volume gets it.
    pub is_undeclared: bool,
    /// Whether its node had it before it joined the cluster, and no stack has declared it since.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub is_foreign: bool,
    /// Whether a stack has declared this standalone volume. Docker's clients do not prune it then.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub serves_stacks: bool,
    /// Whether this record comes from a backup or a recovery. The data may have moved since, so its node must not create
    /// an empty volume.
    pub is_restored: bool,
    /// The id of its last move.
    pub last_move: u64,
    /// The move that keeps its services stopped.
    pub moving: Option<VolumeMove>,
    /// When its last move was cancelled, if that had removed the old containers.
    pub returned_at: Option<Timestamp>,
    /// The nodes that must delete their copy.
    pub discarded: BTreeSet<NodeId>,
    /// Whose data it has, while it is being removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trash_owner: Option<crate::TrashOwner>,
}

/// What only the state knows about a volume. It is a row of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeMarks {
    /// Whether its service has no containers, and this volume's slot had one of the last. The next containers take these
    /// slots.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub(crate) is_of_last_slot: bool,
    /// Whether this is an anonymous volume to which no container has written.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub(crate) is_unused: bool,
    /// The stack that has left this standalone volume behind: data that a restore has replaced, or the working directory
    /// of a removed preview. The roles on that stack apply to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_by: Option<StackName>,
}

impl crate::State {
    /// See [`VolumeMarks::is_of_last_slot`].
    pub(crate) fn is_of_last_slot(&self, volume: &Volume) -> bool {
        let marks = self.volume_marks.get(&volume.spec.name);
        marks.is_some_and(|marks| marks.is_of_last_slot)
    }

    /// See [`VolumeMarks::left_by`].
    pub(crate) fn left_by(&self, name: &VolumeName) -> Option<&StackName> {
        self.volume_marks.get(name)?.left_by.as_ref()
    }

    /// Changes the marks of a volume. Only a volume that has any gets a row.
    pub(crate) fn mark_volume(&mut self, name: &VolumeName, change: impl FnOnce(&mut VolumeMarks)) {
        let old = self.volume_marks.get(name).cloned().unwrap_or_default();
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return;
        }
        match crate::is_default(&new) {
            true => self.volume_marks.remove(name),
            false => self.volume_marks.insert(name.clone(), new),
        };
    }
}

/// A move of volumes. The state knows only its last part, in which the services are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    /// Later moves of a volume have higher ids. The new copy stores the id, too.
    pub id: u64,
    /// The node with the old copy.
    pub from: NodeId,
    /// The node with the new copy.
    pub to: NodeId,
    /// When the scheduler cancels the move, unless its command has renewed it. In a request: when its newest volume was created.
    pub until: Timestamp,
}

/// The steps of a move, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStep {
    /// Stops the services.
    Stop,
    /// Says that the command is still at work.
    Renew,
    /// Prepares new containers beside the new copy, which has the data as of this version.
    Switch(Version),
    /// Starts them, and discards the old copy.
    Finish,
    /// Starts the services with the old copy, and discards the new one.
    Cancel,
}

/// A volume on the disk of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundVolume {
    /// Its name.
    pub name: VolumeName,
    /// The id of the move that brought it there, or 0.
    pub last_move: u64,
}

/// Changes where data is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataAction {
    /// `orc volume move`. All volumes take each step together.
    Move(BTreeSet<VolumeName>, VolumeMove, MoveStep),
    /// `orc volume import`: records that a node has got data for a volume, which need not exist.
    Add(VolumeName, NodeId),
    /// `orc volume rm --node`: deletes the copy that one node has.
    Discard(VolumeName, NodeId),
    /// `orc volume forget`: lets services start without the data at this place or below it. The data stays.
    Forget(Place),
    /// `orc volume forget --node`: the same for a bind mount of one node.
    ForgetOn(Place, NodeId),

    /// `orc rm -v`: deletes the anonymous volumes of a service or of one slot, except those of containers that stay.
    RemoveAnonymous(ServiceKey, Option<u32>),
    /// `orc trash restore`: records that a node has the files of a deleted volume again.
    Undelete(crate::Undeleted),
}

impl Volume {
    /// Creates a volume without data.
    pub(crate) fn new(
        spec: VolumeSpec,
        stack: StackName,
        created_at: Timestamp,
        version: Version,
    ) -> Self {
        Self {
            spec,
            stack,
            node: None,
            further_nodes: BTreeSet::new(),
            removing: false,
            created_at,
            version,
            tracking: Tracking::default(),
        }
    }

    /// Returns whether a node has data of the volume.
    #[must_use]
    pub fn is_on(&self, node: NodeId) -> bool {
        self.node == Some(node) || self.further_nodes.contains(&node)
    }

    /// Returns the nodes that have data of the volume.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.node.iter().chain(&self.further_nodes).copied()
    }

    /// Returns whether services would wait for a node because of this volume.
    pub(crate) fn holds_up(&self, node: NodeId) -> bool {
        self.tracking.owner.is_none() && self.node == Some(node)
            || self.spec.is_working_directory() && self.is_on(node)
    }

    /// Returns whether the view of its stack contains the volume. Anonymous volumes are in the statuses of the tasks.
    #[must_use]
    pub fn is_in_stack_view(&self) -> bool {
        self.tracking.owner.is_none() || self.removing
    }

    /// Records that a node has data of the volume.
    pub(crate) fn add_node(&mut self, node: NodeId) {
        match *self.node.get_or_insert(node) == node {
            true => self.further_nodes.remove(&node),
            false => self.further_nodes.insert(node),
        };
    }

    /// Returns whether a task would use another copy than the one that counts.
    #[must_use]
    pub fn is_away_from(&self, task: &Task) -> bool {
        match self.spec.has_one_home() {
            true => !task.spec.is_global() && self.node.is_some_and(|node| node != task.node),
            false => !self.spec.is_remote() && !self.is_on(task.node),
        }
    }
}

impl VolumeSpec {
    /// Returns the volume that holds the working directory of a source on each node.
    #[must_use]
    pub fn working_directory(source: &str) -> Self {
        let name = format!("git.{source}");
        let compose = compose_spec::Volume {
            name: Some(name.clone()),
            labels: [(WORKING_DIRECTORY_LABEL.to_owned(), source.to_owned())].into(),
            ..Default::default()
        };
        Self {
            name: VolumeName(name),
            compose,
        }
    }

    /// Returns whether this is the working directory of a source. Each mounted path in it has a home of its own.
    #[must_use]
    pub fn is_working_directory(&self) -> bool {
        self.compose.labels.contains_key(WORKING_DIRECTORY_LABEL)
    }

    /// Returns whether the name comes from a template for the node. Tasks on other nodes never mount such a volume.
    #[must_use]
    pub fn is_named_after_node(&self) -> bool {
        let template = self.compose.labels.get(crate::TEMPLATE_LABEL);
        template.is_some_and(|name| crate::stack::template::has_node_template(name))
    }

    /// Returns whether the volume ties its services to one node.
    #[must_use]
    pub fn has_one_home(&self) -> bool {
        !self.is_remote() && !self.is_working_directory()
    }
}

impl Task {
    /// Returns the named and the anonymous volumes of the task.
    pub fn volumes(&self) -> impl Iterator<Item = &VolumeName> {
        self.spec.volumes.values().chain(&self.status.volumes)
    }

    /// Returns whether the task cannot write: its container does not run, and needs a new decision to start.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_fully_stopped() || self.has_finished() || !self.holds_slot()
    }

    /// Returns whether the container has exited by itself, for good.
    #[must_use]
    pub fn has_finished(&self) -> bool {
        self.desired == crate::DesiredState::Run && self.final_exit().is_some()
    }
}

impl State {
    /// Returns the volumes of a task.
    pub fn volumes_of<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a Volume> {
        task.volumes().filter_map(|name| self.volumes.get(name))
    }
}
