//! The messages about jobs that never reach the log: the leader's orders for nodes, and the calls of users.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use compose_spec::{Consistency, Keep};
use serde::{Deserialize, Serialize};

use super::{BackupWarnings, Destination, JobKey, Location, RepositoryName, Snapshot, Verdict};
use crate::{ServiceKey, TaskId, Timestamp, VolumeName};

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
            key: crate::sha256(format!("{}/{path}", self.key)),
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

/// The result of an [`Order`]: its verdict, a text, and the warnings of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderResult(
    pub Verdict,
    pub String,
    #[serde(default, skip_serializing_if = "BackupWarnings::is_empty")] pub BackupWarnings,
);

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
    /// Runs a `verify_command` in a container of a copy.
    CheckData { task: TaskId, command: Vec<String> },
    /// Saves the data of a container.
    Save(Box<Save>),
    /// Restores a service's backup beside its data.
    Fetch(Box<Fetch>),
    /// Puts the fetched data of a service in its place, and keeps what it replaces.
    Switch(String),
    /// Puts that data back, and keeps the restored data instead.
    Revert { service: String },
    /// Checks that the node can open a repository, and has room for a copy of this size.
    CheckRoom { repository: Repository, bytes: u64 },
    /// Waits until a container on an empty directory can take a dump.
    AwaitInitialization(Initialization),
    /// Passes the dump in a backup to a command in a service's container.
    Load(String, TaskId, Vec<String>, Repository, String),
    /// Saves the dump of a running service in a new volume, before a backup is loaded into it.
    KeepDump {
        task: TaskId,
        command: Vec<String>,
        volume: VolumeName,
    },
    /// Passes that dump to a command.
    LoadKeptDump {
        task: TaskId,
        command: Vec<String>,
        volume: VolumeName,
    },
}

/// The details of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Save {
    /// The container with the mounts.
    pub task: Option<TaskId>,
    /// The mounts by their paths in the container, if there is no container.
    #[serde(default)]
    pub mounts: Vec<(String, Location)>,
    /// The paths in the container whose mounts hold no data.
    pub skipped: BTreeSet<String>,
    /// The read-only files to save beside the data.
    #[serde(default)]
    pub project: super::ProjectFiles,
    /// The mounts that a dump stands for.
    pub dump_scope: super::DumpScope,
    /// The database server in the container, if its node has recognized one. Release 0.5 sends a path as `database`.
    #[serde(rename = "server")]
    pub database: Option<crate::Database>,
    /// Whether the service is stopped or starting, so that it counts as failing if it did in the last backup.
    pub is_health_unknown: bool,
    /// The path of the repository, for the catalog of the target.
    pub path: String,
    /// Whether this site has already saved a backup in the repository.
    pub has_backups: bool,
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
    /// Whether to compare its size with the earlier backups.
    pub checks_size: bool,
    /// The times of the next backups.
    pub schedule: compose_spec::Schedule,
    /// Whether any replica could have made the backup, so that the IDs of its volumes say nothing about the data.
    pub is_replicated: bool,
    /// The node that makes the backup.
    pub node: crate::NodeId,
    /// The way to save the files if the dump command fails.
    pub fallback: Option<Consistency>,
}

/// The signs that a container has initialized.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Initialization {
    /// The container.
    pub task: TaskId,
    /// The scripts that are no part of its initialization, see [`Snapshot::scripts`].
    pub lasting_scripts: BTreeSet<String>,
    /// Whether it is known to run a database server.
    pub is_database: bool,
    /// A command that changes nothing, and succeeds once the server accepts connections.
    pub probe: Vec<String>,
}

/// The details of a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fetch {
    /// The name of the service.
    pub service: String,
    /// Its repository.
    pub repository: Repository,
    /// The id of the snapshot with the files.
    pub snapshot: String,
    /// The mounts to restore.
    pub destinations: Vec<Destination>,
    /// The ids that the restored data gets, by the path of its mount.
    pub data_ids: BTreeMap<String, String>,
    /// The disk space that the restored data needs.
    pub bytes: u64,
    /// The data of other services inside the destinations. It is restored only if it is missing.
    #[serde(default)]
    pub nested_data: Vec<Location>,
    /// The snapshot with the project's files, and the paths to restore from it if they are missing.
    #[serde(default)]
    pub project: Option<(String, Vec<String>)>,

    /// Set if a destination contains the stack's Compose file.
    #[serde(default)]
    pub without_project: Option<super::WithoutProject>,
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
    /// Checks whether a backup can be restored. The answer lists the volumes and paths whose files it would replace.
    PlanRestore {
        service: ServiceKey,
        snapshot: Box<Snapshot>,
    },
    /// Loads the images of a site into an empty machine. The answer is the key and the file of its state at that time.
    FetchSite(Repository, Option<Timestamp>),
    /// Like `FetchSite`, for a site that only tests the backups.
    FetchDrill {
        target: Repository,
        at: Option<Timestamp>,
    },
    /// Lists the repositories in a target.
    Catalog { target: String },
    /// Like `List`, for any repository.
    ListRepository { repository: RepositoryName },
    /// Reads a file or a directory by its path in the container, or else the dump. A directory comes as a tar archive.
    Read {
        repository: RepositoryName,
        snapshot: Box<Snapshot>,
        path: Option<String>,
    },
    /// Lists the files at or below a path in the container. Each part of the answer is one [`SavedFile`].
    ListFiles {
        repository: RepositoryName,
        snapshot: Box<Snapshot>,
        path: String,
    },
    /// Removes backups, and frees their space.
    Remove {
        repository: RepositoryName,
        ids: Vec<String>,
    },
    /// Repairs the damaged repositories in a target. The answer lists their names.
    Repair { target: String },
    /// Begins a rollback with data.
    RollBack { plan: Box<super::RollbackPlan> },
    /// Answers with the status of a stack's rollback as soon as it differs from the known one.
    AwaitRollback {
        stack: crate::StackName,
        known: Box<super::RollbackStatus>,
    },
}

/// A file, directory or link in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedFile {
    /// The path in the container.
    pub path: String,
    /// `file`, `dir`, `symlink` and so on.
    #[serde(rename = "type")]
    pub kind: String,
    /// The size in bytes.
    pub size: u64,
    /// The mode as `ls -l` prints it.
    pub permissions: String,
    /// The time of the last modification, in the format of RFC 3339.
    pub mtime: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_backup_can_be_ordered_by_the_previous_release() {
        let repository = Repository::default();
        let order = serde_json::json!({
            "task": TaskId::numbered(1, 1),
            "skipped": [],
            "database": "/var/lib/mysql",
            "dump_scope": {"guessed": {"database_paths": ["/var/lib/mysql"]}},
            "is_health_unknown": false,
            "path": "shop/db",
            "has_backups": true,
            "repository": repository,
            "marker": repository,
            "labels": {},
            "consistency": "live",
            "keep": {},
            "checks_size": true,
            "schedule": {"pattern": "0 3 * * *", "timezone": "UTC"},
            "is_replicated": false,
            "node": crate::NodeId(1),
            "fallback": null,
        });
        let save: Save = serde_json::from_slice(order.to_string().as_bytes()).unwrap();
        assert_eq!((save.path.as_str(), save.database), ("shop/db", None));
    }

    #[test]
    fn a_result_without_warnings_has_the_form_of_earlier_releases() {
        let released = r#"["succeeded","saved"]"#;
        let mut result: OrderResult = serde_json::from_str(released).unwrap();
        assert_eq!(serde_json::to_string(&result).unwrap(), released);
        result.2.shrinkage = Some((9, 1));
        let json = serde_json::to_string(&result).unwrap();
        assert_eq!(serde_json::from_str::<OrderResult>(&json).unwrap(), result);
    }
}
