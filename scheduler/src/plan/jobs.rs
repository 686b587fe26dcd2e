//! The steps for jobs and backups. They change no container, so no decision shows them.

use std::collections::{BTreeMap, BTreeSet};

use cluster::jobs::{JobKey, RESTORE, VERIFY, Work};
use cluster::{StackName, State};

use super::{Step, StepKind};

/// The work of each job.
pub(super) type Declared = BTreeMap<JobKey, Work>;

/// Returns the jobs of a stack, or all jobs, except for those that come with a backup.
pub(super) fn declared(state: &State, stack: Option<&StackName>) -> Declared {
    let is_part_of_backup = |key: &JobKey| {
        let service = state.service(&key.service);
        [RESTORE, VERIFY].contains(&key.name.as_str())
            && service.is_some_and(|service| service.spec.backup().is_some())
    };
    let keys = state.jobs.keys();
    keys.filter(|key| stack.is_none_or(|stack| key.service.stack == *stack))
        .filter(|key| !is_part_of_backup(key))
        .filter_map(|key| Some((key.clone(), state.work_of(key)?)))
        .collect()
}

/// Returns the steps from earlier jobs to a state's jobs. The backups that the planned stack waits for count as done
/// afterwards.
pub(super) fn steps(before: &Declared, after: &mut State, stack: Option<&StackName>) -> Vec<Step> {
    let (declared, mut steps) = (declared(after, stack), Vec::new());
    for key in BTreeSet::from_iter(before.keys().chain(declared.keys())) {
        let schedule = after.jobs.get(key).and_then(|job| job.schedule.as_ref());
        let (kind, cause) = match (before.get(key), declared.get(key)) {
            (old, new) if old == new => continue,
            (None, _) => (
                StepKind::Create,
                schedule.map_or("by hand", |own| &own.pattern),
            ),
            (_, None) => (StepKind::Remove, "no longer declared"),
            _ => (StepKind::Replace, "its settings changed"),
        };
        let (object, cause) = (format!("job {}", key.short()), cause.to_owned());
        steps.push(Step {
            kind,
            object,
            cause,
        });
    }
    let awaited = after.jobs.select_mut(|job| job.update.is_some());
    for (key, job) in awaited.filter(|(key, _)| Some(&key.service.stack) == stack) {
        job.update = None;
        let (object, cause) = (
            format!("backup of {}", key.service.service),
            "before the update".to_owned(),
        );
        steps.push(Step {
            kind: StepKind::Create,
            object,
            cause,
        });
    }
    steps
}
