//! Keeps the records of jobs, and begins and ends their runs.

use std::collections::BTreeSet;

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::jobs::{Action, Cause, Job, JobKey, RestoreProgress, Run, RunOptions, Verdict, Work};
use crate::{Event, Refusal, RunState, Service, ServiceKey, Timestamp, limits};

impl Step<'_> {
    pub(crate) fn change_jobs(&mut self, action: Action) -> Result<(), Refusal> {
        match action {
            Action::Begin(key, schedule, due) => {
                let job = self.job(&key)?;
                if job.schedule == Some(schedule) && !std::mem::replace(&mut job.has_begun, true) {
                    job.used.add(due);
                }
            }
            Action::Start(key, cause) => self.start_run(&key, cause)?,
            Action::StartWith { job, options } => self.start_with(&job, options)?,
            Action::Place(key, number, task) => {
                let node = self.state.tasks.get(&task).map(|own| own.node);
                let node = node.ok_or_else(|| conflict("the container was removed".to_owned()))?;
                self.running(&key, number)?
                    .place
                    .get_or_insert((task, node));
            }
            Action::Hold(key, number) => self.hold_for_restore(&key, number)?,
            Action::Switch(key, number, kept) => self.switch_to_restored(&key, number, &kept)?,
            Action::Copy(key, number, backups, only_dumps) => {
                self.running(&key, number)?;
                self.start_copy(&key.service.stack, &backups, only_dumps)?;
            }
            Action::Finish(key, number, verdict, detail) => {
                self.running(&key, number)?;
                // The backup has found no data.
                if verdict == Verdict::Skipped {
                    self.stop_awaiting_backup(&key);
                }
                self.finish_run(&key, verdict, detail);
            }
            Action::SkipBackup { job } => self.skip_backup(&job)?,
            Action::Stop(services) => {
                self.set_run(&services, &crate::RunAction::Stop(Default::default()))?
            }
            Action::Target(name, target) => self.set_target(name, target)?,
            Action::Warn {
                job,
                number,
                mut warnings,
            } => {
                let texts = [&mut warnings.dump_failure, &mut warnings.forgotten_id];
                for text in texts.into_iter().flatten() {
                    *text = text.chars().take(limits::RUN_DETAIL_CHARS).collect();
                }
                self.running(&job, number)?.warnings = warnings;
            }
            Action::Cancel { job, number } => self.running(&job, number)?.is_cancelled = true,
            Action::Resume { job, number } => self.resume_after_restore(&job, number)?,
            Action::Abort {
                job,
                number,
                reason,
            } => self.abort_restore(&job, number, &reason)?,
            Action::Revert {
                job,
                number,
                rejected,
            } => self.revert_restore(&job, number, &rejected)?,
            Action::RecordTags { job, number, tags } => self.record_tags((&job, number), tags)?,
            Action::DeployUpdate {
                job,
                number,
                revision,
                replacements,
                images,
            } => {
                self.deploy_update((&job, number), (revision, replacements), images)?;
            }
        }
        self.events.insert(Event::Jobs);
        Ok(())
    }

    fn start_with(&mut self, key: &JobKey, options: RunOptions) -> Result<(), Refusal> {
        let backups = self.state.backups_of(&key.service.stack);
        if !options
            .services
            .iter()
            .all(|name| backups.contains_key(name))
        {
            return Err(conflict(
                "only services with `x-backup` can be tested".to_owned(),
            ));
        }
        self.start_run(key, Cause::Command)?;
        if let Some(run) = &mut self.job(key)?.running {
            run.options = options;
        }
        Ok(())
    }

    fn skip_backup(&mut self, key: &JobKey) -> Result<(), Refusal> {
        if !self.stop_awaiting_backup(key) {
            return Err(conflict(format!(
                "no update is waiting for a backup of `{}`",
                key.service.service
            )));
        }
        // It would save data that the update is changing.
        if let Some(run) = &mut self.job(key)?.running {
            run.is_cancelled = true;
        }
        Ok(())
    }

    fn job(&mut self, key: &JobKey) -> Result<&mut Job, Refusal> {
        let object = format!("job `{key}`");
        self.state
            .jobs
            .get_mut(key)
            .ok_or(Refusal::NotFound { object })
    }

    pub(crate) fn running(&mut self, key: &JobKey, number: u64) -> Result<&mut Run, Refusal> {
        let run = self
            .job(key)?
            .running
            .as_mut()
            .filter(|run| run.number == number);
        run.ok_or_else(|| conflict(format!("run {number} of job `{key}` has ended")))
    }

    /// Makes the records of a service or a target match its declarations.
    pub(crate) fn sync_jobs(&mut self, key: &ServiceKey) {
        let mut declared = self.state.declared_jobs(key);
        let known = self
            .state
            .jobs
            .range(JobKey::new(key, "")..)
            .map(|(own, _)| own);
        let known = known.take_while(|own| own.service == *key);
        let names = known
            .map(|own| own.name.clone())
            .chain(declared.keys().cloned());
        for name in BTreeSet::from_iter(names) {
            let key = JobKey::new(key, &name);
            let Some(work) = declared.remove(&name) else {
                // The record goes first, because the end of its run changes services, and so leads here again.
                let job = self.state.jobs.remove(&key).unwrap_or_default();
                job.running.inspect(|run| self.clean_up_after(&key, run));
                self.release_update(&key, job.update.is_some());
                self.events.insert(Event::Jobs);
                continue;
            };
            let old = self.state.jobs.get(&key);
            let mut new = old.cloned().unwrap_or_default();
            if new.schedule != work.schedule() {
                (new.schedule, new.has_begun) = (work.schedule(), false);
            }
            let guards = matches!(work, Work::Backup(rule) if rule.before_update);
            let is_released = new.update.take_if(|_| !guards).is_some();
            if old != Some(&new) {
                self.state.jobs.insert(key.clone(), new);
                self.release_update(&key, is_released);
                self.events.insert(Event::Jobs);
            }
        }
    }

    pub(crate) fn start_run(&mut self, key: &JobKey, mut cause: Cause) -> Result<(), Refusal> {
        let missing = || Refusal::NotFound {
            object: format!("job `{key}`"),
        };
        let work = self.state.work_of(key).ok_or_else(missing)?;
        if matches!(work, Work::Restore(_)) != matches!(cause, Cause::Restore(..)) {
            let message = "a restore needs a backup".to_owned();
            return Err(conflict_with_hint(message, "use `orc backup restore`"));
        }
        let mut restore = RestoreProgress::default();
        if let Cause::Restore(snapshot, _) = &cause {
            self.state.check_restore_source(&key.service, snapshot)?;
            self.state.check_restored_layout(&key.service, snapshot)?;
            restore.is_in_place = self.state.restores_in_place(&key.service, snapshot)?;
        }
        let (obstacle, began_at) = (self.state.obstacle(key, &work, &cause), self.at);
        if obstacle.is_none() && self.replays_abandoned_backup(key) {
            return Ok(());
        }
        let job = self.job(key)?;
        match (&cause, &obstacle) {
            (Cause::Due(due), _) if job.used.until(*due).is_some() => {
                return Err(conflict(format!("job `{key}` has had that run")));
            }
            (Cause::Due(due), _) => job.used.add(*due),
            (_, Some(reason)) => {
                return Err(conflict(format!("job `{key}` cannot start: {reason}")));
            }
            (_, None) => {}
        }
        if let Some(update) = job.update.as_mut().filter(|_| obstacle.is_none()) {
            (update.has_failed, cause) = (false, Cause::Update);
        }
        let mut run = job.next_run(cause, began_at);
        run.restore = restore;
        if let Some(detail) = obstacle {
            job.record_skipped(run, detail);
            return Ok(());
        }
        job.is_outdated = false;
        run.update = matches!(work, Work::Update(_)).then(Box::default);
        let (number, is_awaited) = (job.running.insert(run).number, job.update.is_some());
        self.release_update(key, is_awaited);
        if let Work::Command(own) = work
            && !own.is_exec
            && let Err(refusal) = self.create_run_container(key, number, own.command)
        {
            self.finish_run(key, Verdict::Failed, format!("it cannot start: {refusal}"));
        }
        Ok(())
    }

    pub(crate) fn finish_run(&mut self, key: &JobKey, verdict: Verdict, detail: String) {
        let Some(job) = self.state.jobs.get_mut(key) else {
            return;
        };
        let Some(run) = job.running.take() else {
            return;
        };
        let is_awaited = run.cause == Cause::Update;
        if is_awaited && verdict == Verdict::Succeeded {
            job.update = None;
        }
        job.update
            .iter_mut()
            .for_each(|update| update.has_failed = is_awaited);
        let run = Run {
            end: Some((verdict, self.at)),
            detail: detail.chars().take(limits::RUN_DETAIL_CHARS).collect(),
            ..run
        };
        job.record(run.clone());
        if verdict == Verdict::Succeeded {
            self.record_backup(key, &run);
        }
        self.release_update(key, is_awaited);
        self.clean_up_after(key, &run);
    }

    /// Prepares the jobs of a state from a backup. The due times since then may have had their runs.
    pub(crate) fn distrust_jobs(&mut self) {
        for key in Vec::from_iter(self.state.jobs.keys().cloned()) {
            self.finish_run(
                &key,
                Verdict::Skipped,
                "the state was restored from a backup".to_owned(),
            );
            if let Some(job) = self.state.jobs.get_mut(&key) {
                (job.has_begun, job.is_outdated) = (false, false);
                job.saved_to = None;
            }
        }
        for stack in Vec::from_iter(self.state.rollbacks.keys().cloned()) {
            self.end_rollback(&stack, Some("the state was restored from a backup"));
        }
    }

    /// Removes what a run has created, and starts what it has stopped.
    fn clean_up_after(&mut self, key: &JobKey, run: &Run) {
        let name = key.container(run.number);
        let is_own = |own: &&Service| {
            !own.removing && own.spec.job_of_run(&name.stack).as_ref() == Some(key)
        };
        if let Some(container) = self.state.service(&name).filter(is_own).cloned() {
            self.store_service(
                &name,
                Service {
                    removing: true,
                    ..container
                },
            );
        }
        if (run.update.as_ref()).is_some_and(|update| !update.replacements.is_empty()) {
            self.withdraw_update(&key.service.stack);
        }
        self.record_rollback_restore(key, run);
        self.clean_up_restore(key, run);

        let has_no_dump = matches!(&run.cause, Cause::Restore(snapshot, _) if snapshot.is_dump())
            && run.may_have_switched()
            && run.verdict() != Some(Verdict::Succeeded);
        match has_no_dump {
            // The services were started already, and a user may have stopped them since.
            _ if run.restore.phase == crate::jobs::RestorePhase::Starting => {}
            // The database may have a part of the dump, so its clients stay stopped.
            true if run.restore.is_in_place => {}
            _ if run.restore.is_in_place && self.state.has_partial_dump(&key.service) => {}
            // Its clients would take the empty database for the real one, and so would the next backup.
            true => self.set_service_run(&key.service, RunState::Stopped(Default::default())),
            false => run
                .stopped
                .iter()
                .for_each(|service| self.start_again(service)),
        }
        if key.name == crate::jobs::VERIFY
            && !matches!(self.state.work_of(key), Some(Work::Command(_)))
        {
            self.remove_copy(&key.service.stack.copy());
        }
    }
}

impl Job {
    pub(crate) fn next_run(&mut self, cause: Cause, began_at: Timestamp) -> Run {
        self.count += 1;
        Run {
            number: self.count,
            cause,
            began_at,
            place: None,
            stopped: BTreeSet::new(),
            has_switched: false,
            end: None,
            detail: String::new(),
            is_cancelled: false,
            restore: Default::default(),
            options: Default::default(),
            warnings: Default::default(),
            update: None,
        }
    }

    pub(crate) fn record_skipped(&mut self, run: Run, detail: String) {
        self.record(Run {
            end: Some((Verdict::Skipped, run.began_at)),
            detail,
            ..run
        });
    }

    fn record(&mut self, run: Run) {
        if run.verdict() == Some(Verdict::Succeeded) {
            self.last_success = Some(run.clone());
        }
        self.history.push(run);
        if self.history.len() > limits::RUNS {
            // Skipped times must not push out the failure that explains them.
            let failure = self.failure().map(|run| run.number);
            self.history
                .remove(usize::from(Some(self.history[0].number) == failure));
        }
    }
}
