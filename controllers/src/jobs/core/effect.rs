//! The work that the job controller asks for, and its results.

use std::collections::BTreeMap;

use cluster::jobs::{
    Action, BackupWarnings, JobKey, Location, Order, Repository, RepositoryName, Snapshot, Verdict,
};
use cluster::updates::{Replacement, TaggedImage};
use cluster::{ApplyStack, ChangeKind, KnownImages, NodeId, ResourceAction, ServiceKey, StackName};

/// One piece of work. Each can be repeated without harm, by this leader or the next.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Changes the state. A refusal is a [`RunError`].
    Submit { change: Box<ChangeKind> },
    /// Changes the state. After a refusal, the controller decides again.
    Propose { change: Box<ChangeKind> },
    /// Has a node perform a step. It is sent until the node answers, and the node performs it only once.
    Order { node: NodeId, order: Box<Order> },
    /// Sends a brief order once.
    Ask { node: NodeId, order: Box<Order> },
    /// Reads the location and keys of a service's repository, or of another one.
    OpenRepository {
        service: ServiceKey,
        other: Option<RepositoryName>,
    },
    /// Removes the restic locks of a node that has left the cluster.
    BreakLocks { repository: Repository },
    /// Adds a note to a repository.
    SaveNote {
        repository: Repository,
        series: String,
        note: String,
    },
    /// Finds the backup with an ID, or else the best one.
    FindBackup {
        service: ServiceKey,
        id: Option<String>,
    },
    /// Saves the state and the locally built images in the target of this job.
    SaveSite { job: JobKey },
    /// Checks the repositories in the target of this job.
    CheckTarget { job: JobKey, reads_all_data: bool },
    /// Asks the registries what the tags of a service point to.
    CheckTags { service: ServiceKey },
    /// Pulls the new images, and checks their signatures.
    PullImages {
        stack: StackName,
        replacements: Vec<Replacement>,
    },
    /// Fails if the new images of a request look for their data in other places.
    CheckMoves { request: Box<ApplyStack> },
    /// Makes the tags on the leader point to these images.
    MoveTags {
        stack: StackName,
        current: Vec<Replacement>,
    },
}

/// The result of an [`Effect`].
#[derive(Clone, Debug)]
pub enum Reply {
    Done {
        summary: String,
    },
    Saved {
        summary: String,
        warnings: BackupWarnings,
    },
    /// The node has put other data in place, and the data that it replaced is at these locations.
    Switched {
        kept: Vec<Location>,
    },
    Opened {
        repository: Repository,
        marker: Repository,
    },
    Found {
        snapshot: Snapshot,
    },
    Checked {
        tags: BTreeMap<String, TaggedImage>,
    },
    Described {
        images: KnownImages,
    },
}

/// Why a run has not succeeded.
#[derive(Clone, Debug)]
pub struct RunError {
    pub verdict: Verdict,
    pub reason: String,
}

impl Effect {
    pub(super) fn submit(action: Action) -> Self {
        Self::Submit {
            change: job_change(action),
        }
    }

    pub(super) fn propose(action: Action) -> Self {
        Self::Propose {
            change: job_change(action),
        }
    }
}

fn job_change(action: Action) -> Box<ChangeKind> {
    Box::new(ChangeKind::SetResource(ResourceAction::Jobs(Box::new(
        action,
    ))))
}

impl Reply {
    /// The reply of work that has nothing to report.
    pub const DONE: Self = Self::Done {
        summary: String::new(),
    };

    pub(super) fn summary(self) -> String {
        match self {
            Self::Done { summary } | Self::Saved { summary, .. } => summary,
            _ => String::new(),
        }
    }
}

impl From<String> for RunError {
    fn from(reason: String) -> Self {
        Self {
            verdict: Verdict::Failed,
            reason,
        }
    }
}
