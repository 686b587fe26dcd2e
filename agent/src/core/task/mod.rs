//! One task on this node: its goal, its state, and the one next step between them.
//!
//! A task performs one action at a time, its *lane*. Waiting for the container's exit and health checks run beside it.
//! The next step always follows from the goal and the current state, so the goal may change at any time.

mod adopt;
mod advance;
mod checks;
mod container;
pub(super) mod exit;
pub(super) mod health;
mod outcome;
mod pre_start;
mod prepare;
pub(super) mod record;
pub(super) mod restart;
mod status;
pub(super) mod stop;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{
    DesiredState, Gate, Health, NetworkName, Phase, Problem, SentSignal, StopOptions, Task, TaskId,
    TaskStatus, Timestamp, VolumeName,
};
use images::ImageConfig;
use runtime::ContainerConfig;

use super::action::{Action, ActionId};
use super::endpoints::LocalStatus;
use super::shared::RetryState;
use super::sharing::JoinState;
use super::translate::{self, Volumes};
pub(super) use container::{Container, FinishedRun, NetnsState};
use health::Monitor;
use pre_start::PreStart;
use record::{Origin, Record};
use stop::Stop;
pub(super) use volumes::Files;

/// A task on this node.
#[derive(Clone, Debug)]
pub(crate) struct LocalTask {
    pub(super) id: TaskId,
    /// The last assignment, or `None` if the task is not assigned.
    pub(super) task: Option<Task>,
    /// The facts that the container was created from, or will be.
    pub(super) origin: Option<Origin>,
    pub(super) container: Container,
    pub(super) netns: NetnsState,
    /// Whether the interfaces in `netns` must be set again.
    pub(super) has_new_endpoints: bool,
    /// Set if the container has the socket of orc.
    pub(super) docker_api: Option<cluster::ApiUse>,
    pub(super) image: Option<(String, Arc<ImageConfig>)>,
    /// The ids of images that the container mounts, by reference.
    pub(super) mounted_images: BTreeMap<String, String>,
    /// The contents of secrets and configs, by digest.
    pub(super) blobs: BTreeMap<String, Vec<u8>>,
    /// The paths of anonymous volumes and copies of bundles, by name.
    pub(super) own_volumes: Volumes,
    /// The task's own volumes that were removed already.
    pub(super) removed_volumes: Vec<String>,
    /// The state of the tracked files in its mounts.
    pub(super) files: Files,
    /// See `TaskStatus::warning`.
    pub(super) warning: Option<String>,
    pub(super) pre_start: PreStart,
    /// The resources that the container shares with others, once it exists.
    pub(super) join_state: Option<Box<JoinState>>,
    /// Set if the container must be updated before its next start. After a reboot, for example, its secrets are
    /// lost, because they were only in memory.
    pub(super) stale_config: Option<Box<ContainerConfig>>,
    pub(super) record: Record,
    /// Whether the store has a record of this task.
    pub(super) record_saved: bool,
    /// Whether the saved record describes the next start.
    pub(super) start_recorded: bool,
    /// The generation for which the host was found to have everything that a start needs.
    pub(super) checked_generation: u64,
    /// The first update of names and ports that reserves the host ports of a successor. When it is applied, port
    /// conflicts are known.
    pub(super) reservation_update: Option<u64>,
    /// The generation of the last completed start.
    pub(super) started_generation: u64,
    pub(super) in_progress: Option<(ActionId, Step)>,
    /// Whether the action in progress takes unusually long.
    pub(super) is_slow: bool,
    pub(super) watch: Option<ActionId>,
    pub(super) probe: Option<(ActionId, Timestamp)>,
    pub(super) monitor: Option<Monitor>,
    /// Whether a running container was found, and its last known health has not been assigned yet.
    pub(super) adopted: bool,
    /// When the container was found stopped; reset by its next start.
    pub(super) found_stopped_at: Option<Timestamp>,
    /// Whether the container is being restarted because it is unhealthy.
    pub(super) restarting_unhealthy: bool,
    /// The number of `post_start` hooks that were run since the last start.
    pub(super) hooks_done: usize,
    /// How a `post_start` hook failed.
    pub(super) hook_failure: Option<String>,
    pub(super) stop: Option<Stop>,
    /// The last signal that was sent to the main process.
    pub(super) signal: Option<SentSignal>,
    pub(super) retry: Option<RetryState>,
    /// Why a network, volume or other container that the task needs is not ready.
    pub(super) blocked: Option<Problem>,
    pub(super) phase: Phase,
    /// The status that the manager has.
    pub(super) reported: TaskStatus,
    /// When to reconcile the task again.
    pub(super) wake: Option<Timestamp>,
}

/// A step of a task's lane.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    Pull,
    PullMounted(String),
    Fetch(String),
    OwnVolume(String),
    CheckOut(Files),
    Netns,
    Attach,
    Dns,
    Create,
    Check,
    Refresh,
    SaveRecord(Record),
    Start,
    PreStartImage,
    PreStart,
    StopPreStart,
    PostStart,
    PreStop,
    Signal,
    Kill,
    RemoveContainer,
    RemoveNetns,
    RemoveOwnVolume(String),
    DeleteRecord,
}

/// The state that the agent drives a task towards.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Goal {
    /// There are no assignments yet.
    Unknown,
    Removed(StopOptions),
    Stopped(StopOptions),
    Prepared,
    Running,
}

/// The result of looking for the next step: `Ok` if the goal is reached, or an error with the next action, or with
/// `None` if the task must wait. This way, `?` continues with later steps only when the earlier ones are complete.
pub(super) type Todo = Result<(), Option<(Step, Action)>>;

impl LocalTask {
    /// Creates a task of which nothing exists on this node.
    pub(crate) fn new(id: TaskId) -> LocalTask {
        LocalTask {
            id,
            task: None,
            origin: None,
            container: Container::Absent,
            netns: NetnsState::Absent,
            has_new_endpoints: false,
            docker_api: None,
            image: None,
            mounted_images: BTreeMap::new(),
            blobs: BTreeMap::new(),
            own_volumes: Volumes::new(),
            removed_volumes: Vec::new(),
            files: Files::Missing,
            warning: None,
            pre_start: PreStart::default(),
            join_state: None,
            stale_config: None,
            record: Record::default(),
            record_saved: false,
            start_recorded: false,
            checked_generation: 0,
            reservation_update: None,
            started_generation: 0,
            in_progress: None,
            is_slow: false,
            watch: None,
            probe: None,
            monitor: None,
            adopted: false,
            found_stopped_at: None,
            restarting_unhealthy: false,
            hooks_done: 0,
            hook_failure: None,
            signal: None,
            stop: None,
            retry: None,
            blocked: None,
            phase: Phase::Assigned,
            reported: TaskStatus::default(),
            wake: None,
        }
    }

    pub(crate) fn has_container(&self) -> bool {
        self.container != Container::Absent
    }

    /// Returns whether nothing of the task is left on this node.
    pub(crate) fn is_gone(&self) -> bool {
        self.phase == Phase::Removed
    }

    pub(super) fn goal(&self, synced: bool) -> Goal {
        let Some(task) = &self.task else {
            return if synced {
                Goal::Removed(StopOptions::default())
            } else {
                Goal::Unknown
            };
        };
        match (&task.desired, &task.gate) {
            (DesiredState::Remove(options), _) => Goal::Removed(options.clone()),
            (DesiredState::Stop(options), _) => Goal::Stopped(options.clone()),
            (DesiredState::Run, Gate::Held) => Goal::Prepared,
            (DesiredState::Run, Gate::Open) => Goal::Running,
        }
    }

    /// Returns whether names and ports may lead to the container.
    pub(crate) fn endpoint_status(&self) -> LocalStatus {
        let running = self.is_alive() && self.stop.is_none();
        let should_run = self
            .task
            .as_ref()
            .is_some_and(|task| task.desired == DesiredState::Run);
        let is_healthy = self
            .monitor
            .as_ref()
            .is_none_or(|monitor| *monitor.state() == Health::Healthy);
        // As in Docker, the ports of a standalone container do not wait for its health.
        let is_standalone = self
            .task
            .as_ref()
            .is_some_and(|task| task.spec.standalone().is_some());
        let is_serving =
            (is_healthy || is_standalone) && !self.is_paused() && self.next_hook().is_none();
        LocalStatus {
            running,
            ready: running && should_run && is_serving,
        }
    }

    /// Returns the networks and volumes that the task uses or will use.
    pub(crate) fn used_resources(&self) -> (BTreeSet<NetworkName>, BTreeSet<VolumeName>) {
        if self.is_gone() {
            return Default::default();
        }
        let origin = self.origin.as_ref();
        let task = self.task.as_ref();
        let networks = origin
            .into_iter()
            .flat_map(|origin| origin.networks.clone());
        let assigned = task.into_iter().flat_map(translate::networks);
        let volumes = origin.into_iter().flat_map(|origin| origin.volumes.clone());
        let mounted = task
            .into_iter()
            .flat_map(|task| task.spec.volumes.values().cloned());
        (
            networks.chain(assigned).collect(),
            volumes.chain(mounted).collect(),
        )
    }

    /// Notes that the action of [`LocalTask::next`] has begun.
    pub(crate) fn begin(&mut self, id: ActionId, step: Step) {
        (self.in_progress, self.is_slow) = (Some((id, step)), false);
    }

    /// Returns whether the container's main process is alive.
    pub(super) fn is_alive(&self) -> bool {
        matches!(
            self.container,
            Container::Running {
                main_process_exited: false,
                ..
            }
        )
    }

    /// Returns whether the container runs, and nothing waits for its exit yet.
    pub(crate) fn needs_watch(&self) -> bool {
        matches!(self.container, Container::Running { .. }) && self.watch.is_none()
    }
}
