//! Collects what a task needs to know about everything else on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::view::Assignments;
use cluster::{NetworkName, Timestamp, VolumeName};
use overlay_net::NetworkSpec;

use super::AgentCore;
use super::endpoints::NodeView;
use super::shared::Shared;
use super::sharing::Sharing;
use super::shutdown::Shutdown;
use super::task::{Container, Goal, LocalTask};

/// The state outside of a task that its decisions depend on.
#[derive(Debug)]
pub(crate) struct TaskContext<'a> {
    /// Whether a manager has sent the complete assignments. Only then are unassigned tasks removed.
    pub(super) synced: bool,
    pub(super) assigned: Option<&'a Assignments>,
    /// The other tasks on this node.
    pub(super) tasks: &'a BTreeMap<cluster::TaskId, LocalTask>,
    pub(super) networks: &'a BTreeMap<NetworkName, Shared<NetworkSpec>>,
    pub(super) volumes: &'a BTreeMap<VolumeName, Shared<PathBuf>>,
    /// A copy of a bundle that must be removed with the task.
    pub(super) unused_copy: Option<String>,
    /// Whether another task of the service is ready.
    pub(super) has_ready_peers: bool,
    /// Whether the task was found dead, and must wait for its dependencies to recover first.
    pub(super) waits_for_recovery: bool,
    pub(super) sharing: Sharing,
    pub(super) shutdown: Option<&'a Shutdown>,
    /// The time from which the task cannot start, if it needs a lease.
    pub(super) lease_end: Option<Timestamp>,
    /// Whether the first replica of the service has run the `pre_start` steps that run once per service.
    pub(super) first_replica_done: bool,
    /// The number of the last applied update of names and ports, see `endpoints::sync`.
    pub(super) applied_update: u64,
    /// The number of the next update of names and ports.
    pub(super) next_update: u64,
}

impl TaskContext<'_> {
    /// Returns the name of an image if it needs a signature.
    pub(super) fn signed(&self, name: Option<&str>) -> Option<String> {
        let (name, mut prefixes) = (name?, self.assigned?.trusted.iter());
        (prefixes.any(|prefix| cluster::trust::covers(prefix, name))).then(|| name.to_owned())
    }
}

impl AgentCore {
    pub(super) fn context(&self, local: &LocalTask) -> TaskContext<'_> {
        let is_removing = matches!(local.goal(self.synced), Goal::Removed(_));
        TaskContext {
            synced: self.synced,
            assigned: self.assigned.as_ref(),
            tasks: &self.tasks,
            networks: &self.networks,
            volumes: &self.volumes,
            unused_copy: is_removing.then(|| self.unused_copy(local)).flatten(),
            has_ready_peers: local.endpoint_status().running && self.has_ready_peers(local),
            waits_for_recovery: self.waits_for_recovery(local),
            sharing: self.sharing(local),
            shutdown: self.shutdown.as_ref(),
            lease_end: self.lease_end(local),
            first_replica_done: self.first_replica_done(local),
            applied_update: self.endpoint_sync.applied(),
            next_update: self.endpoint_sync.next(),
        }
    }

    fn lease_end(&self, local: &LocalTask) -> Option<Timestamp> {
        // The last node of a cluster keeps its tasks when it leaves.
        let needs_lease =
            local.task.as_ref()?.exclusive && !self.assigned.as_ref()?.nodes.is_empty();
        let (tasks, end) = &self.leased;
        needs_lease.then(|| {
            if tasks.contains(&local.id) {
                *end
            } else {
                Timestamp(0)
            }
        })
    }

    /// Returns a task's copy of a bundle that no other task needs.
    fn unused_copy(&self, local: &LocalTask) -> Option<String> {
        let needs_copies = |other: &&LocalTask| {
            other.container != Container::Absent
                || !matches!(other.goal(self.synced), Goal::Removed(_))
        };
        local.copies().into_iter().find(|name| {
            let mut others = self.tasks.values().filter(needs_copies);
            !others.any(|other| other.copies().contains(name))
        })
    }

    fn has_ready_peers(&self, local: &LocalTask) -> bool {
        let Some(task) = &local.task else {
            return false;
        };
        self.with_view(|view| view.has_ready_peers(&task.service, local.id))
            .unwrap_or(false)
    }

    /// Calls `read` with this node's view of all services. Returns `None` before the first assignments.
    pub(super) fn with_view<R>(&self, read: impl FnOnce(&NodeView<'_>) -> R) -> Option<R> {
        let networks: BTreeSet<NetworkName> = self
            .networks
            .iter()
            .filter(|(_, network)| network.ready().is_some())
            .map(|(name, _)| name.clone())
            .collect();
        let assigned = self.assigned.as_ref()?;
        Some(read(&NodeView {
            assigned,
            node: self.node,
            local: &self.local,
            unreachable: &self.unreachable,
            weights: &self.weights,
            networks: &networks,
        }))
    }
}
