//! Follows the migrations that run again because a restored backup lacks them.

use cluster::jobs::Snapshot;
use cluster::{MigrationKind, RolloutProgress, RunState};

use super::Stage;
use super::run::{Flow, Halt, Runner};

impl Runner<'_> {
    /// Waits until they have completed. Returns the end of the summary.
    pub(super) fn await_migrations(&mut self, snapshot: &Snapshot) -> Flow<String> {
        let state = self.state;
        let mut is_working = false;
        for key in &self.run.restore.migrations {
            // A backup that an update waits for cannot begin before this restore has ended.
            let service = state.service(key).filter(|service| {
                service.run == RunState::Started && state.awaited_backup(key).is_none()
            });
            let Some(service) = service.filter(|_| state.has_unfinished_migration(key)) else {
                continue;
            };
            let name = &key.service;
            let progress = state.service_progress(key, service, self.input.now);
            let failure = format!(
                "the migration in `{name}` fails on the restored data: {}; to restore without it, run `orc -p {} stop` first",
                progress.reason(),
                key.stack
            );
            let stage = Stage::AwaitMigration {
                service: name.clone(),
            };
            self.memory.waiting_for = Some(format!("migrating with `{name}`"));
            self.agenda.wake_by(progress.look_again());
            match progress {
                // It waits for another service, whose failure says nothing about this data.
                _ if self.lasting_wait(std::slice::from_ref(key)).is_some() => {}
                RolloutProgress::Starting { .. } | RolloutProgress::Ready => is_working = true,
                _ if state.tasks_of(key).all(|task| task.has_finished()) => {
                    return Err(failure.into());
                }
                _ => self.wait_until(&stage, self.failing_start_ms(), Err(failure))?,
            }
        }
        match is_working {
            true => Err(Halt::Pending),
            false => Ok(self.migrations_note(snapshot)),
        }
    }

    /// Says which migrations have run, and which have not.
    pub(super) fn migrations_note(&self, snapshot: &Snapshot) -> String {
        let revision = snapshot.revision;
        let notes = self.run.restore.migrations.iter().map(|key| {
            let name = &key.service;
            match self.state.has_unfinished_migration(key) {
                true => format!("; `{name}` migrates this data of r{revision} when it starts"),
                false => format!("; `{name}` has migrated this data of r{revision}"),
            }
        });
        let elsewhere = self
            .state
            .newer_in_dependent_stacks(&self.job.service, snapshot);
        let advice = elsewhere.into_iter().map(|(key, kind)| {
            let command = match kind {
                MigrationKind::Service => "run --rm",
                MigrationKind::PreStart => "restart",
            };
            format!(
                "; this data may lack the migration of `{key}`, so run `orc -p {} {command} {}`",
                key.stack, key.service
            )
        });
        notes.chain(advice).collect()
    }
}
