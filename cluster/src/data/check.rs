//! The managers' part of the check that a node runs on a container's mounts before each start.
//!
//! A node remembers which directory each mount resolved to. If that had data, and is now missing or replaced by an
//! empty one, the container starts only with a user's consent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterVersion, Place, Service, ServiceKey, State, Task};

/// What nodes need to know to check the mounts of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DataCheck {
    /// Set until the containers that a user's command asked for have started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Consent>,
    /// The last known directory at each `orc.shared` path, for nodes that have not run the service yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared: BTreeMap<String, Directory>,
}

/// The command for which the containers of a service are about to start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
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
#[doc(hidden)] // Only for agents.
pub struct Directory {
    pub inode: u64,
    /// The creation time in nanoseconds, if the file system records it. Inode numbers are reused.
    pub created_ns: Option<u64>,
    /// The mount point of its file system.
    pub disk: String,
}

/// Follows the place in a task's problem. A task's status is released and cannot gain a field, so the state
/// recognizes this text, and it must stay the same in later releases.
const LOSS: &str = "`, which was mounted on `";

impl Place {
    /// Describes what has happened to the data in this place.
    #[must_use]
    #[doc(hidden)] // Only for agents.
    pub fn describe_loss(&self, target: &str, what: &str) -> String {
        format!("`{self}{LOSS}{target}`, {what}")
    }

    /// Returns the command that lets services start without the data in this place.
    #[must_use]
    #[doc(hidden)] // Only for messages.
    pub fn forget_command(&self) -> String {
        let place = self.to_string();
        match place
            .chars()
            .all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter))
        {
            true => format!("orc volume forget {place}"),
            false => format!("orc volume forget '{}'", place.replace('\'', r"'\''")),
        }
    }
}

impl Task {
    /// Returns the place whose data the task waits for.
    #[must_use]
    #[doc(hidden)] // Only for the scheduler and the controllers.
    pub fn lost_place(&self) -> Option<Place> {
        let message = &self.status.problem.as_ref()?.message;
        let (place, _) = message.strip_prefix('`')?.split_once(LOSS)?;
        Some(Place::parse(place))
    }
}

impl State {
    /// Returns whether the managers record consent for a service. Users cannot give any in orc's own stacks.
    pub(crate) fn checks_data(&self, key: &ServiceKey) -> bool {
        self.cluster_version >= ClusterVersion::DATA_CHECKS
            && !key.stack.is_system()
            && !key.stack.is_copy()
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
