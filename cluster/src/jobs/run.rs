//! The record of one run of a job.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Snapshot;
use crate::{NodeId, ServiceKey, TaskId, Timestamp, VolumeName};

/// One run of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Counts the runs of the job, from 1.
    pub number: u64,
    /// The reason for the run.
    pub cause: Cause,
    /// When it began.
    pub began_at: Timestamp,
    /// The container that does the work, or whose data is saved, with its node. It is chosen once.
    pub place: Option<(TaskId, NodeId)>,
    /// The services that a restore has stopped. They start again when the run ends, however that happens.
    pub stopped: BTreeSet<ServiceKey>,
    /// Whether the restored data is in its place.
    pub has_switched: bool,
    /// The result, and when it was known.
    pub end: Option<(Verdict, Timestamp)>,
    /// The result in words. It quotes no output of a container.
    pub detail: String,
    /// Whether a user has asked to stop it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_cancelled: bool,
    /// The progress of a restore after its switch.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub restore: RestoreProgress,
    /// The flags of the user's command.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub options: RunOptions,
    /// What a backup has noticed.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub warnings: BackupWarnings,
    /// Set if it belongs to `x-update`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<Box<crate::updates::UpdateRun>>,
}

/// The signs that a successful backup may not have the right data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupWarnings {
    /// The earlier and the new size in bytes, if the backup has shrunk.
    pub shrinkage: Option<(u64, u64)>,
    /// Why the dump has failed, if the files were saved instead.
    pub dump_failure: Option<String>,
    /// The ID of the newest backup that the node has forgotten, because its disk was reset to an earlier state.
    pub forgotten_id: Option<String>,
}

impl BackupWarnings {
    /// Returns whether there is nothing to warn about.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        crate::is_default(self)
    }

    /// Describes a loss of size: `from 20 MB to 1 kB`.
    #[must_use]
    pub fn shrinkage_text((before, now): (u64, u64)) -> String {
        let size = |done_bytes| crate::step::Transfer {
            done_bytes,
            total_bytes: 0,
        };
        format!("from {} to {}", size(before), size(now))
    }
}

/// The flags of a command that starts a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunOptions {
    /// Whether a backup may be much smaller than the earlier ones.
    pub accepts_size: bool,
    /// The services whose backups a test covers; empty for all.
    pub services: BTreeSet<String>,
    /// The ID of the backup of that one service, if its copy is for a user and not for a test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opened_backup: Option<String>,
}

/// What a restore needs in order to return to the previous data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreProgress {
    /// How far it is.
    pub phase: RestorePhase,
    /// The node that had the data before.
    pub previous_node: Option<NodeId>,
    /// The volumes on the node of the restore that have the replaced data.
    pub kept_volumes: Vec<VolumeName>,
    /// The services whose migrations the backup lacks.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub migrations: BTreeSet<ServiceKey>,
    /// The service's `undone_revisions` for the previous data.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub previously_undone: BTreeSet<u64>,
    /// Whether the dump is loaded into the running service, because each replica has its own data. The kept volume then
    /// has a dump of the previous data.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub is_in_place: bool,
}

/// The phases of a restore, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestorePhase {
    /// The data is being fetched, switched or loaded.
    #[default]
    Replacing,
    /// The services are starting on the restored data.
    Starting,
    /// The restore has failed for the reason in [`Run::detail`], and its services are stopped again.
    Reverting,
    /// The previous data is back.
    Reverted,
}

/// The reason for a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// This time of the schedule has come.
    Due(Timestamp),
    /// A user has asked for it.
    Command,
    /// An update waits for this backup.
    Update,
    /// A service has a newer backup than the state.
    Backup,
    /// A user has asked for this backup on this node.
    Restore(Box<Snapshot>, NodeId),
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The work is done.
    Succeeded,
    /// The work is not done, or only in part.
    Failed,
    /// The run did not start, for a harmless reason.
    Skipped,
    /// The node or its engine was lost during the run.
    Unknown,
}

impl Run {
    /// Returns the result, once the run has ended.
    #[must_use]
    pub fn verdict(&self) -> Option<Verdict> {
        self.end.map(|(verdict, _)| verdict)
    }

    /// Returns whether a restore has replaced the data, or lost its node while that may have been happening.
    pub(crate) fn may_have_switched(&self) -> bool {
        self.has_switched || self.verdict() == Some(Verdict::Unknown)
    }

    /// Returns when it began. That is a whole minute for a scheduled run, so that two days of a daily job are never a
    /// moment less than `2d`.
    #[must_use]
    pub fn nominal_time(&self) -> Timestamp {
        match self.cause {
            Cause::Due(_) => Timestamp(self.began_at.0 - self.began_at.0 % 60_000),
            _ => self.began_at,
        }
    }

    /// Returns the name under which nodes know the run. Numbers alone begin again after `down`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}-{}", self.began_at.0, self.number)
    }
}
