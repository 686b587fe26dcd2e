//! Decides what this node does next.
//!
//! ```text
//! Assigned ─────────┐                    ┌─► Do(action)   one lane per task (`task`), one per network or volume
//! Done ─────────────┤                    │
//! MainProcessExited ┼─► reconcile what ──┼─► Zone, View   names (`endpoints`)
//! Found ────────────┤   was touched      ├─► Report       what the manager does not know yet
//! Wake ─────────────┘                    └─► WakeAt       the earliest of all timers
//! ```
//!
//! Invariant: this module is pure. [`AgentCore::step_all`] takes inputs and the time, and returns actions and reports.
//! Invariant: only objects that an input touched are reconciled. Each step follows from the assignments and the
//! current state, never from an earlier plan.

mod action;
mod action_text;
mod context;
mod data_check;
mod endpoints;
mod intake;
mod reconcile;
mod recover;
mod shared;
mod sharing;
mod shutdown;
mod stacks;
mod task;
#[cfg(test)]
mod tests;
mod timers;
pub(crate) mod translate;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::view::Assignments;
use cluster::{NetworkName, NodeId, RemovedResources, ServiceKey, TaskId, Timestamp, VolumeName};
use overlay_net::NetworkSpec;

pub use action::{
    Action, ActionId, CheckOut, CheckOutput, Failure, FailureKind, Input, Inventory, Outcome,
    Output, ProbeRequest, Report, TrackedMount, Update,
};
pub use data_check::{CheckData, DataDisk, DataRecord, RecordData, Recorded};
pub(crate) use data_check::{Loss, is_same, missing_disk};
pub use endpoints::routes::RoutePlan;
pub use task::record::{LogAuthor, ORIGIN_LABEL, Origin, Record};

use endpoints::LocalStatus;
use endpoints::sync::{EndpointSync, PortProblem};
use shared::Shared;
use sharing::SharingState;
use task::LocalTask;
use timers::Timers;

/// The state of the agent.
#[derive(Clone, Debug)]
pub struct AgentCore {
    node: NodeId,
    assigned: Option<Assignments>,
    /// Whether a manager has sent the complete assignments since the agent started.
    synced: bool,
    /// The exclusive tasks with a lease, and until when they may start.
    leased: (BTreeSet<TaskId>, Timestamp),
    /// See [`Input::ClockSet`].
    clock: cluster::ClockOffset,
    /// See [`Input::Unreachable`].
    unreachable: BTreeSet<NodeId>,
    weights: cluster::load::Weights,
    tasks: BTreeMap<TaskId, LocalTask>,
    networks: BTreeMap<NetworkName, Shared<NetworkSpec>>,
    volumes: BTreeMap<VolumeName, Shared<PathBuf>>,
    /// Networks whose bridge was created by an earlier run of the agent.
    left_networks: BTreeSet<NetworkName>,
    endpoint_sync: EndpointSync,
    /// The status of tasks in the next update of names and ports.
    local: BTreeMap<TaskId, LocalStatus>,
    port_problems: BTreeMap<ServiceKey, PortProblem>,
    /// Tasks that wait for an update of names and ports: for the first one without them, or with their ports.
    awaiting_endpoints: BTreeSet<TaskId>,
    /// Tasks that started or became ready, with the first update of names and ports that includes them. Their status is
    /// reported when it is applied, because users may connect as soon as they read the status.
    held_reports: BTreeMap<TaskId, u64>,
    /// Running containers from an earlier run of the agent whose interfaces are not declared yet. The first update of
    /// the load balancer waits for them, because it replaces the existing rules.
    adopting: BTreeSet<TaskId>,
    /// Dead containers from an earlier run of the agent that were not started since.
    recovering: BTreeSet<TaskId>,
    /// Tasks that use namespaces or mounts of another container.
    sharing_tasks: BTreeSet<TaskId>,
    /// The last state of each task for those that share with it. Empty if no task shares anything.
    sharing_states: BTreeMap<TaskId, SharingState>,
    shutdown: Option<shutdown::Shutdown>,
    /// The volumes whose id was read since the manager asked for it.
    identified: BTreeSet<VolumeName>,
    /// Removed networks and volumes that were not reported yet.
    removed: RemovedResources,
    owners: BTreeMap<ActionId, Owner>,
    /// The number of actions so far.
    actions: u64,
    touched: Touched,
    timers: Timers<Key>,
    next_wake: Option<Timestamp>,
}

/// The object that a timer belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Task(TaskId),
    Network(NetworkName),
    Volume(VolumeName),
    Endpoints,
}

/// The object that an action belongs to.
#[derive(Clone, Debug)]
enum Owner {
    Lane(TaskId),
    Watch(TaskId),
    Probe(TaskId),
    Scan(TaskId),
    WriteWatch(TaskId),
    /// With the spec that the network will have.
    Network(NetworkName, Option<NetworkSpec>),
    Volume(VolumeName),
    VolumeId(VolumeName),
    Endpoints,
}

/// Objects to reconcile.
#[derive(Clone, Debug, Default)]
struct Touched {
    tasks: BTreeSet<TaskId>,
    networks: BTreeSet<NetworkName>,
    volumes: BTreeSet<VolumeName>,
    /// Tasks whose status may differ from what the manager knows.
    reports: BTreeSet<TaskId>,
}

impl AgentCore {
    /// Creates an agent that knows nothing yet. Its first input must be [`Input::Found`].
    #[must_use]
    pub fn new(node: NodeId) -> AgentCore {
        AgentCore {
            node,
            assigned: None,
            synced: false,
            leased: Default::default(),
            clock: Default::default(),
            unreachable: BTreeSet::new(),
            weights: BTreeMap::new(),
            tasks: BTreeMap::new(),
            networks: BTreeMap::new(),
            volumes: BTreeMap::new(),
            left_networks: BTreeSet::new(),
            endpoint_sync: EndpointSync::default(),
            local: BTreeMap::new(),
            port_problems: BTreeMap::new(),
            awaiting_endpoints: BTreeSet::new(),
            held_reports: BTreeMap::new(),
            adopting: BTreeSet::new(),
            recovering: BTreeSet::new(),
            sharing_tasks: BTreeSet::new(),
            sharing_states: BTreeMap::new(),
            shutdown: None,
            identified: BTreeSet::new(),
            removed: RemovedResources::default(),
            owners: BTreeMap::new(),
            actions: 0,
            touched: Touched::default(),
            timers: Timers::new(),
            next_wake: None,
        }
    }

    /// Handles one input.
    pub fn step(&mut self, input: Input, now: Timestamp) -> Vec<Output> {
        self.step_all([input], now)
    }

    /// Handles several inputs at once, so that their effects are decided and reported together.
    pub fn step_all(
        &mut self,
        inputs: impl IntoIterator<Item = Input>,
        now: Timestamp,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        for input in inputs {
            self.handle(input, now, &mut outputs);
        }
        self.reconcile(now, &mut outputs);
        outputs
    }

    /// Returns the published ports that only the other nodes of the cluster serve, with the reasons.
    #[must_use]
    pub fn port_problems_of_node(&self) -> Vec<String> {
        match &self.assigned {
            Some(assigned) if assigned.nodes.len() > 1 => self.endpoint_sync.node_problems(),
            _ => Vec::new(),
        }
    }
}
