//! The problems of jobs, backups and rollbacks with data.

use super::{Kind, Problem, Subject, Survey};
use crate::jobs::{Cause, Job, JobKey, RESTORE, RollbackStatus, UPDATE, Verdict};
use crate::limits::HARMLESS_FAILURE_MS;
use crate::updates::Hold;
use crate::{RevisionOrigin, ServiceKey, StackName, State};

impl Survey {
    /// Checks the last run of a job.
    pub fn check_job(&mut self, key: &JobKey, job: &Job) {
        let Some((run, (verdict, ended_at))) = job.failure().and_then(|run| Some((run, run.end?)))
        else {
            return;
        };
        let verb = match verdict {
            Verdict::Unknown => "ended without a result",
            _ => "failed",
        };
        let message = format!(
            "job `{key}` {verb} {} ago: {}",
            self.age(ended_at),
            run.detail
        );
        let stack = &key.service.stack;
        let hint = match run.place {
            _ if *key == JobKey::check_of_target(&key.service.service) => {
                "fix the target, and run `orc backup check`".to_owned()
            }
            _ if stack.is_standalone() => "check the target, and run `orc backup run`".to_owned(),
            Some(_) => format!("see `orc -p {stack} job logs {}`", key.short()),
            None => format!("see `orc -p {stack} job history {}`", key.short()),
        };
        let mut failures = job
            .history
            .iter()
            .rev()
            .take_while(|run| run.verdict() != Some(Verdict::Succeeded));
        let has_left_data_alone =
            failures.all(|run| matches!(run.cause, Cause::Restore(..)) && !run.may_have_switched());
        if has_left_data_alone && self.has_passed(ended_at.plus_ms(HARMLESS_FAILURE_MS)) {
            return;
        }
        let (kind, hint) = match run.update {
            Some(_) => (
                Kind::UpdateFailed,
                format!(
                    "to check again, run `orc -p {stack} job run {}`",
                    key.short()
                ),
            ),
            None => (Kind::JobFailed, hint),
        };
        let problem = Problem::new(kind, Subject::Job { key: key.clone() }, ended_at, message);
        self.add(problem.hint(hint).only_warn_if(has_left_data_alone));
    }

    /// Checks for newer images that only a user can deploy.
    pub(super) fn check_updates(&mut self, state: &State) {
        for stack in state.histories.keys() {
            for update in state.pending_updates(stack, self.now) {
                let hint = match update.hold {
                    None | Some(Hold::TooNew(_)) => continue,
                    Some(Hold::Rejected) => "to try it anyway, run",
                    Some(_) => "to deploy it, run",
                };
                let jobs = update.replacements.iter().filter_map(|replacement| {
                    let service = ServiceKey::new(stack, &replacement.old.service);
                    state.jobs.get_key_value(&JobKey::new(&service, UPDATE))
                });
                let jobs = Vec::from_iter(jobs);
                let is_reported = jobs.iter().any(|(_, job)| job.failure().is_some());
                if let Some((key, _)) = jobs.first().filter(|_| !is_reported) {
                    let command = state.update_command(stack, &update.replacements);
                    let subject = Subject::Job {
                        key: (*key).clone(),
                    };
                    let since = update.replacements[0].new.since;
                    let message = format!("stack {stack}: {}", update.describe());
                    let problem = Problem::new(Kind::UpdateAvailable, subject, since, message);
                    self.add(problem.hint(format!("{hint} `{command}`")));
                }
            }
        }
    }

    fn check_backup_size(&mut self, key: &JobKey, job: &Job) {
        let Some(run) = &job.last_success else { return };
        if let Some(sizes) = run
            .warnings
            .shrinkage
            .map(crate::jobs::BackupWarnings::shrinkage_text)
        {
            let message = format!("the backup of {} has shrunk {sizes}", key.service);
            let subject = Subject::Service {
                key: key.service.clone(),
            };
            let problem = Problem::new(Kind::BackupShrunk, subject, run.began_at, message);
            self.add(problem.hint(key.shrunk_advice()));
        }
    }

    /// Checks whether the last backup has the files of a database, because its dump had failed.
    fn check_dump(&mut self, key: &JobKey, job: &Job) {
        let run = job
            .last_success
            .as_ref()
            .filter(|_| job.failure().is_none());
        if let Some((run, reason)) =
            run.and_then(|run| Some((run, run.warnings.dump_failure.as_ref()?)))
        {
            let ServiceKey { stack, service } = &key.service;
            let message = format!(
                "the dump of {} failed before an update, so its files were saved instead: {reason}",
                key.service
            );
            let subject = Subject::Job { key: key.clone() };
            let problem = Problem::new(Kind::JobFailed, subject, run.began_at, message);
            let hint = format!("try the dump again with `orc -p {stack} backup run {service}`");
            self.add(problem.hint(hint).only_warn_if(true));
        }
    }

    /// Checks whether a recent backup has found that its node's disk was reset, and nobody has restored the data since.
    fn check_reset(&mut self, state: &State, key: &JobKey, job: &Job) {
        let reset = job.unresolved_reset(state.jobs.get(&JobKey::new(&key.service, RESTORE)));
        let Some((run, id)) =
            reset.filter(|(run, _)| !self.has_passed(run.began_at.plus_ms(HARMLESS_FAILURE_MS)))
        else {
            return;
        };
        let ServiceKey { stack, service } = &key.service;
        let message = format!(
            "backup {id} may have newer data than service {}, whose node's disk was reset to an earlier state",
            key.service
        );
        let subject = Subject::Service {
            key: key.service.clone(),
        };
        let problem = Problem::new(Kind::VolumeDiverged, subject, run.began_at, message);
        self.add(problem.hint(format!(
            "to bring that data back, run `orc -p {stack} backup restore {service} {id}`"
        )));
    }

    /// Checks for services whose backups have ended or moved without a failure that would show it.
    pub(super) fn check_backups(&mut self, state: &State) {
        if let Some(since) = state.restored_site.drill_since {
            let message = "this is a restore drill, which writes no backups, runs no jobs, syncs no Git sources, orders no certificates and sends no notifications".to_owned();
            let problem = Problem::new(Kind::RestoreDrill, Subject::Cluster, since, message);
            return self.add(
                problem.hint("for a real recovery, restore on an empty machine without `--drill`"),
            );
        }
        for (key, job) in &state.jobs {
            self.check_backup_size(key, job);
            self.check_dump(key, job);

            self.check_reset(state, key, job);
            if let Some((former, run)) = state
                .former_repository(key, job)
                .zip(job.last_success.as_ref())
            {
                let ServiceKey { stack, service } = &key.service;
                let message = format!(
                    "service {} has had no backup since its repository changed; the last one went to {former}",
                    key.service
                );
                let subject = Subject::Service {
                    key: key.service.clone(),
                };
                let problem = Problem::new(Kind::BackupMissing, subject, run.began_at, message);
                self.add(problem.hint(format!("run `orc -p {stack} backup run {service}`")));
            }
        }
        for (stack, history) in &state.histories {
            let mut origins = history
                .revisions
                .iter()
                .map(|revision| &revision.note.origin);
            if !origins.any(|origin| *origin == RevisionOrigin::Rollback) {
                continue;
            }
            for (key, _) in state.services_of_revision(stack) {
                let Some(rollback) = state.rollback_without_backups(&key) else {
                    continue;
                };
                let message = format!(
                    "service {key} has no backups any more, because a rollback restored a revision without `x-backup`"
                );
                let subject = Subject::Service { key };
                let problem = Problem::new(Kind::BackupMissing, subject, rollback.at, message);
                self.add(problem.hint("deploy a file with `x-backup`"));
            }
        }
    }

    /// Checks whether a rollback with data is in progress or has failed.
    pub fn check_rollback(&mut self, stack: &StackName, rollback: &RollbackStatus) {
        let subject = Subject::Stack {
            name: stack.clone(),
        };
        let revision = rollback.revision;
        let retry =
            format!("fix the cause, and run `orc -p {stack} rollback --with-data r{revision}`");
        match (rollback.ended_at, &rollback.failure) {
            (None, _) => {
                let message = format!(
                    "stack {stack} is stopped while it is rolled back to r{revision} with its data"
                );
                let problem =
                    Problem::new(Kind::RollbackRunning, subject, rollback.began_at, message);
                self.add(problem.hint(format!("see `orc -p {stack} job ls`")));
            }
            (Some(ended_at), Some(reason)) if !rollback.stopped.is_empty() => {
                let message = format!(
                    "stack {stack} is stopped, because its rollback to r{revision} failed halfway: {reason}"
                );
                let problem = Problem::new(Kind::RollbackFailed, subject, ended_at, message);
                self.add(problem.hint(retry));
            }
            // The command may have ended before the failure, so nothing else would tell the user.
            (Some(ended_at), Some(reason)) if !rollback.is_mixed => {
                if self.has_passed(ended_at.plus_ms(HARMLESS_FAILURE_MS)) {
                    return;
                }
                let message = format!(
                    "the rollback of stack {stack} to r{revision} failed, and changed no data: {reason}"
                );
                let problem = Problem::new(Kind::RollbackFailed, subject, ended_at, message);
                self.add(problem.hint(retry).only_warn_if(true));
            }
            (Some(_), _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::*;
    use crate::jobs::{Action, Target};

    /// Deploys a database under a name. No backup of files can save a writable volume of each replica.
    fn deploy(state: &mut State, name: &str, has_rule: bool, web: &str) {
        let mount = json!({"type": "volume", "source": "data", "target": "/data"});
        let mut db =
            json!({"image": "db", "scale": 0, "volumes": [mount], "secrets": [{"source": "key"}]});
        let mut volume = json!({"name": "data"});
        if has_rule {
            db["x-backup"] = json!({"to": "vault", "schedule": "@daily", "consistency": "live"});
        } else if name == "db" {
            volume["name"] = "data-{{.Task.Slot}}".into();
        }
        let project = json!({
            "name": "shop", "services": {name: db, "web": {"image": web, "scale": 0}},
            "volumes": {"data": volume}, "secrets": {"key": {"external": true}},
        });
        let mut request = request(project);
        request.remove_orphans = true;
        up(state, request).unwrap();
    }

    fn set_secret(state: &mut State, digest: &str) {
        let key = "secret/key".to_owned();
        let file = crate::StoredFile {
            digest: digest.into(),
            size: 1,
            created_at: Timestamp(0),
        };
        let author = String::new();
        let action = match state.files.contains_key(&key) {
            true => ResourceAction::UpdateFile { key, file, author },
            false => ResourceAction::CreateFile { key, file },
        };
        apply(state, ChangeKind::SetResource(action)).unwrap();
    }

    fn roll_back(state: &mut State, number: u64) {
        let (stack, note) = (key("").stack, Default::default());
        let history = &state.histories[&stack];
        let mut request = history.restore(&stack, history.revision(number).unwrap(), note);
        request.note.origin = RevisionOrigin::Rollback;
        up(state, request).unwrap();
    }

    fn is_reported(state: &State) -> bool {
        let problems = Survey::run(Timestamp(7), |survey| survey.check_backups(state));
        problems.iter().any(|it| it.kind == Kind::BackupMissing)
    }

    /// Returns a stack whose database has got backups in r2, and the name `old_name` back in r3.
    fn rolled_back(old_name: &str) -> State {
        let mut state = State::new();
        let target = Target {
            location: "/vault".to_owned(),
            digest: "0".repeat(64),
        };
        let add = Action::Target("vault".to_owned(), Some(target));
        apply(
            &mut state,
            ChangeKind::SetResource(ResourceAction::Jobs(add.into())),
        )
        .unwrap();
        set_secret(&mut state, "first");
        deploy(&mut state, old_name, false, "one");
        deploy(&mut state, "db", true, "one");
        roll_back(&mut state, 1);
        state
    }

    #[test]
    fn backups_that_a_rollback_has_ended_are_reported_until_they_return() {
        for old_name in ["db", "former"] {
            let mut state = rolled_back(old_name);
            assert!(is_reported(&state), "{old_name}");
            set_secret(&mut state, "second");
            assert!(is_reported(&state), "{old_name} after a rotation");
            deploy(&mut state, old_name, false, "two");
            assert!(is_reported(&state), "{old_name} after a change of `web`");
            roll_back(&mut state, 2);
            assert!(state.service(&key("db")).unwrap().spec.backup().is_some());
            assert!(!is_reported(&state), "{old_name}");
        }
    }

    #[test]
    fn backups_that_a_user_has_ended_are_not_reported() {
        let mut state = rolled_back("db");
        deploy(&mut state, "db", true, "one");
        deploy(&mut state, "db", false, "one");
        assert!(!is_reported(&state));
        roll_back(&mut state, 2);
        assert!(!is_reported(&state));
    }
}
