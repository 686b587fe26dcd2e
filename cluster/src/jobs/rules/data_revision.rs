//! Starts the migrations that restored or empty data lacks. See `cluster/src/jobs/data_revision.rs`.

use std::collections::BTreeSet;

use crate::apply::Step;
use crate::jobs::Snapshot;
use crate::task::rules::decision::service_mut;
use crate::{Place, Refusal, RunState, ServiceKey, Task};

impl Step<'_> {
    /// Starts the migrations that a backup lacks, and returns them.
    pub(crate) fn migrate_restored(
        &mut self,
        key: &ServiceKey,
        snapshot: &Snapshot,
        stopped: &BTreeSet<ServiceKey>,
    ) -> BTreeSet<ServiceKey> {
        let (migrations, others): (BTreeSet<_>, _) = self
            .state
            .newer_than_backup(key, snapshot)
            .into_iter()
            .partition(|service| self.state.migrating_service(service).is_some());
        for service in migrations.iter().chain(others.intersection(stopped)) {
            // A database that has just loaded its dump keeps its container.
            if service != key || migrations.contains(key) {
                self.start_as_new(service);
            }
        }
        if !self.state.is_rolling_back(&key.stack)
            && let Some(newest) = self
                .state
                .histories
                .get(&key.stack)
                .and_then(|history| history.newest())
        {
            let mut undone = self.state.revisions_undone_by(key, snapshot);
            undone.remove(&newest.number);
            self.set_undone(key, undone);
        }
        migrations
    }

    /// Forgets the data in a place, and migrates the empty storage that waiting services get instead.
    pub(crate) fn give_up_data(&mut self, place: &Place) -> Result<(), Refusal> {
        let migrations = self.state.migrations_of_awaited(place);
        self.forget_place(place)?;
        for migration in &migrations {
            self.start_as_new(migration);
        }
        Ok(())
    }

    /// Records the revisions whose migrations a service's data lacks. Returns the previous ones.
    pub(crate) fn set_undone(&mut self, key: &ServiceKey, undone: BTreeSet<u64>) -> BTreeSet<u64> {
        let Some(service) = service_mut(self.state, key) else {
            return BTreeSet::new();
        };
        let previous = std::mem::replace(&mut service.undone_revisions, undone);
        self.touch_allocations(key);
        previous
    }

    /// Makes the next start of a service run its migrations, or wait for them, because a restore has undone them.
    fn start_as_new(&mut self, key: &ServiceKey) {
        let Some(mut service) = self.state.service(key).cloned() else {
            return;
        };
        let can_repeat = |task: &Task| {
            self.state.is_up(task.node)
                && !task.outdated
                && task.spec.has_shared_pre_start() == service.spec.has_shared_pre_start()
        };
        let mut tasks = self.state.tasks_of(key).peekable();
        // Otherwise the next task would count as a failover, which skips the migration.
        let needs_new_tasks = tasks.peek().is_none() || !tasks.all(can_repeat);
        drop(tasks);
        service.force_update += u64::from(needs_new_tasks);
        if service.is_skipped() {
            service.replicas = service.spec.replicas();
        }
        service.has_migrated = false;
        let is_started = service.run == RunState::Started;
        self.store_service(key, service);
        if is_started {
            self.request_start(key);
        }
    }
}
