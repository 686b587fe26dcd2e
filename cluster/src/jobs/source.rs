//! Finds the container that a backup reads, or the reason why there is none.

use std::fmt;

use compose_spec::Consistency;

use crate::{Gate, RunState, ServiceKey, State, Task, VolumeName, anonymous_name};

/// Why a service's data cannot be backed up now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoBackup {
    NoContainer,
    NodeDown {
        name: String,
    },
    AnonymousVolumes,
    NeverStarted,
    DataMissing,
    /// Each replica has its own data, so only a dump could be restored.
    NoRunningReplica,
}

impl fmt::Display for NoBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `State::apply` stores these texts.
        f.write_str(match self {
            Self::NoContainer => "the service has no container",
            Self::NodeDown { name } => return write!(f, "its node {name} is down"),
            Self::AnonymousVolumes => {
                "each replica has anonymous volumes of its own; give them a name, or list them in `orc.per-node`"
            }
            Self::NeverStarted => "its container has never started",
            Self::DataMissing => "its data is missing",
            Self::NoRunningReplica => "no replica is running to make the dump",
        })
    }
}

impl State {
    /// Returns the container whose mounts a backup reads: one that runs, or else one that was created.
    ///
    /// # Errors
    /// The reason why there is none now.
    pub fn task_with_data(&self, key: &ServiceKey) -> Result<&Task, NoBackup> {
        let tasks = self
            .tasks_of(key)
            .filter(|task| task.is_wanted() && task.container().is_some());
        let tasks = Vec::from_iter(tasks);
        let best = tasks
            .iter()
            .max_by_key(|task| (self.is_up(task.node), task.is_alive(), task.has_run()));
        let task = best.ok_or(NoBackup::NoContainer)?;
        if !self.is_up(task.node) {
            let name = self.name_of_node(task.node).unwrap_or_default().to_owned();
            return Err(NoBackup::NodeDown { name });
        }
        let has_own = |other: &&Task| {
            let is_cache = |name: &VolumeName| {
                let mut caches = other.spec.per_node_targets();
                caches.any(|path| {
                    anonymous_name(key, other.slot, other.volume_renewals, path) == name.0
                })
            };
            // A replica that an update adds must not prevent the backup that it waits for.
            let may_have_data = other.has_run() || !self.checks_data(key);
            other.slot != task.slot && may_have_data && !other.status.volumes.iter().all(is_cache)
        };
        match tasks.iter().any(has_own) {
            true => Err(NoBackup::AnonymousVolumes),
            false => Ok(task),
        }
    }

    /// Returns the container that a backup with `before_update` can read now.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn source_before_update(&self, key: &ServiceKey) -> Result<&Task, NoBackup> {
        let task = match self.task_with_data(key) {
            // Any ready replica can make a dump.
            Err(NoBackup::AnonymousVolumes) if self.has_dumps(key) => self
                .tasks_of(key)
                .find(|task| task.is_ready() && self.is_up(task.node))
                .ok_or(NoBackup::AnonymousVolumes)?,
            found => found?,
        };
        if self.checks_data(key) && task.lost_place().is_some() {
            Err(NoBackup::DataMissing)
        } else if !task.has_run() {
            Err(NoBackup::NeverStarted)
        } else if self.is_replicated(key) && !task.is_alive() {
            Err(NoBackup::NoRunningReplica)
        } else {
            Ok(task)
        }
    }

    /// Returns whether no container of a service has run, so that only its spec says where its data is.
    #[must_use]
    pub fn lacks_used_container(&self, key: &ServiceKey) -> bool {
        matches!(
            self.source_before_update(key),
            Err(NoBackup::NoContainer | NoBackup::NeverStarted)
        )
    }

    /// Returns whether a container is down, and no requested start can happen before the awaited backups have ended.
    #[must_use]
    pub fn stays_down_for_backup(&self, task: &Task) -> bool {
        let key = &task.service;
        let Some(service) = self.service(key) else {
            return !task.is_alive();
        };
        let updates = self
            .jobs_of(&key.stack)
            .filter_map(|(_, job)| job.update.as_ref());
        let names = updates.flat_map(|update| &update.services);
        let waiting = names.map(|name| ServiceKey::new(&key.stack, name));
        let may_start = task.gate == Gate::Open
            || service.is_current(task) && !self.with_dependents(waiting.collect()).contains(key);
        let is_requested = task
            .container()
            .is_some_and(|container| container.generation < task.generation);
        let starts = is_requested
            && may_start
            && task.problem().is_none()
            && *service.run_of(task.slot) == RunState::Started;
        !task.is_alive() && !starts
    }

    /// Returns whether the backups of a service are dumps.
    #[must_use]
    pub fn has_dumps(&self, key: &ServiceKey) -> bool {
        let rule = self.service(key).and_then(|service| service.spec.backup());
        rule.is_some_and(|rule| matches!(rule.consistency, Consistency::Dump { .. }))
    }
}
