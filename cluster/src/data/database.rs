//! The database servers that containers run. Only the agent knows a container's real command, so it reports them.

use std::path::{Path, PathBuf};

use compose_spec::Mount;
use serde::{Deserialize, Serialize};

use super::writers::Sharing;
use crate::jobs::Location;
use crate::membership::heartbeat::EXCLUSIVE_LABEL;
use crate::{PathKind, ServiceKey, ServiceSpec, State, Task};

/// The label that allows several servers on the files of a database.
pub(crate) const MANY_WRITERS_LABEL: &str = "orc.many-writers";

/// What an agent has learned about the data of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataFacts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<Database>,
    /// Whether it has written to an anonymous volume.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub has_written: bool,
    /// Whether its problem is another server on its files. Only a new request starts it then.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub is_refused: bool,
}

/// A database server whose files are in a writable mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// The path of that mount in the container.
    pub mount: String,
    /// The path of the data directory below it, which may be empty.
    pub inner: String,
    /// Whether the server would notice a second one in another container.
    pub locks_itself: bool,
    /// Whether only its image and its mounts suggest a server. It may be a tool for the files of one.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_assumed: bool,
}

impl ServiceSpec {
    /// Returns whether the user allows several servers on the same files.
    #[must_use]
    pub fn allows_many_writers(&self) -> bool {
        // Docker Compose does not pass `deploy.labels` on to containers.
        let of_deploy = self.compose.deploy.iter().map(|deploy| &deploy.labels);
        let mut labels = of_deploy.chain([&self.compose.labels]);
        labels.any(|labels| {
            labels
                .get(MANY_WRITERS_LABEL)
                .is_some_and(|value| value == "true")
        })
    }

    pub(crate) fn mount_at(&self, target: &str) -> Option<&Mount> {
        let mut mounts = self.compose.volumes.iter();
        mounts.find(|mount| Path::new(&mount.target) == Path::new(target))
    }

    /// Returns whether all replicas have the same files in a mount, on whichever node they run.
    #[must_use]
    pub fn replicas_share(&self, target: &str) -> bool {
        self.mount_at(target).and_then(|mount| self.sharing(mount)) == Some(Sharing::Service)
    }
}

impl Task {
    /// Returns the database that the container serves.
    #[must_use]
    pub fn database(&self) -> Option<&Database> {
        self.status.data.as_ref()?.database.as_ref()
    }

    /// Returns that database if it must have only one server.
    pub(crate) fn single_server(&self) -> Option<&Database> {
        self.database().filter(|_| !self.spec.allows_many_writers())
    }
}

impl State {
    /// Returns who shares the mount of each database that a service is known to serve. `None` is an anonymous volume.
    fn database_sharing<'a>(
        &'a self,
        key: &ServiceKey,
        spec: &'a ServiceSpec,
    ) -> impl Iterator<Item = Option<Sharing>> {
        let databases = self.tasks_of(key).filter_map(Task::database);
        databases
            .filter(|_| !spec.allows_many_writers())
            .map(|database| spec.sharing(spec.mount_at(&database.mount)?))
    }

    /// Returns whether the replicas on one node would share a database.
    #[must_use]
    pub fn has_database_per_node(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        self.database_sharing(key, spec)
            .any(|sharing| sharing == Some(Sharing::Node))
    }

    /// Returns whether the successor of a replica gets files that only one container can use at a time.
    #[must_use]
    pub fn hands_over_database(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        let is_inherited = |target: &str| {
            let named = spec.mount_at(target).filter(|mount| mount.source.is_some());
            named.is_none_or(|mount| spec.sharing(mount).is_some())
        };
        let may_serve = |task: &Task| match &task.status.data {
            Some(facts) => facts
                .database
                .as_ref()
                .is_some_and(|db| is_inherited(&db.mount)),
            // An agent of the previous release does not say.
            None => task.is_alive() && (!task.status.volumes.is_empty() || task.spec.writes_data()),
        };
        !spec.allows_many_writers()
            && (spec.has_data_per_replica() || self.tasks_of(key).any(may_serve))
    }

    /// Returns whether a task stays on a node that is down, because it serves a database on shared storage. A lease cannot
    /// stop a machine that is only paused.
    #[must_use]
    pub fn fails_over_manually(&self, task: &Task) -> bool {
        let spec = self
            .service(&task.service)
            .map_or(&task.spec, |service| &service.spec);
        let mut labels = spec.compose.deploy.iter().map(|deploy| &deploy.labels);
        self.shared_database(task).is_some()
            && !labels.any(|labels| labels.contains_key(EXCLUSIVE_LABEL))
    }

    /// Returns a name for the files of a mount if all nodes can reach them.
    fn shared_files(&self, spec: &ServiceSpec, mount: &Mount) -> Option<PathBuf> {
        match spec.location_of(mount)? {
            Location::Host(path) => {
                (spec.path_kind(mount) == PathKind::Shared).then(|| path.into())
            }
            Location::Volume(name, subpath) => {
                let volume = self.volumes.get(&name).map(|volume| &volume.spec);
                let device = volume.filter(|spec| spec.is_remote())?.device().ok()??;
                let mut options = device.options.split(',');
                // NFS takes its server from either place.
                let (host, path) = device
                    .source
                    .rsplit_once(":/")
                    .unwrap_or(("", &device.source));
                let server = options.find_map(|option| option.strip_prefix("addr="));
                let export = format!("{}:/{path}", server.unwrap_or(host));
                Some(Path::new(&export).join(subpath))
            }
        }
    }

    /// Returns that name for the database of a task.
    pub(crate) fn shared_database(&self, task: &Task) -> Option<PathBuf> {
        let database = task.single_server()?;
        let files = self.shared_files(&task.spec, task.spec.mount_at(&database.mount)?)?;
        Some(files.join(&database.inner))
    }

    /// Returns whether a container may serve a database that another node can open too. Its gate stays closed until its
    /// agent has created it, and has said whether it does.
    #[must_use]
    pub fn may_share_database(&self, spec: &ServiceSpec) -> bool {
        let mut written = spec.compose.volumes.iter().filter(|mount| !mount.read_only);
        self.nodes.len() > 1 && written.any(|mount| self.shared_files(spec, mount).is_some())
    }
}
