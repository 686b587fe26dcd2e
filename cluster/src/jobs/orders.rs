//! The messages about jobs that never reach the log: the leader's orders for nodes, and the calls of users.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use compose_spec::{Consistency, Keep};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Destination, JobKey, Snapshot};
use crate::{ServiceKey, TaskId, Timestamp};

/// The address and the keys of a target, or of one repository in it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// A directory, or an address in the syntax of restic.
    pub location: String,
    /// The key that encrypts the data.
    pub key: String,
    /// The variables that restic needs for the server.
    pub variables: BTreeMap<String, String>,
}

impl Repository {
    /// Returns a repository in this target. Its key opens no other, so a node can read only the data that it has anyway.
    #[must_use]
    pub fn below(&self, path: &str) -> Self {
        Self {
            location: format!("{}/{path}", self.location.trim_end_matches('/')),
            key: format!("{:x}", Sha256::digest(format!("{}/{path}", self.key))),
            variables: self.variables.clone(),
        }
    }

    /// Returns the empty repository by which a node recognizes this target.
    #[must_use]
    pub fn marker(&self) -> Self {
        self.below("check")
    }

    /// Returns the repository with the state and the built images.
    #[must_use]
    pub fn site(&self) -> Self {
        self.below("cluster")
    }
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

/// A step of a run on a node. It continues without the leader, and a repeated order only waits for its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// The job.
    pub job: JobKey,
    /// See [`super::Run::id`].
    pub run: String,
    /// The time limit.
    pub timeout_ms: u64,
    /// The work.
    pub step: Step,
}

/// The work of an [`Order`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Checks that the node can open a repository.
    Check(Repository),
    /// Saves the output of a run's container, which is about to be removed.
    KeepOutput(TaskId),
    /// Ends the other steps of the run, and removes what they have fetched.
    Cancel,
    /// Deletes the output of all runs of the job.
    DropOutput,
    /// Runs a command in a container.
    Exec(TaskId, Vec<String>),
    /// Saves the data of a container.
    Save(Box<Save>),
    /// Restores a service's backup beside its data.
    Fetch(Box<Fetch>),
    /// Puts the fetched data of a service in its place, and keeps what it replaces.
    Switch(String),
    /// Passes the dump in a backup to a command in a service's container.
    Load(String, TaskId, Vec<String>, Repository, String),
}

/// The details of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Save {
    /// The container with the mounts.
    pub task: TaskId,
    /// The paths in it whose mounts hold no data.
    pub skipped: BTreeSet<String>,
    /// The only path that a dump stands for, if that is known.
    pub database: Option<String>,
    /// The repository of the service.
    pub repository: Repository,
    /// The [`Repository::marker`] of its target.
    pub marker: Repository,
    /// The series, revision and cause of the new backup.
    pub labels: Snapshot,
    /// The way to a copy that the program can open.
    pub consistency: Consistency,
    /// The backups that stay afterwards.
    pub keep: Keep,
}

/// The details of a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fetch {
    /// The name of the service.
    pub service: String,
    /// Its repository.
    pub repository: Repository,
    /// The id of the backup.
    pub snapshot: String,
    /// The mounts to restore.
    pub destinations: Vec<Destination>,
}

/// A request of a user that needs the leader, usually for the keys of a target.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Checks a target on the leader, and stores it. The answer is its key, if that is new.
    AddTarget(String, Repository),
    /// Checks targets on all nodes. The answer lists the problems.
    Check(BTreeSet<String>),
    /// Lists the good backups of a service. The last one is the first choice for a restore.
    List(ServiceKey),
    /// Loads the images of a site into an empty machine. The answer is the key and the file of its state at that time.
    FetchSite(Repository, Option<Timestamp>),
    /// Reads the dump in a service's backup.
    Dump(ServiceKey, String),
    /// Begins a rollback with data.
    RollBack { plan: Box<super::RollbackPlan> },
    /// Answers with the status of a stack's rollback as soon as it differs from the known one.
    AwaitRollback {
        stack: crate::StackName,
        known: Box<super::RollbackStatus>,
    },
}
