//! Every change to the cluster state. A decision carries the version of the
//! object that it is based on, and is refused when that object has changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::notifications::{Record, RecordKey};
use crate::{
    Addresses, ApplyStack, DesiredState, Gate, MembershipAction, Network, NetworkName, NetworkSpec,
    NodeDescription, NodeId, RemovedResources, RolloutStep, ServiceKey, ServiceSpec, SourceAction,
    StackName, StopOptions, StoredFile, TaskId, TaskStatus, Timestamp, UpdateStep, Version,
    VolumeName, VolumeSpec,
};

/// One change, with its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// When the leader runs it.
    pub at: Timestamp,
    /// The change itself.
    pub kind: ChangeKind,
}

/// The kinds of changes: first requests of users, then reports of agents, then decisions of the scheduler.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// `orc up`: applies a stack's spec.
    ApplyStack(Box<ApplyStack>),
    /// `orc down`: removes a stack.
    RemoveStack {
        /// The stack to remove.
        stack: StackName,
        /// Whether to remove its named volumes, too (`-v`).
        volumes: bool,
        /// Removes only these volumes; `None` removes all volumes of the stack.
        #[serde(default)]
        only: Option<BTreeSet<VolumeName>>,
        /// How to stop its tasks.
        stop_options: StopOptions,
    },
    /// `orc run`: creates a one-off, a container of its own beside those of the stack.
    CreateOneOff {
        /// The name that the one-off is shown with (`web-run-1f0c`); unique within the stack.
        service: ServiceKey,
        /// The services to run.
        spec: Box<ServiceSpec>,
        /// Creates the container without starting it, so that the caller can attach to it first.
        #[serde(default)]
        held: bool,
    },
    /// `orc run` has exited: stops its container, and removes it if it was never started or has `--rm`.
    ReleaseOneOff {
        /// The service of the one-off.
        service: ServiceKey,
    },
    /// `orc start`, `orc stop`, `orc kill`, `orc rm`; also the end of a one-off.
    SetRun {
        /// The services. All are checked before any is changed.
        services: Vec<ServiceKey>,
        /// The action.
        action: RunAction,
    },
    /// The same commands for single replicas (`orc stop web-2`).
    SetReplicaRun {
        /// The services and slots. All are checked before any is changed.
        replicas: BTreeSet<(ServiceKey, u32)>,
        /// The action.
        action: RunAction,
    },
    /// `orc scale`.
    Scale {
        /// The new number of slots of each service.
        replicas: BTreeMap<ServiceKey, u32>,
    },

    /// `orc network` and `orc volume`.
    SetResource(ResourceAction),

    /// `orc rollback --with-data`.
    RollBack {
        /// The stack.
        stack: StackName,
        /// The step.
        step: crate::jobs::RollbackStep,
    },
    /// `orc cluster`, `orc join` and `orc node`.
    Membership(MembershipAction),
    /// Changes the managers of the cluster.
    Managers(crate::ManagersAction),
    /// Changes users, dashboard logins or the audit log.
    Access(Box<crate::access::Action>),
    /// A request with a random id. A manager may repeat it after a change of leader, and it has its effect only once.
    /// With several managers, every request has this wrapper. [`crate::State::apply`] opens it before any rule runs.
    Once(u64, Box<ChangeKind>),

    /// An agent opened a session, or its node's description changed.
    PutNode {
        /// The agent's node.
        node: NodeId,
        /// The node's current description.
        description: NodeDescription,
    },
    /// A node leaves without waiting for its tasks to move.
    NodeDown {
        /// The lost node.
        node: NodeId,
        /// The node's version that the decision is based on.
        version: Version,
    },
    /// An agent reports the status of its tasks.
    Report {
        /// The agent's node. Statuses of other nodes' tasks are refused.
        node: NodeId,
        /// The statuses that changed.
        statuses: Vec<(TaskId, TaskStatus)>,
        /// Networks and volumes that the agent removed.
        ended: RemovedResources,
    },
    /// An agent reports its disk and its images.
    PutStore(NodeId, crate::Store),

    /// Follows the load of a service with `x-autoscale`.
    Autoscale {
        /// The service.
        service: ServiceKey,
        /// The number of replicas that the decision is based on.
        from: u32,
        /// The new number.
        to: u32,
    },
    /// Creates a network, or changes its subnets.
    PutNetwork(Box<Network>),
    /// Adds a subnet to a network that is full.
    GrowNetwork(NetworkName, ipnet::Ipv4Net),
    /// Reserves addresses for slots, and missing virtual addresses and host ports for their service.
    Allocate {
        /// The service.
        service: ServiceKey,
        /// The service's version that the decision is based on.
        version: Version,
        /// New addresses, by slot and network.
        addresses: BTreeMap<u32, BTreeMap<NetworkName, Addresses>>,
        /// New virtual addresses.
        vips: BTreeMap<NetworkName, IpAddr>,
        /// New host ports (see `Service::host_ports`).
        host_ports: BTreeMap<String, u16>,
    },
    /// Creates a task for a slot. Its id comes from a counter in the state.
    CreateTask {
        /// The service.
        service: ServiceKey,
        /// The service's version that the decision is based on.
        version: Version,
        /// The slot.
        slot: u32,
        /// The node that runs the task.
        node: NodeId,
        /// Whether it may start.
        gate: Gate,
        /// The slot's old task, which keeps running until the new one is ready (`order: start-first`).
        #[serde(default)]
        beside: Option<TaskId>,
        /// The slot's old task, which stops once the new one is prepared (see `Task::replaces`).
        #[serde(default)]
        replaces: Option<TaskId>,
    },
    /// Assigns the slots of a service that runs once on each node.
    AssignSlots {
        /// The service.
        service: ServiceKey,
        /// The service's version that the decision is based on.
        version: Version,
        /// The node of each slot.
        nodes: BTreeMap<u32, NodeId>,
        /// See `Service::skipped`.
        skipped: BTreeSet<u32>,
    },
    /// Records the progress of a service's update.
    Update {
        /// The service.
        service: ServiceKey,
        /// The service's version that the decision is based on.
        version: Version,
        /// The result of the update.
        step: UpdateStep,
    },
    /// `orc git`: follows a source, or records its state.
    SetSource {
        /// The source's name.
        name: String,
        /// The change.
        action: Box<SourceAction>,
    },
    /// Records that all services of a stack have reached its newest revision.
    FinishRollout {
        /// The stack.
        stack: StackName,
        /// The number of the revision that the decision is based on.
        revision: u64,
    },
    /// Records that a supervised rollout has failed.
    FailRollout {
        /// The stack.
        stack: StackName,
        /// The number of the revision that the decision is based on.
        revision: u64,
        /// The step.
        step: RolloutStep,
    },
    /// Ends the watch over a revision, or pauses or resumes its rollout.
    Supervise {
        /// The stack.
        stack: StackName,
        /// The number of the revision that the decision is based on.
        revision: u64,
        /// The step.
        step: crate::Supervision,
    },
    /// Allows a task to start.
    OpenGate {
        /// The task.
        task: TaskId,
        /// The task's version that the decision is based on.
        version: Version,
    },
    /// Sets whether another task must take over the slot, see `Task::outdated`.
    SetOutdated {
        /// The task.
        task: TaskId,
        /// The task's version that the decision is based on.
        version: Version,
        /// The new value.
        outdated: bool,
    },
    /// Replaces an outdated task on a lost node with one of the same version on its successor's node.
    RestartElsewhere {
        /// The task.
        task: TaskId,
        /// The task's version that the decision is based on.
        version: Version,
    },
    /// Sets the desired state of a task.
    SetDesired {
        /// The task.
        task: TaskId,
        /// The task's version that the decision is based on.
        version: Version,
        /// The new desired state.
        desired: DesiredState,
    },
    /// Stores records of notifications; `None` removes one.
    RecordNotifications(Vec<(RecordKey, Option<Record>)>),
    /// Deletes an object from the state after everything that belonged to it was removed. Its addresses become free.
    Forget(Forgotten),
    /// Raises the version of the cluster. The logs of earlier releases have it under this name.
    #[serde(rename = "needs_newer_orc")]
    RaiseVersion(crate::ClusterVersion),
}

/// The actions of [`ChangeKind::SetRun`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunAction {
    /// `orc start`: also restarts containers that have exited.
    Start,
    /// `orc stop`, and `orc kill` with grace 0 and its signal.
    Stop(StopOptions),
    /// `orc restart`: stops and starts containers in place.
    Restart(StopOptions),
    /// `orc restart --no-deps`: like `Restart`, but dependents with `restart: true` keep running.
    RestartNoDeps(StopOptions),
    /// `orc rm`: removes stopped containers. A one-off is removed as a whole.
    Remove(StopOptions),
}

/// Creates or removes a network or volume by hand. Created ones belong to [`StackName::standalone`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceAction {
    /// `orc network create`.
    CreateNetwork(Box<NetworkSpec>),
    /// `orc volume create`. An existing volume with the same driver and options does not change.
    CreateVolume(Box<VolumeSpec>),
    /// `orc network rm`. Refused while a service uses the network.
    RemoveNetwork(NetworkName),
    /// `orc volume rm`. Refused while a container or another stack uses the volume.
    RemoveVolume(VolumeName),
    /// `orc secret create`. The content must be stored already.
    CreateFile {
        /// See [`crate::FileKind::key`].
        key: String,
        /// The content.
        file: StoredFile,
    },
    /// `orc secret update`. The services that use the file get the new content, in a revision with this author.
    UpdateFile {
        /// See [`crate::FileKind::key`].
        key: String,
        /// The content.
        file: StoredFile,
        /// The user.
        author: String,
    },
    /// `orc secret rm`. Refused while a service uses the content.
    RemoveFile(String),
    /// Changes where data is.
    Data(crate::DataAction),
    /// Creates or changes the standalone container whose service has this name.
    Container(String, crate::ContainerAction),
    /// Connects a container of a stack to a network until the container is replaced.
    ConnectTask {
        /// The container's task.
        task: TaskId,
        /// The network.
        network: NetworkName,
        /// The settings of the new interface; `None` removes the interface again.
        attachment: Option<Box<crate::Attachment>>,
    },
    /// `orc docker grant`, or with `false` `orc docker revoke`.
    GrantDockerApi(ServiceKey, bool),
    /// Changes the keys for a prefix of image names, in the spelling of [`crate::access::trust::repository`].
    Trust(String, crate::TrustAction),
    /// Changes the settings or the certificates of routes.
    Routes(Box<crate::routes::Action>),
    /// Changes a job, or a target of backups.
    Jobs(Box<crate::jobs::Action>),
}

/// An object that is deleted from the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Forgotten {
    /// A task whose agent has removed everything that belonged to it.
    Task(TaskId),
    /// A slot above the number of replicas, with its addresses.
    Slot(ServiceKey, u32),
    /// A service without tasks.
    Service(ServiceKey),
    /// A network without endpoints.
    Network(NetworkName),
    /// A volume whose data was deleted.
    Volume(VolumeName),
    /// A stack without services, networks and volumes.
    Stack(StackName),
}

/// The reason why a change was refused. A refused change leaves the state as it was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The object has changed since the decision: decide again, based on the current version.
    Stale {
        /// The object, as users know it.
        object: String,
        /// The version that the decision was based on.
        expected: Version,
        /// The current version.
        found: Version,
    },
    /// The object does not exist.
    NotFound {
        /// The object, as users know it.
        object: String,
    },
    /// The request is invalid, or conflicts with something that exists.
    Conflict {
        /// The request, and the reason why it is refused.
        message: String,
        /// Advice for the user.
        hint: Option<String>,
    },
}
