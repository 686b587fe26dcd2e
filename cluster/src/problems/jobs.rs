//! The problems of jobs, backups and rollbacks with data.

use super::{Kind, Problem, Subject, Survey};
use crate::StackName;
use crate::jobs::{Cause, Job, JobKey, RollbackStatus, Verdict};
use crate::limits::HARMLESS_FAILURE_MS;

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
        let problem = Problem::new(
            Kind::JobFailed,
            Subject::Job { key: key.clone() },
            ended_at,
            message,
        );
        self.add(problem.hint(hint).only_warn_if(has_left_data_alone));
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
