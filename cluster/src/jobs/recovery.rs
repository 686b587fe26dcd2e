//! The progress of `orc cluster restore --from`, which restores the state first and then each service's data.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{BACKUP, JobKey, RESTORE};
use crate::{NodeId, NodeState, ServiceKey, State, Suspension, Timestamp};

/// The arguments and the work of a site's restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    /// The location of the target.
    pub location: String,
    /// The time before which the backups must have been made.
    pub at: Option<Timestamp>,
    pub is_drill: bool,
    pub began_at: Timestamp,
    /// The nodes of the original, which must be removed.
    pub nodes: BTreeSet<NodeId>,
    /// The services whose data must be restored.
    pub services: BTreeSet<ServiceKey>,
    /// The services that start from their tag, because the backup does not say which image they ran.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unpinned: BTreeSet<ServiceKey>,
}

impl State {
    /// Prepares a state from a target for the restore of its site.
    pub fn begin_recovery(&mut self, location: &str, at: Option<Timestamp>, now: Timestamp) {
        let backups = self
            .jobs
            .keys()
            .filter(|key| key.name == BACKUP && self.repository_name(&key.service).is_some());
        self.restored_site.recovery = Some(Recovery {
            location: location.to_owned(),
            at,
            is_drill: self.is_drill(),
            began_at: now,
            nodes: self.nodes.keys().copied().collect(),
            services: backups.map(|key| key.service.clone()).collect(),
            unpinned: BTreeSet::new(),
        });
        if at.is_some() && !self.is_drill() {
            self.suspend_sources(now);
        }
        // This state cannot know that the run which saved it has succeeded.
        for target in self.targets.keys() {
            if let Some(job) = self
                .jobs
                .get_mut(&JobKey::of_target(target))
                .filter(|job| job.running.is_some())
            {
                job.history.clear();
            }
        }
    }

    /// Keeps newer commits away from old data. One of them may be the reason for going back.
    fn suspend_sources(&mut self, now: Timestamp) {
        for (_, source) in self.sources.select_mut(|source| !source.is_ending()) {
            source.suspension = Some(Suspension {
                by: "orc".to_owned(),
                at: now,
                until: None,
                reason: "orc cluster restore --at".to_owned(),
            });
        }
    }

    /// Returns whether the restore of the site has yet to begin the restore of a service's backup. A failed attempt ends
    /// that, because only a commit may be able to repair its cause.
    pub(crate) fn awaits_recovery(&self, key: &ServiceKey) -> bool {
        let Some(recovery) = &self.restored_site.recovery else {
            return false;
        };
        let job = |name| self.jobs.get(&JobKey::new(key, name));
        let has_backup = job(BACKUP).is_some_and(|job| job.last_success.is_some());
        let mut restores = job(RESTORE).into_iter().flat_map(|job| &job.history);
        let was_tried = restores.any(|run| run.began_at >= recovery.began_at);
        // The original's nodes count as up until the command has removed them.
        let is_lost = |id: NodeId| {
            recovery.nodes.contains(&id)
                && (self.nodes.get(&id)).is_none_or(|node| node.state != NodeState::Ready)
        };
        has_backup && !was_tried && self.node_with_data(key).is_some_and(is_lost)
    }

    /// Returns the services that a restore job's failed run has left stopped, and that nobody has changed since.
    pub(crate) fn left_stopped_by(&self, job: &JobKey) -> Vec<ServiceKey> {
        let applies = !self.is_rolling_back(&job.service.stack);
        let run = self
            .jobs
            .get(job)
            .filter(|_| applies)
            .and_then(|job| job.failure());
        let Some((run, (_, ended_at))) = run.and_then(|run| Some((run, run.end?))) else {
            return Vec::new();
        };
        let is_left = |key: &&ServiceKey| {
            self.service(key).is_some_and(|service| {
                service.changed_at <= ended_at && service.run != crate::RunState::Started
            })
        };
        run.stopped.iter().filter(is_left).cloned().collect()
    }

    /// Returns what is left to do. A service that may have new data on this site is never restored again.
    pub(super) fn remaining_recovery(&self) -> Option<Recovery> {
        let mut recovery = self.restored_site.recovery.clone()?;
        recovery.services.retain(|key| {
            let Some(restore) = self.jobs.get(&JobKey::new(key, RESTORE)) else {
                return false;
            };
            let mut runs = restore.history.iter().chain(&restore.last_success);
            let was_restored = runs.any(|run| {
                run.began_at >= recovery.began_at
                    && run.restore.phase == super::RestorePhase::Starting
            });
            let is_on_lost_node = self
                .node_with_data(key)
                .is_some_and(|node| recovery.nodes.contains(&node) && !self.is_up(node));
            // A database stays stopped if its dump could not be loaded.
            let is_half_restored = self
                .left_stopped_by(&JobKey::new(key, RESTORE))
                .contains(key);
            !was_restored && (is_on_lost_node || is_half_restored)
        });
        recovery
            .nodes
            .retain(|node| self.nodes.contains_key(node) && !self.is_up(*node));
        Some(recovery)
    }
}
