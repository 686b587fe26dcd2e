//! The inputs and outputs of the agent's core, all of them plain values.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ::core::net::IpAddr;
use cluster::feed::Received;
pub use cluster::view::Report;
use cluster::view::{Assignments, AssignmentsDelta};
use cluster::{NetworkName, Probe, TaskId, Timestamp};
use images::{ImageConfig, PullPolicy};
use overlay_net::{BalancerSpec, Conflict, DnsView, EndpointSpec, NetworkSpec, ZoneChanges};
use runtime::{ContainerConfig, ExecConfig, Exit, Found, PreStartCommand, Started};

use super::task::record::Record;

/// Identifies an action in this run of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionId(pub u64);

/// An event that the core reacts to.
#[derive(Clone, Debug)]
pub enum Input {
    /// The objects that an earlier run of the agent left on the node. This must be the first input, and comes
    /// only once.
    Found(Box<Inventory>),
    /// New assignments.
    Assigned(Box<Update>),
    /// An action completed.
    Done(ActionId, Result<Outcome, Failure>),
    /// The main process of the container that this [`Action::Watch`] waits for exited. The exit
    /// code follows with the outcome of the action.
    MainProcessExited(ActionId),
    /// The action takes unusually long, not counting the time in which it was queued.
    Slow(ActionId),
    /// A task's container was paused, or unpaused.
    Paused(TaskId, bool),
    /// A user sent a signal to the main process of a task's container.
    Signalled(TaskId, i32),
    /// Docker's API has refused this request of a task's container.
    Refused(TaskId, String),
    /// Why a container's output does not reach its log collector, or `None` if it does again.
    LogWarning(TaskId, Option<String>),
    /// These exclusive tasks may start within this number of milliseconds.
    Leased(BTreeSet<TaskId>, u64),
    /// No manager is in reach, and these nodes do not answer either.
    Unreachable(BTreeSet<cluster::NodeId>),
    /// The system clock was set. Timers ignore that, but statuses have the time of day.
    ClockSet(cluster::ClockOffset),
    /// The leader has new weights, or the last ones are stale.
    Weights(cluster::load::Weights),
    /// The parent interface of a `macvlan` or `ipvlan` network has appeared.
    ParentAppeared,
    /// The host goes down. All containers must stop, and this agent starts no more.
    ShutDown,
    /// The time of the last [`Output::WakeAt`] has come. It does no harm to send this early or
    /// repeatedly.
    Wake,
}

/// Assignments and their source.
#[derive(Clone, Debug)]
pub enum Update {
    /// Assignments stored on this node, used until a manager is connected. They never cause a
    /// removal.
    Remembered(Assignments),
    /// The complete assignments from a manager.
    Complete(Assignments),
    /// Changed assignments from a manager.
    Delta(AssignmentsDelta),
}

impl From<Received> for Update {
    fn from(received: Received) -> Self {
        match received {
            Received::Complete(all) => Self::Complete(all),
            Received::Delta(delta) => Self::Delta(delta),
        }
    }
}

/// The objects that exist on the node.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The containers that the runtime found.
    pub containers: Vec<Found>,
    /// The ids of network namespaces, which are those of their tasks.
    pub netns: Vec<String>,
    /// Networks that have a bridge.
    pub networks: Vec<NetworkName>,
    /// The records that [`Action::SaveRecord`] saved.
    pub records: BTreeMap<TaskId, Record>,
}

/// Something that the caller must do.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "outputs are handled at once, not stored"
)]
pub enum Output {
    /// Perform this action, then send [`Input::Done`]. Actions run concurrently.
    Do(ActionId, Action),
    /// Change DNS names of a network.
    Zone(NetworkName, ZoneChanges),
    /// Replace what a task can resolve. `None` removes its view.
    View(TaskId, Option<DnsView>),
    /// Replaces the routes of this node's proxies.
    Routes(Arc<super::RoutePlan>),
    /// Send this report to the manager.
    Report(Report),
    /// Send [`Input::Wake`] at this time. It replaces the time of the previous output.
    WakeAt(Timestamp),
    /// Request the complete assignments from the manager, because a delta did not match.
    Resync,
}

/// One call of the runtime, the network, the agent's store or the manager.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Pulls an image. Results in [`Outcome::Image`].
    PullImage {
        /// The reference, as in the Compose file.
        reference: String,
        /// Decides whether the registry is contacted.
        policy: PullPolicy,
        /// The name under which the image will run, if that may need a signature.
        signed_as: Option<String>,
        /// Whether a manager's newer image of this name replaces the one on this node.
        takes_newest: bool,
        /// The stack that needs it, and may have a login for its registry.
        stack: Box<cluster::StackName>,
    },
    /// Downloads a secret or config from the manager. Results in [`Outcome::Blob`].
    FetchBlob {
        /// The SHA-256 digest of the content.
        digest: String,
    },
    /// Creates a network's bridge, or updates it to match its spec.
    EnsureNetwork(Box<NetworkSpec>),
    /// Removes a network's bridge.
    RemoveNetwork(NetworkName),
    /// Creates a volume with these labels unless it exists. Results in [`Outcome::Path`].
    EnsureVolume(String, BTreeMap<String, String>),
    /// Creates a volume from these parts of a bundle unless it exists. Results in [`Outcome::Path`].
    CopyBundle(String, Vec<String>),
    /// Finds a volume that must exist, with this id if there is one. Results in [`Outcome::Path`].
    FindVolume { name: String, id: Option<String> },
    /// Reads the id of a volume. Results in [`Outcome::VolumeId`].
    IdentifyVolume { name: String },
    /// Checks that mounts have not lost their data. May result in [`Outcome::Warning`].
    CheckData(Box<super::CheckData>),
    /// Remembers the directories of mounts for that check. Never fails, and may result in [`Outcome::Shared`].
    RecordData(super::RecordData),
    /// Waits for a while for the first write to any of these volumes, by a container that has started at this time.
    /// Results in [`Outcome::Written`].
    AwaitWrite(Vec<cluster::VolumeName>, cluster::Timestamp),
    /// Updates the tracked files of mounts. Results in [`Outcome::Saved`].
    CheckOut(Box<CheckOut>),
    /// Deletes a volume and its data. Succeeds if it does not exist.
    RemoveVolume(String),
    /// Removes a volume, and moves its files to the trash.
    TrashVolume(String, cluster::TrashOwner),
    /// Creates the task's network namespace unless it exists. Some back ends need the host name for that. Results in
    /// [`Outcome::Path`].
    CreateNetns(TaskId, String, Option<runtime::UserNamespace>),
    /// Removes the task's network namespace, interfaces and DNS server.
    RemoveNetns(TaskId),
    /// Replaces the interfaces in the task's network namespace.
    Attach(TaskId, Vec<EndpointSpec>),
    /// Starts the DNS server in the task's network namespace.
    ServeDns { task: TaskId, is_running: bool },
    /// Creates the task's interfaces in `macvlan` and `ipvlan` networks.
    ConnectLans(TaskId),
    /// Removes those interfaces.
    DisconnectLans(TaskId),
    /// Creates the task's container, or updates one that is not running.
    CreateContainer(Box<ContainerConfig>),
    /// Checks that the task's container can start. The flag says that nothing prepares its mounted files before that.
    Check(TaskId, bool),
    /// Starts the container. Results in [`Outcome::Started`].
    Start(TaskId),
    /// Waits for the container to exit. Sends [`Input::MainProcessExited`] as soon as the main
    /// process is dead, and results in [`Outcome::Exited`] when the exit code is known.
    Watch(TaskId),
    /// Does the same for a container of the proxy, and sends it the routes meanwhile.
    WatchProxy(TaskId),
    /// Like `Watch`, and serves the socket of the shared dashboard meanwhile.
    WatchDashboard(TaskId),
    /// Waits until a process has no connection from these proxies, but at most some milliseconds.
    Drain(u32, BTreeSet<IpAddr>, u64),
    /// Sends a signal to the container's main process.
    Signal(TaskId, i32),
    /// Kills all processes of the container.
    Kill(TaskId),
    /// Removes a stopped container and its files. With an author, its log is kept.
    RemoveContainer(TaskId, Option<Box<super::LogAuthor>>),
    /// Runs a health check in the container. Results in [`Outcome::Probed`].
    RunCheck(TaskId, Box<ExecConfig>),
    /// Probes the container from outside. Results in [`Outcome::Probed`].
    Probe(TaskId, Box<ProbeRequest>),
    /// Checks whether the container with this PID listens on any of these TCP ports. Results in [`Outcome::Listening`].
    FindListener(u32, std::collections::BTreeSet<u16>),
    /// Runs a lifecycle hook in the container. Results in [`Outcome::Probed`].
    Hook(TaskId, Box<ExecConfig>),
    /// Runs a `pre_start` command in its own container before the task's container starts. Results
    /// in [`Outcome::Exited`].
    RunPreStart(TaskId, Box<PreStartCommand>),
    /// Stops the command of [`Action::RunPreStart`].
    StopPreStart(TaskId),
    /// Replaces the load balancer's virtual addresses and ports. Results in [`Outcome::Balanced`].
    SetBalance(Box<BalancerSpec>),
    /// Saves the task's record durably, or deletes it.
    SaveRecord(TaskId, Option<Record>),
}

/// A health check from outside the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeRequest {
    /// The container's address.
    pub address: IpAddr,
    /// The request to send.
    pub probe: Probe,
    /// The time limit in milliseconds.
    pub timeout_ms: u64,
}

/// The result of an action.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The action succeeded without a result.
    Done,
    /// The pulled image.
    Image {
        /// The image's id.
        id: String,
        /// The image's defaults for containers.
        config: Arc<ImageConfig>,
    },
    /// The content of a secret or config.
    Blob(Vec<u8>),
    /// The path of the created object.
    Path(PathBuf),
    /// The id of a volume, or `None` if it does not exist.
    VolumeId(Option<String>),
    /// The new paths of files that containers had written, and a commit has replaced.
    Saved(Vec<PathBuf>),
    /// The action succeeded with a warning for the user.
    Warning(String),
    /// The directories at paths on shared storage.
    Shared(Vec<(String, cluster::Directory)>),
    /// The container was created with the socket of orc.
    HasApiSocket,
    /// The container was started.
    Started(Started),
    /// The container exited.
    Exited(Exit),
    /// The health check or hook exited.
    Probed(CheckOutput),
    /// Whether a container has written to a volume.
    Written(bool),
    /// Whether the container listens.
    Listening(bool),
    /// Host ports that could not be published.
    Balanced(Vec<Conflict>),
}

/// The result of a health check or hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckOutput {
    /// The exit code; 0 means success.
    pub code: i32,
    /// Whether it was killed because it took too long.
    pub timed_out: bool,
    /// Its output, truncated to [`crate::limits::HEALTH_OUTPUT_BYTES`].
    pub output: String,
}

/// Why an action failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The operation, its object and the causes, for users.
    pub message: String,
    /// Whether a retry can help.
    pub kind: FailureKind,
}

/// The consequence of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// A retry may succeed.
    Transient,
    /// A retry cannot succeed.
    Permanent,
    /// The container's program could not be executed, which counts as an exit with this code (127
    /// or 126).
    Command(i32),
    /// The container or image does not exist, or the container does not run.
    Gone,
    /// Another server has the files of the container's database.
    InUse,
    /// The back end has lost the network namespace of the container.
    NetnsGone,
}

/// The arguments of [`Action::CheckOut`].
#[derive(Clone, Debug, PartialEq)]
pub struct CheckOut {
    /// The task that mounts the files.
    pub task: TaskId,
    /// The id of its image.
    pub image: String,
    /// Its user, unless that is the one of the image.
    pub user: Option<String>,
    /// The mounts.
    pub mounts: Vec<TrackedMount>,
    /// Whether paths that exist stay as they are, because the old version may still use them.
    pub only_missing: bool,
}

/// A mount in which tracked files are beside those of containers.
#[derive(Clone, Debug, PartialEq)]
pub struct TrackedMount {
    /// The name of its volume.
    pub volume: String,
    /// Its path in that volume.
    pub path: PathBuf,
    /// The name of the volume with the committed files.
    pub source: String,
    /// The parts of their bundle.
    pub parts: Vec<String>,
    /// Whether `volume` was created as a copy of that bundle.
    pub is_original: bool,
    /// Whether the task can write to it.
    pub is_writable: bool,
}
