//! The run that backs up a service.

use cluster::compose_spec::{Backup, Consistency};
use cluster::jobs::{Cause, Save, Snapshot, Step};

use super::run::{Flow, Runner, Stage, check_node, ready_replica};

impl Runner<'_> {
    pub(super) fn back_up(&mut self, rule: Backup) -> Flow<String> {
        let state = self.state;
        let service = &self.job.service;
        // Wait for a container that is still starting, but fail immediately if its node is down.
        if self.run.place.is_none()
            && let Some(home) = state.node_with_data(service)
        {
            check_node(state, home).map_err(|lost| lost.reason)?;
        }
        let (task, node) = self.choose(match rule.consistency {
            Consistency::Dump { .. } => ready_replica(state, service),
            _ => state.task_with_data(service),
        })?;
        let (repository, marker) = self.open_repository(service)?;
        let reply = self.perform_when(Stage::Main, |runner| {
            let spec = &state
                .tasks
                .get(&task)
                .ok_or("its container was removed".to_owned())?
                .spec;
            let labels = Snapshot {
                series: state.series(),
                revision: runner.revision_of_data().unwrap_or_default(),
                is_before_update: runner.run.cause == Cause::Update,
                ..Snapshot::default()
            };
            let save = Save {
                task,
                skipped: spec.targets_without_data(),
                database: spec.database_mount().map(|mount| mount.target.clone()),
                repository,
                marker,
                labels,
                consistency: rule.consistency,
                keep: rule.keep,
            };
            Ok(runner.order(node, Step::Save(Box::new(save))))
        })?;
        Ok(reply.summary())
    }

    /// Returns the revision that has written the data. While an update waits for this backup, that is not the newest.
    fn revision_of_data(&self) -> Option<u64> {
        match &self.state.jobs.get(self.job)?.update {
            Some(update) => Some(update.revision),
            None => Some(
                self.state
                    .histories
                    .get(&self.job.service.stack)?
                    .newest()?
                    .number,
            ),
        }
    }
}
