//! The managers' part of the check that a node runs on a container's mounts before each start.
//!
//! A node remembers which directory each mount resolved to. If that had data, and the mount no longer leads to it, the
//! container starts only with a user's consent. See `agent/src/core/data_check.rs`.

use std::collections::BTreeMap;

use compose_spec::Mount;
use serde::{Deserialize, Serialize};

use crate::{PathKind, Place, Service, ServiceKey, ServiceSpec, StackName, State, Task};

/// What nodes need to know to check the mounts of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataCheck {
    /// Set until the containers that a user's command asked for have started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Consent>,
    /// The last known directory at host paths, by [`Task::directory_key`]. A node uses it if it has no record of its
    /// own: it has not run the service yet, or was reset to a snapshot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared: BTreeMap<String, Directory>,
}

/// The command for which the containers of a service are about to start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consent {
    /// `orc start` or `orc restart`. They use stored paths, which are outdated if the project has moved.
    Start,
    /// `orc up` or `orc run`.
    Up,
    /// `orc volume forget`.
    Forget(Place),
}

/// The identity of a mounted directory or file. It has no device number, because those can change at boot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Directory {
    pub inode: u64,
    /// The creation time in nanoseconds, if the file system records it. Inode numbers are reused.
    pub created_ns: Option<u64>,
    /// The nearest mount point at or above it.
    pub disk: String,
    /// The ID of that file system, if it has one. Some types get another at each boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_id: Option<u64>,
}

impl Directory {
    /// Returns whether another directory is on the same mount of the same file system, as far as that is known.
    #[must_use]
    pub fn is_on_disk_of(&self, other: &Self) -> bool {
        self.disk == other.disk
            && self
                .disk_id
                .zip(other.disk_id)
                .is_none_or(|(own, other)| own == other)
    }
}

/// Enough about the files of a directory to tell a current copy from an old one, and from other files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The hashes of the names at its top, or the lowest of them.
    pub names: Vec<u64>,
    /// A time since which nothing in it has changed.
    pub changed_at_ms: u64,
}

impl Contents {
    /// Returns whether these files have all names of others, and were written after them.
    #[must_use]
    pub fn is_copy_of(&self, original: &Self) -> bool {
        // With more names, this list may end earlier.
        let is_cut = |name: &u64| {
            self.names.len() == crate::limits::COMPARED_NAMES && self.names.last() < Some(name)
        };
        self.changed_at_ms >= original.changed_at_ms
            && (original.names.iter()).all(|name| self.names.contains(name) || is_cut(name))
    }
}

impl Place {
    /// Returns the command that lets services start without the data in this place.
    #[must_use]
    pub fn forget_command(&self) -> String {
        format!("orc volume forget {}", units::shell_word(&self.to_string()))
    }
}

impl StackName {
    /// Returns the way forward if the directory of a stack's project was renamed. Without `-p`, that would rename the stack.
    #[must_use]
    pub fn moved_project_hint(&self) -> String {
        format!("run `orc -p {self} up -d` in the project's new directory if it has moved")
    }
}

impl ServiceKey {
    /// Returns the way forward if the host path of a running container's mount leads to other files.
    #[must_use]
    pub fn replaced_mount_hint(&self, target: &str) -> String {
        let Self { stack, service } = self;
        format!(
            "`orc -p {stack} restart {service}` switches to what is there now; to keep the files in use, first run `orc -p {stack} cp {service}:{target} DIRECTORY`"
        )
    }
}

impl Task {
    /// Returns the key in [`DataCheck::shared`] for the host path of a mount, if the managers keep its directory.
    #[must_use]
    pub fn directory_key(&self, mount: &Mount, path: &str) -> Option<String> {
        match self.spec.path_kind(mount) {
            PathKind::Shared => Some(path.to_owned()),
            // Every node gets all entries, so a service that runs on each of them would have too many.
            PathKind::Data if !mount.read_only && !self.spec.is_global() => {
                Some(format!("{}:{path}", self.node))
            }
            _ => None,
        }
    }
}

impl ServiceSpec {
    /// Returns the target and the source of each bind mount, except those of system paths.
    pub fn host_mounts(&self) -> impl Iterator<Item = (&str, &str)> {
        let binds = self.binds();
        binds
            .filter(|(_, kind)| !matches!(kind, PathKind::Host | PathKind::Runtime))
            .filter_map(|(mount, _)| Some((mount.target.as_str(), mount.source.as_deref()?)))
    }
}

impl State {
    /// Returns whether the managers record consent for a service. Users cannot give any in orc's own stacks.
    pub(crate) fn checks_data(&self, key: &ServiceKey) -> bool {
        !key.stack.is_system() && !key.stack.is_copy()
    }

    /// Returns whether a service has containers that are yet to be created or started for the last request.
    pub(crate) fn awaits_start(&self, key: &ServiceKey, service: &Service) -> bool {
        let has_started = |task: &&Task| {
            let generation = task
                .container()
                .filter(|_| task.has_run())
                .map(|container| container.generation);
            task.is_wanted() && service.is_current(task) && generation >= Some(task.generation)
        };
        let started = self.tasks_of(key).filter(has_started).map(|task| task.slot);
        let started = std::collections::BTreeSet::from_iter(started);
        // A new service that runs on each node has no slots yet.
        service.spec.is_global() && service.replicas == 0
            || service.wanted_slots().any(|slot| {
                *service.run_of(slot) == crate::RunState::Started && !started.contains(&slot)
            })
    }
}
