//! The repositories of a target, and the series of backups that each cluster or machine writes into them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Location, Mark, Recovery, Snapshot, data_id};
use crate::access::Role;
use crate::{ServiceKey, StackName, State, Timestamp, limits, stable_hash};

/// What sets a restored cluster or machine apart from its original, which may still be running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredSite {
    /// Follows [`State::series`] in the backups of this site. Each restore appends a dot and a number.
    pub series_suffix: String,
    /// When the drill began, if this site only tests the backups of its original.
    pub drill_since: Option<Timestamp>,
    /// Set by `orc cluster restore --from`, so that the command can be repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
}

/// The repository of a service in a target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RepositoryName {
    /// The name of the target.
    pub target: String,
    /// `stacks/STACK/SERVICE`, or `sources/SOURCE/STACK/SERVICE` for a restricted source.
    pub path: String,
}

impl RepositoryName {
    /// Creates a name. [`RepositoryName::service`] checks its path.
    #[must_use]
    pub fn new(target: &str, path: &str) -> Self {
        Self {
            target: target.to_owned(),
            path: path.to_owned(),
        }
    }

    /// Reads a name as it prints: `STACK/SERVICE` or `SOURCE/STACK/SERVICE`.
    #[must_use]
    pub fn parse(target: &str, text: &str) -> Option<Self> {
        ["stacks", "sources"]
            .into_iter()
            .map(|top| Self::new(target, &format!("{top}/{text}")))
            .find(|name| name.service().is_some())
    }

    /// Returns the service, or `None` if the path is invalid. Paths come from users and from the target.
    #[must_use]
    pub fn service(&self) -> Option<ServiceKey> {
        let is_name = |part: &&str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            !["", ".", ".."].contains(part) && part.len() <= 255 && part.bytes().all(is_allowed)
        };
        let parts = Vec::from_iter(self.path.split('/'));
        match parts[..] {
            ["stacks", stack, service] | ["sources", _, stack, service]
                if parts.iter().all(is_name) =>
            {
                Some(ServiceKey::new(&StackName(stack.to_owned()), service))
            }
            _ => None,
        }
    }
}

impl fmt::Display for RepositoryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path.split_once('/').map_or("", |(_, rest)| rest))
    }
}

impl State {
    /// Returns the path of a service's repository in its target. A restricted source has a directory of its own, so that
    /// it cannot reach the backups of an earlier stack by taking its name.
    #[must_use]
    pub fn repository_of(&self, key: &ServiceKey) -> String {
        match self.restricted_directory(&key.stack) {
            Some(directory) => format!("{directory}{key}"),
            None => format!("stacks/{key}"),
        }
    }

    pub(crate) fn restricted_directory(&self, stack: &StackName) -> Option<String> {
        let (_, source, _) = self.owner_of(stack)?;
        let directory = format!("sources/{}/", source.first_name);
        source.settings.restricted.then_some(directory)
    }

    /// Returns whether anyone but an admin can change or start the backups of a stack.
    #[must_use]
    pub fn is_delegated(&self, stack: &StackName) -> bool {
        let mut roles = self.users.values().filter_map(|user| user.role_on(stack));
        roles.any(|role| matches!(role, Role::Operate | Role::Deploy))
            || self.restricted_directory(stack).is_some()
    }

    /// Returns the repository that a service's backups go to.
    #[must_use]
    pub fn repository_name(&self, key: &ServiceKey) -> Option<RepositoryName> {
        let target = self.service(key)?.spec.backup()?.to;
        Some(RepositoryName::new(&target, &self.repository_of(key)))
    }

    /// Returns the address of that repository, in the syntax of restic.
    #[must_use]
    pub fn repository_location(&self, key: &ServiceKey) -> Option<String> {
        let name = self.repository_name(key)?;
        let location = &self.targets.get(&name.target)?.location;
        Some(format!("{}/{}", location.trim_end_matches('/'), name.path))
    }

    /// Returns the name that this cluster or machine shares with its original and its restored copies.
    #[must_use]
    pub fn series(&self) -> String {
        format!("orc-{:08x}", self.salt)
    }

    /// Returns the name under which it writes backups. Retention removes only those.
    #[must_use]
    pub fn own_series(&self) -> String {
        self.series() + &self.restored_site.series_suffix
    }

    /// Returns whether this site only tests backups, and must have no effect on its original or the outside world.
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.restored_site.drill_since.is_some()
    }

    /// Makes a state from a backup write a series of its own. `seed` must differ between restores.
    pub fn begin_series(&mut self, seed: u64) {
        let number = stable_hash(seed.to_le_bytes()) as u32;
        self.restored_site.series_suffix += &format!(".{number:08x}");
    }

    /// Turns a state from a backup into a drill.
    pub fn begin_drill(&mut self, at: Timestamp) {
        self.restored_site.drill_since = Some(at);
        self.isolate();
        for (_, job) in self.jobs.select_mut(|job| job.update.is_some()) {
            job.update = None;
        }
    }

    /// Turns the snapshots in a repository into its backups as users see them. The last one is the best choice for a
    /// restore. `snapshots` begins with the oldest. `service` is the service that writes to the repository, if any.
    #[must_use]
    pub fn rank_backups(
        &self,
        service: Option<&ServiceKey>,
        snapshots: &[Snapshot],
        now: Timestamp,
    ) -> Vec<Snapshot> {
        let own_series = self.own_series();
        let is_original = |series: &str| own_series.starts_with(&format!("{series}."));
        let rank = |backup: &Snapshot| {
            (
                !backup.has(Mark::Damaged),
                backup.has(Mark::Restored),
                !backup.has(Mark::Shrunk),
                backup.series == own_series,
                is_original(&backup.series),
                backup.at <= now.plus_ms(limits::BACKUP_CLOCK_ERROR_MS),
                !backup.has(Mark::EarlierVolume),
                backup.at,
            )
        };
        let mut backups = complete_backups(snapshots);
        let mut history = snapshots
            .iter()
            .filter(|snapshot| snapshot.series == own_series || is_original(&snapshot.series));
        let last_event = history.rfind(|snapshot| {
            snapshot.restored_id().is_some()
                || snapshot.is_complete
                    && !snapshot.has(Mark::Damaged)
                    && !snapshot.has(Mark::Shrunk)
        });
        let restored_id = last_event.and_then(Snapshot::restored_id);
        if let Some(backup) = backups
            .iter_mut()
            .find(|backup| Some(&*backup.id) == restored_id)
        {
            backup.mark(Mark::Restored);
        }
        backups.sort_by_key(rank);
        let mut current = backups.last().cloned().unwrap_or_default();
        for (target, id) in service.into_iter().flat_map(|key| self.data_ids_of(key)) {
            current.set_data_id(&target, &id);
        }
        for backup in &mut backups {
            if !backup.data_missing_from(&current).is_empty() {
                backup.mark(Mark::EarlierVolume);
            }
        }
        backups.sort_by_key(rank);
        // Clients recognize the backups of this site's history by the shared name.
        for backup in &mut backups {
            if is_original(&backup.series) {
                backup.mark(Mark::OriginalSite);
            }
            if backup.series == own_series || is_original(&backup.series) {
                backup.series = self.series();
            }
        }
        backups
    }

    /// Returns the path in the container and the id of each named volume that a service writes to.
    fn data_ids_of(&self, key: &ServiceKey) -> Vec<(String, String)> {
        let Some((service, node)) = self.service(key).zip(self.node_with_data(key)) else {
            return Vec::new();
        };
        let mounts = service.spec.compose.volumes.iter();
        let ids = mounts.filter(|mount| !mount.read_only).filter_map(|mount| {
            let Location::Volume(name, subpath) = service.spec.location_of(mount)? else {
                return None;
            };
            let id = data_id(self.volume_id(&name, node)?, &subpath);
            Some((mount.target.trim_end_matches('/').to_owned(), id))
        });
        ids.collect()
    }
}

/// Returns the complete snapshots. The files of a dump count as a part of it.
fn complete_backups(snapshots: &[Snapshot]) -> Vec<Snapshot> {
    let mut backups = Vec::new();
    for snapshot in snapshots.iter().filter(|snapshot| snapshot.is_complete) {
        let mut backup = snapshot.clone();
        backup.set_repository(None);
        if snapshot.files_id() != snapshot.id {
            match snapshots.iter().find(|part| part.id == snapshot.files_id()) {
                Some(files) => backup.bytes += files.bytes,
                None => backup.mark(Mark::Damaged),
            }
        }
        // The data can be restored without the project's files.
        if let Some(id) = snapshot.project_id()
            && snapshots.iter().all(|part| part.id != id)
        {
            backup.drop_project();
        }
        backups.push(backup);
    }
    backups
}
