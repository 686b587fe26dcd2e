//! The run that backs up a service.

use crate::jobs::limits::{RECENT_CRASH_MS, START_WAIT_MS};
use cluster::compose_spec::{Backup, Consistency};
use cluster::health::{Condition, Replica};
use cluster::jobs::{Action, Cause, Mark, NoBackup, Save, Snapshot, Step};
use cluster::limits::FILES_PAUSE_MS;
use cluster::{DesiredState, Gate, RevisionOrigin, Rollout, Task, Timestamp};

use super::run::{Flow, Runner, check_node, ready_replica};
use super::{Effect, Reply, Stage};

impl Runner<'_> {
    pub(super) fn back_up(&mut self, rule: Backup) -> Flow<String> {
        let state = self.state;
        let service = &self.job.service;
        if self.run.place.is_none() {
            self.await_data()?;
        }
        let (task, node) = self.choose(match rule.consistency {
            Consistency::Dump { .. } => ready_replica(state, service).or_else(|reason| {
                let task = state.task_with_data(service).ok();
                task.filter(|task| self.must_skip_dump(task)).ok_or(reason)
            }),
            _ => state
                .task_with_data(service)
                .map_err(|reason| reason.to_string()),
        })?;
        let (repository, marker) = self.open_repository(service)?;
        let reply = self.perform_when(Stage::Main, |runner| {
            let container = state.tasks.get(&task);
            let container = container.ok_or("its container was removed".to_owned())?;
            let spec = &container.spec;
            let mut labels = runner.labels(container);
            if let Some(recipe) = rule.recipe {
                labels.set_recipe(recipe);
            }
            // A changed `x-backup` replaces no container, so only the service has the current rule.
            let current_spec = state.service(service).map_or(spec, |service| &service.spec);
            let dump_scope = match rule.dump_covers.is_empty() {
                true => spec.guessed_dump_scope(),
                false => current_spec.dump_scope(),
            };
            let saved_to = state
                .jobs
                .get(runner.job)
                .and_then(|job| job.saved_to.as_ref());
            let save = Save {
                task,
                skipped: spec.targets_without_data(),
                dump_scope,
                database: container
                    .database()
                    .filter(|database| !database.is_assumed)
                    .cloned(),
                is_health_unknown: !state.replica(container).is_proven(runner.input.now),
                path: Some(state.repository_of(service)),
                has_backups: saved_to.is_some()
                    && saved_to == state.repository_location(service).as_ref(),
                repository,
                marker,
                labels,
                consistency: match rule.consistency {
                    Consistency::Dump { .. } if runner.must_skip_dump(container) => {
                        Consistency::Freeze(FILES_PAUSE_MS)
                    }
                    declared => declared,
                },
                keep: rule.keep,
                checks_size: !runner.run.options.accepts_size,
                schedule: Some(rule.schedule),
                is_replicated: state.is_replicated(service),
                node: Some(node),
                fallback: runner.fallback(),
            };
            Ok(runner.order(node, Step::Save(Box::new(save))))
        })?;
        self.record_warnings(&reply)?;
        Ok(reply.summary())
    }

    fn record_warnings(&mut self, reply: &Reply) -> Flow<()> {
        if let Reply::Saved { warnings, .. } = reply
            && !warnings.is_empty()
        {
            let action = Action::Warn {
                job: self.job.clone(),
                number: self.run.number,
                warnings: warnings.clone(),
            };
            self.perform(Stage::RecordWarnings, Effect::submit(action))?;
        }
        Ok(())
    }

    /// Waits for other operations on the data, but fails immediately if the data, its node or its containers are gone.
    fn await_data(&mut self) -> Flow<()> {
        let (state, service) = (self.state, &self.job.service);
        let gets_containers = state.service(service).is_some_and(|service| {
            service.spec.is_global() || service.wanted_slots().next().is_some()
        });
        if !gets_containers
            && let Err(reason @ NoBackup::NoContainer) = state.task_with_data(service)
        {
            return Err(reason.to_string().into());
        }
        // Any ready replica can produce the dump.
        if state.is_replicated(service) {
            return self.await_volumes();
        }
        if let Some(home) = state.node_with_data(service) {
            check_node(state, home).map_err(|lost| lost.reason)?;
        }
        if let Some(place) = state.tasks_of(service).find_map(Task::lost_place) {
            return Err(format!(
                "the data in `{place}` is missing; see `orc -p {} why`",
                service.stack
            )
            .into());
        }
        // A restart repeats the failed backup that an update waits for, which would fail again on the old container.
        if self.run.cause == Cause::Update && state.tasks_of(service).any(is_restarting) {
            let reason = "its container has not restarted".to_owned();
            return self.wait_until(&Stage::AwaitStart, START_WAIT_MS, Err(reason));
        }
        self.await_volumes()
    }

    /// Returns what the state knows about the new backup of a container.
    fn labels(&self, task: &Task) -> Snapshot {
        let mut labels = Snapshot {
            series: self.state.own_series(),
            revision: self.revision_of_data().unwrap_or_default(),
            is_before_update: self.run.cause == Cause::Update,
            ..Snapshot::default()
        };
        if is_failing(&self.state.replica(task), self.input.now) {
            labels.mark(Mark::Failing);
        }
        let history = self.state.histories.get(&task.service.stack);
        let revision = history.and_then(|history| history.revision(labels.revision));
        if revision.is_some_and(|revision| {
            revision.rollout != Rollout::Succeeded
                || revision.note.origin == RevisionOrigin::Rollback
        }) {
            labels.set_after_failed_release();
        }
        self.state.label_migrations(&task.service, &mut labels);
        if self.state.is_delegated(&task.service.stack) {
            labels.mark(Mark::Delegated);
        }
        labels
    }

    /// Returns whether to save the files of a database that cannot produce a dump. The waiting update may be its fix.
    fn must_skip_dump(&self, task: &Task) -> bool {
        let state = self.state;
        // The files of one replica cannot be restored.
        let is_down = state.stays_down_for_backup(task) && !state.is_replicated(&task.service);
        self.run.cause == Cause::Update
            && (is_down || is_failing(&state.replica(task), self.input.now))
    }

    /// Returns what to do if a dump fails. The waiting update may be its fix, as when it corrects a password.
    fn fallback(&self) -> Option<Consistency> {
        // The files of one replica cannot be restored.
        (self.run.cause == Cause::Update && !self.state.is_replicated(&self.job.service))
            .then_some(Consistency::Freeze(FILES_PAUSE_MS))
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

/// Returns whether a node has yet to carry out a requested restart.
pub(super) fn is_restarting(task: &Task) -> bool {
    let is_due = task.desired == DesiredState::Run && task.gate == Gate::Open;
    let container = task.container();
    let is_behind = container.is_some_and(|container| container.generation < task.generation);
    is_due && is_behind && task.problem().is_none()
}

/// Returns whether the program is failing or has just failed, which may be due to its data.
fn is_failing(replica: &Replica<'_>, now: Timestamp) -> bool {
    match replica.condition(now) {
        Condition::Stopped | Condition::Interrupted | Condition::Blocked => false,
        condition => {
            condition.is_failing() || replica.fault_free_at(RECENT_CRASH_MS, now).is_some()
        }
    }
}
