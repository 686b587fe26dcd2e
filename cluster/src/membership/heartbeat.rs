//! Messages between the leader and an agent that never reach the log: heartbeats, questions and leases.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{HostNeed, NodeId, Service, State, TaskId};

/// The label in `deploy.labels` that decides whether a service's tasks are exclusive.
pub(crate) const EXCLUSIVE_LABEL: &str = "orc.exclusive";

/// An agent's sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Milliseconds since the node booted. Its lease counts from here, so it ends earlier than the leader assumes.
    pub uptime_ms: u64,
    /// The result of a [`Notice::Probe`]: the node, and whether its port answered.
    pub probed: Option<(NodeId, bool)>,
    /// Whether the engine is about to stop as planned.
    pub is_stopping: bool,
    /// Whether the last [`Grant`] in this session had the normal length.
    pub has_normal_lease: bool,
}

/// A message of the leader to an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Notice {
    /// The answer to a heartbeat.
    Heard {
        /// Milliseconds until the next heartbeat.
        period_ms: u64,
        /// The new lease, unless the node does not count as ready yet.
        lease: Option<Grant>,
        /// Scales the node's own checks of other nodes.
        timeout: crate::NodeTimeout,
    },
    /// Asks whether the port of a silent node answers.
    Probe(NodeId, SocketAddr),
    /// Asks which of these the node has. It answers in its description.
    Needs(BTreeSet<HostNeed>),
    /// Says which images the node must keep or fetch. It answers with its [`crate::Store`].
    Images(crate::ImageOrders),
    /// Confirms that the leases are extended, so that the engine can stop.
    MayStop,
}

/// The permission to run exclusive tasks. It replaces all earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The tasks.
    pub tasks: BTreeSet<TaskId>,
    /// The end of the lease, on the clock of [`Heartbeat::uptime_ms`].
    pub until_ms: u64,
    /// Whether the lease has the length for a planned stop.
    pub is_extended: bool,
}

/// The lease of a node's exclusive tasks, as far as the scheduler and the next leader must know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lease {
    /// Each heartbeat renews it.
    #[default]
    Normal,
    /// The node may have a long lease, because an engine stopped as planned.
    Extended,
    /// The containers have exited, so their successors may start.
    Expired,
}

impl State {
    /// Returns a task that must be gone before an exclusive service gets its first one, because the service may be its new name.
    #[must_use]
    pub fn removed_exclusive_task(&self, key: &crate::ServiceKey) -> Option<&crate::Task> {
        let is_new = self.tasks_of(key).next().is_none();
        self.service(key)
            .filter(|service| is_new && self.is_exclusive(service))?;
        let services = self.stacks.get(&key.stack)?.services.iter();
        let mut removed = services.filter(|(_, other)| other.removing && self.is_exclusive(other));
        removed.find_map(|(name, _)| {
            let other = crate::ServiceKey::new(&key.stack, name);
            self.tasks_of(&other).find(|task| task.holds_slot())
        })
    }

    /// Returns whether a slot of the service must never run on two nodes at once. Programs with a single replica often
    /// rely on being the only writer of their files.
    #[must_use]
    pub fn is_exclusive(&self, service: &Service) -> bool {
        let spec = &service.spec;
        // Tasks that never move cannot run twice.
        if self.cluster.is_none() || spec.is_global() || spec.one_off.is_some() {
            return false;
        }
        let deploy = spec.compose.deploy.as_ref();
        if let Some(choice) = deploy.and_then(|deploy| deploy.labels.get(EXCLUSIVE_LABEL)) {
            return choice == "true";
        }
        // A name with a template has no volume of its own.
        let declared = |name: &crate::VolumeName| {
            let stacks = self
                .stacks
                .values()
                .filter(|_| crate::has_template(&name.0));
            let mut own =
                stacks.filter(|stack| stack.services.values().any(|other| other.spec == *spec));
            own.find_map(|stack| stack.volumes.values().find(|volume| volume.name == *name))
        };
        let find = |name| {
            self.volumes
                .get(name)
                .map(|volume| &volume.spec)
                .or_else(|| declared(name))
        };
        let mut volumes = spec.volumes.values().filter_map(find);
        // A replacement takes over the address on the LAN, where a node that is only cut off from the managers still uses it.
        let can_move =
            || service.home.is_none() && volumes.clone().all(crate::VolumeSpec::is_remote);
        if self.is_on_lan(service) && can_move() {
            return true;
        }
        let shares_path = spec.writes_to(crate::PathKind::Shared);
        let size = service.size_without_gaps();
        size == 1
            && (shares_path
                || volumes.any(|volume| volume.is_remote() && spec.writes_to_volume(&volume.name)))
    }
}
