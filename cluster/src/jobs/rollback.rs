//! The record of `orc rollback --with-data`. The leader carries it out, so it does not depend on the command.
//!
//! It is separate from the backup jobs, because the revision that the rollback returns to may not declare them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Run, Snapshot};
use crate::{ApplyStack, NodeId, Timestamp};

/// The current or last rollback with data of a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rollback {
    /// `None` once the rollback has ended.
    pub plan: Option<RollbackPlan>,
    pub status: RollbackStatus,
}

/// What a rollback restores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RollbackPlan {
    pub revision: u64,
    /// The request that applies that revision.
    pub request: ApplyStack,
    /// The backups to restore, by service.
    pub backups: BTreeMap<String, Snapshot>,
}

/// The progress of a rollback. It contains no specs, so read-only keys may see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollbackStatus {
    pub revision: u64,
    pub began_at: Timestamp,
    /// The services to start when the rollback ends. After a failure with mixed data, the services that are still
    /// stopped; deployments are refused until there are none.
    pub stopped: BTreeSet<String>,
    /// The restores that have begun, by service. The old revision may lack the jobs, so their results are copied here.
    pub restores: BTreeMap<String, Run>,
    /// Whether the old revision has been applied without starting it.
    pub is_prepared: bool,
    /// Whether code and data may belong to different revisions, so that a failure must leave the stack stopped.
    pub is_mixed: bool,
    pub ended_at: Option<Timestamp>,
    pub failure: Option<String>,
}

/// A step of a rollback. The first comes from a user, and the others from the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollbackStep {
    /// Stops the stack, so that neither revision meets the data of the other.
    Begin { plan: Box<RollbackPlan> },
    /// Applies the old revision without starting it, so that its database version loads the dumps.
    Prepare,
    /// Starts the restore job of a service.
    Restore { service: String, node: NodeId },
    /// Applies and starts the old revision.
    Complete,
    /// Ends the rollback, and starts the stopped services if nothing has changed.
    Fail { reason: String },
}

impl RollbackPlan {
    /// Creates a plan.
    #[must_use]
    pub fn new(revision: u64, request: ApplyStack, backups: BTreeMap<String, Snapshot>) -> Self {
        Self {
            revision,
            request,
            backups,
        }
    }

    /// Returns whether a service's backup must wait for [`RollbackStep::Prepare`].
    #[must_use]
    pub fn needs_old_version(&self, service: &str) -> bool {
        let old_spec = self.request.spec.services.get(service);
        self.backups.get(service).is_some_and(Snapshot::is_dump)
            && old_spec.is_some_and(|spec| spec.backup().is_some())
    }
}
