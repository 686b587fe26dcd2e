//! Restores a service whose replicas have their own data. It keeps running, and its own replication spreads the dump.
//!
//! The services that depend on it are stopped, and a dump of the current data is kept in a volume. If the backup then fails
//! to load, that dump is loaded again.

use cluster::compose_spec::{Backup, Consistency};
use cluster::jobs::{Action, Order, RestorePhase, Snapshot, Step, Verdict, Work};
use cluster::{NodeId, ServiceKey, TaskId, VolumeName};

use super::restore::check_stopped;
use super::run::{Flow, Halt, Runner, ready_replica};
use super::{Effect, RunError, Stage};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl Runner<'_> {
    pub(super) fn restore_in_place(
        &mut self,
        rule: &Backup,
        snapshot: &Snapshot,
        load: Vec<String>,
    ) -> Flow<String> {
        let (job, number) = (self.job.clone(), self.run.number);
        let service = &self.job.service;
        let (dump, _) = commands(rule)?;
        let replica = ready_replica(self.state, service).map_err(|reason| {
            format!(
                "{reason} to load the dump into; `orc -p {} why` shows how to start it empty",
                service.stack
            )
        });
        let (task, node) = self.choose(replica)?;
        // A missing or wrong key must not stop any service.
        let (repository, _) = self.open_repository(service)?;
        let volume = self.kept_volume();
        if !self.run.has_switched {
            self.perform(
                Stage::Hold,
                Effect::submit(Action::Hold(job.clone(), number)),
            )?;
            let kept = self.perform_when(Stage::KeepDump, |runner| {
                runner.await_dependents(&Stage::KeepDump)?;
                let volume = volume.clone();
                Ok(runner.order(
                    node,
                    Step::KeepDump {
                        task,
                        command: dump,
                        volume,
                    },
                ))
            });
            if let Err(Halt::Ended(error)) = kept {
                return Err(format!("cannot save the current data first: {}; if the database is damaged, create an empty one in its place, and restore again", error.reason).into());
            }
            kept?;
            self.perform(
                Stage::RecordSwitch,
                Effect::submit(Action::Switch(job, number, vec![volume])),
            )?;
            return Err(Halt::Pending);
        }
        if self.run.restore.phase == RestorePhase::Replacing {
            let name = service.service.clone();
            let step = Step::Load(name.clone(), task, load, repository, snapshot.id.clone());
            self.perform(Stage::Load { service: name }, self.order(node, step))?;
            self.perform(
                Stage::Resume,
                Effect::submit(Action::Resume { job, number }),
            )?;
            return Err(Halt::Pending);
        }
        let migrations = self.await_migrations(snapshot)?;
        let files = snapshot.mounts.iter().filter(|mount| mount.empty.is_none());
        let skipped = String::from_iter(
            files.map(|mount| format!("; skipped the files of `{}`", mount.target)),
        );
        Ok(format!(
            "restored {}{migrations}{skipped}{}",
            snapshot.short_id(),
            self.trash_note(
                "a dump of the replaced data",
                &[cluster::jobs::Location::Volume(volume, String::new())],
                node
            )
        ))
    }

    /// Loads the previous data again if a failed restore may have changed it, and returns the error to record.
    pub(super) fn recover_in_place(&mut self, error: RunError) -> Flow<RunError> {
        let is_reverted = self.run.restore.phase == RestorePhase::Reverted;
        // `Unknown` would keep the dependents stopped.
        let failed = |reason| RunError {
            verdict: Verdict::Failed,
            reason,
        };
        if is_reverted {
            return Ok(failed(format!(
                "{}; the previous data is back in place",
                error.reason
            )));
        }
        // The dependents may have written since, which a return to the previous data would destroy.
        if self.run.restore.phase == RestorePhase::Starting {
            return Ok(failed(format!(
                "{}; the backup stays loaded, and a dump of the replaced data is in `{}`",
                error.reason,
                self.kept_volume()
            )));
        }
        let Some((task, node)) = self.run.place.filter(|_| self.run.has_switched) else {
            return Ok(failed(error.reason));
        };
        match self.reload(task, node, &error.reason) {
            Halt::Pending => Err(Halt::Pending),
            Halt::Ended(second) => Ok(failed(format!(
                "{}; cannot put the previous data back from `{}`: {}; the services that depend on `{}` stay stopped, so restore again",
                error.reason,
                self.kept_volume(),
                second.reason,
                self.job.service.service
            ))),
        }
    }

    /// Takes the next step of loading the kept dump.
    fn reload(&mut self, task: TaskId, node: NodeId, reason: &str) -> Halt {
        let (job, number) = (self.job.clone(), self.run.number);
        let result = if self.run.restore.phase < RestorePhase::Reverting {
            let reason = reason.to_owned();
            self.perform(
                Stage::Abort,
                Effect::submit(Action::Abort {
                    job,
                    number,
                    reason,
                }),
            )
        } else {
            self.perform_when(Stage::Revert, |runner| runner.reload_order(task, node))
                .and_then(|_| {
                    let rejected = Vec::new();
                    self.perform(
                        Stage::RecordRevert,
                        Effect::submit(Action::Revert {
                            job,
                            number,
                            rejected,
                        }),
                    )
                })
        };
        result.err().unwrap_or(Halt::Pending)
    }

    fn reload_order(&mut self, first_task: TaskId, node: NodeId) -> Flow<Effect> {
        self.await_dependents(&Stage::Revert)?;
        let Some(Work::Restore(rule)) = self.state.work_of(self.job) else {
            return Err("its `x-backup` was removed".to_owned().into());
        };
        // The replica may have been replaced, but the dump is on its node.
        let mut tasks = self.state.tasks_of(&self.job.service);
        let task = tasks.find(|task| task.node == node && task.is_ready());
        let step = Step::LoadKeptDump {
            task: task.map_or(first_task, |task| task.id),
            command: commands(&rule)?.1,
            volume: self.kept_volume(),
        };
        // The run itself may have reached its time limit.
        let timeout_ms = Work::Restore(rule).timeout_ms();
        let order = Box::new(Order {
            job: self.job.clone(),
            run: self.run.id(),
            timeout_ms,
            step,
        });
        Ok(Effect::Order { node, order })
    }

    fn await_dependents(&mut self, stage: &Stage) -> Flow<()> {
        self.memory.waiting_for = Some("stopping the services that depend on it".to_owned());
        let stopped = check_stopped(self.state, self.run.stopped.iter().cloned());
        self.wait_until(stage, SERVICES_WAIT_MS, stopped)
    }

    fn kept_volume(&self) -> VolumeName {
        let ServiceKey { stack, service } = &self.job.service;
        VolumeName(format!("{stack}_{service}-before-{}", self.run.id()))
    }
}

/// Returns the commands `dump` and `load`.
fn commands(rule: &Backup) -> Result<(Vec<String>, Vec<String>), String> {
    match &rule.consistency {
        Consistency::Dump { dump, load } => Ok((dump.clone(), load.clone())),
        _ => Err("its `x-backup` has no `dump` command any more".to_owned()),
    }
}
