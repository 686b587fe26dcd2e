//! Says which revisions have migrated a service's data, and so which migrations restored data lacks.
//!
//! The data has the migrations of each successful revision, unless a restore has undone that revision. A rollback can
//! return to an earlier migration, so one number would not do.

use std::collections::BTreeSet;

use super::Snapshot;
use crate::{
    FIRST_SLOT, History, MigrationKind, Place, Revision, Rollout, RunState, Service, ServiceKey,
    StackSpec, State, Task,
};

impl State {
    /// Records in a new backup whose migrations the service's data has now.
    pub fn label_migrations(&self, key: &ServiceKey, backup: &mut Snapshot) {
        let service = self.service(key);
        let Some((service, (newest, earlier))) = service.zip(self.revisions_of(key).split_last())
        else {
            return;
        };
        let is_migrated = self
            .clients_of(key)
            .iter()
            .all(|client| !self.has_unfinished_migration(client));
        let succeeded = earlier
            .iter()
            .filter(|revision| revision.rollout == Rollout::Succeeded);
        let mut revisions = Vec::from_iter(succeeded.chain(is_migrated.then_some(newest)));
        revisions.retain(|revision| {
            revision.number <= backup.revision
                && !service.undone_revisions.contains(&revision.number)
        });
        backup.set_data_revisions(&revisions);
    }

    /// Returns the revisions whose migrations are not known to be in a backup.
    pub(crate) fn revisions_undone_by(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
    ) -> BTreeSet<u64> {
        let is_of_stack = snapshot.series == self.series()
            && snapshot
                .repository()
                .and_then(|name| name.service())
                .is_none_or(|source| source.stack == key.stack);
        let recorded = snapshot.data_revisions();
        // Numbers begin again after `down -v`, so the time must fit too.
        let is_saved = |revision: &Revision| match &recorded {
            _ if !is_of_stack => false,
            Some((numbers, time)) => numbers.contains(&revision.number) && revision.at <= *time,
            None => revision.number <= snapshot.revision && revision.at <= snapshot.at,
        };
        self.revisions_of(key)
            .iter()
            .filter(|revision| !is_saved(revision))
            .map(|revision| revision.number)
            .collect()
    }

    /// Returns the services that must run again after a restore: the clients whose version has not met the data in
    /// the backup, and everything that waits for their migrations. Many servers migrate when they start.
    pub(crate) fn newer_than_backup(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
    ) -> BTreeSet<ServiceKey> {
        // A rollback replaces these services.
        let applies = !self.is_rolling_back(&key.stack);
        let Some(history) = self.histories.get(&key.stack).filter(|_| applies) else {
            return BTreeSet::new();
        };
        let undone = self.revisions_undone_by(key, snapshot);
        let mut newer = self.clients_of(key);
        newer.retain(|client| {
            let saved = history
                .revisions
                .iter()
                .filter(|revision| !undone.contains(&revision.number));
            let current = history
                .newest()
                .and_then(|newest| introduced_in(history, newest, client));
            current
                > saved
                    .filter_map(|revision| introduced_in(history, revision, client))
                    .max()
                || self.has_run_host_files_since(client, snapshot)
        });
        let migrations = newer
            .iter()
            .filter(|client| self.migrating_service(client).is_some());
        &newer | &self.with_dependents(migrations.cloned().collect())
    }

    /// Returns whether a migration that mounts files of the host has run since a backup. They change without a revision.
    fn has_run_host_files_since(&self, key: &ServiceKey, snapshot: &Snapshot) -> bool {
        let mounts_files = |service: &Service| {
            !service.has_migrated
                && service
                    .spec
                    .binds()
                    .any(|(_, kind)| kind == crate::PathKind::Data)
        };
        self.service(key)
            .is_some_and(|service| self.is_migration(key, service) && mounts_files(service))
            && self.has_run_since(key, snapshot)
    }

    fn has_run_since(&self, key: &ServiceKey, snapshot: &Snapshot) -> bool {
        let mut starts = self.tasks_of(key).filter_map(|task| {
            let container = task.container()?;
            container
                .started_at
                .max(container.exit.as_ref().map(|exit| exit.at))
        });
        starts.any(|at| at > snapshot.at)
    }

    /// Returns the migrations that are newer than a backup, in the stacks that depend on a service's stack in `orc.yaml`.
    /// A restore does not run them, because nothing says which of the stack's databases they use.
    #[must_use]
    pub fn newer_in_dependent_stacks(
        &self,
        key: &ServiceKey,
        snapshot: &Snapshot,
    ) -> Vec<(ServiceKey, MigrationKind)> {
        let owner = self.owner_of(&key.stack);
        let stacks = owner.into_iter().flat_map(|(_, source, _)| &source.stacks);
        let dependents =
            stacks.filter(|(_, stack)| stack.definition.depends_on.contains(&key.stack));
        let services = dependents.flat_map(|(name, _)| self.services_of_revision(name));
        let newer = services.filter_map(|(other, _)| {
            let service = self.migrating_service(&other)?;
            let history = self.histories.get(&other.stack)?;
            let first = history.revision(introduced_in(history, history.newest()?, &other)?)?;
            let kind = match self.is_migration(&other, service) {
                true => MigrationKind::Service,
                false => MigrationKind::PreStart,
            };
            let is_newer = first.at > snapshot.at || self.has_run_since(&other, snapshot);
            is_newer.then_some((other, kind))
        });
        newer.collect()
    }

    /// Returns the names of the migrations that must run again, because a new spec gives a service other storage.
    pub(crate) fn migrations_for_new_storage(&self, new: &StackSpec) -> BTreeSet<String> {
        let moved = self
            .services_of_revision(&new.name)
            .filter(|(key, service)| {
                let before = Vec::from_iter(service.spec.written_locations());
                let mut after = new
                    .services
                    .get(&key.service)
                    .into_iter()
                    .flat_map(|spec| spec.written_locations());
                after.any(|location| !before.contains(&location))
            });
        let migrations = moved.flat_map(|(key, _)| self.migrations_of_data(&key));
        let names = migrations.map(|key| key.service);
        names
            .filter(|name| new.services.contains_key(name))
            .collect()
    }

    /// Returns the migrations that must run again if the services that wait for the data in a place start without it.
    pub(crate) fn migrations_of_awaited(&self, place: &Place) -> BTreeSet<ServiceKey> {
        let waiting = self.services().filter(|(key, service)| {
            let volumes = service.spec.volumes.values().cloned().map(Place::Volume);
            let mut mounted = service.spec.places().map(|(_, place)| place).chain(volumes);
            let is_active =
                |task: &Task| task.is_alive() && self.is_up(task.node) || self.has_completed(task);
            service.run == RunState::Started
                && mounted.any(|mounted| place.contains(&mounted))
                && !self.tasks_of(key).any(is_active)
        });
        waiting
            .flat_map(|(key, _)| self.migrations_of_data(&key))
            .collect()
    }

    fn migrations_of_data(&self, key: &ServiceKey) -> BTreeSet<ServiceKey> {
        let mut clients = self.clients_of(key);
        clients.retain(|client| self.migrating_service(client).is_some());
        clients
    }

    /// Returns whether a restore has undone what a service's migration did in a revision.
    pub(crate) fn is_migration_undone(
        &self,
        migration: &ServiceKey,
        history: &History,
        revision: &Revision,
    ) -> bool {
        self.services_of_revision(&migration.stack)
            .any(|(key, service)| {
                let is_undone =
                    |revision: &Revision| service.undone_revisions.contains(&revision.number);
                let applied = history
                    .revisions
                    .iter()
                    .filter(|other| other.rollout == Rollout::Succeeded && !is_undone(other));
                is_undone(revision)
                    && self.clients_of(&key).contains(migration)
                    && introduced_in(history, revision, migration)
                        > applied
                            .filter_map(|other| introduced_in(history, other, migration))
                            .max()
            })
    }

    /// Returns a service if it is a migration, or has one in `pre_start`.
    pub(crate) fn migrating_service(&self, key: &ServiceKey) -> Option<&Service> {
        self.service(key).filter(|service| {
            service.spec.one_off.is_none()
                && (self.is_migration(key, service) || service.spec.has_shared_pre_start())
                && (service.replicas > 0 || service.has_migrated)
        })
    }

    /// Returns whether a service has a migration that is not known to have completed.
    #[must_use]
    pub fn has_unfinished_migration(&self, key: &ServiceKey) -> bool {
        let Some(service) = self
            .migrating_service(key)
            .filter(|service| !service.has_migrated)
        else {
            return false;
        };
        let is_done = |task: &Task| match self.is_migration(key, service) {
            true => self.has_completed(task),
            false => {
                task.has_run()
                    && task
                        .container()
                        .is_some_and(|container| container.generation >= task.generation)
            }
        };
        // A restore leaves stopped services alone, so their last result may be about other data.
        service.run != RunState::Started
            || !self
                .tasks_in_slot(key, FIRST_SLOT)
                .any(|task| service.has_version_of(task) && is_done(task))
    }

    /// Returns the services of its stack that can change a service's data.
    fn clients_of(&self, key: &ServiceKey) -> BTreeSet<ServiceKey> {
        let Some(spec) = self.service(key).map(|service| &service.spec) else {
            return BTreeSet::new();
        };
        let places = Vec::from_iter(spec.written_locations());
        let mut clients = self.with_dependents(self.users_of_data(key, &places));
        // A migration without `depends_on` does not say which database it uses.
        let services = self.services_of_revision(&key.stack);
        let unbound = services.filter(|(other, service)| {
            service.spec.compose.depends_on.is_empty()
                && self.is_migration(other, service)
                && self
                    .dependents(other)
                    .any(|(dependent, _)| dependent != key && clients.contains(dependent))
        });
        clients.append(&mut unbound.map(|(other, _)| other).collect());
        clients.retain(|client| client.stack == key.stack);
        clients
    }

    /// Adds the services that depend on these, directly or not.
    pub(crate) fn with_dependents(
        &self,
        mut services: BTreeSet<ServiceKey>,
    ) -> BTreeSet<ServiceKey> {
        let mut open = Vec::from_iter(services.iter().cloned());
        while let Some(service) = open.pop() {
            let dependents = self.dependents(&service).map(|(key, _)| key.clone());
            open.extend(dependents.filter(|key| services.insert(key.clone())));
        }
        services
    }

    fn revisions_of(&self, key: &ServiceKey) -> &[Revision] {
        self.histories
            .get(&key.stack)
            .map_or(&[], |history| &history.revisions)
    }
}

/// Returns the first revision with the version that a service has in `revision`. A migration includes those that were
/// introduced before it.
fn introduced_in(history: &History, revision: &Revision, key: &ServiceKey) -> Option<u64> {
    let version = |revision: &Revision| {
        let service = revision.services.get(&key.service)?;
        Some((
            &history.specs.get(&service.spec)?.hash,
            service.image.clone(),
        ))
    };
    let (hash, image) = version(revision)?;
    let first = history.revisions.iter().find(|old| {
        version(old).is_some_and(|(old_hash, old_image)| {
            old_hash == hash && (image.is_none() || old_image == image)
        })
    });
    first.map(|first| first.number)
}
