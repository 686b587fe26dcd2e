//! The steps for jobs and backups. They change no container, so no decision shows them.

use std::collections::BTreeSet;

use cluster::jobs::{RESTORE, VERIFY};
use cluster::{StackName, State};

use super::{Step, StepKind};

/// Returns the steps between the jobs of two states. The backups that the planned stack waits for count as done
/// afterwards.
pub(super) fn steps(before: &State, after: &mut State, stack: Option<&StackName>) -> Vec<Step> {
    let mut steps = Vec::new();
    for key in BTreeSet::from_iter(before.jobs.keys().chain(after.jobs.keys())) {
        let (old, new) = (before.work_of(key), after.work_of(key));
        let schedule = after.jobs.get(key).and_then(|job| job.schedule.as_ref());
        let is_part_of_backup = |state: &State| {
            [RESTORE, VERIFY].contains(&key.name.as_str())
                && state
                    .service(&key.service)
                    .is_some_and(|own| own.spec.backup().is_some())
        };
        let (kind, cause) = match (old, new) {
            (old, new) if old == new || is_part_of_backup(before) || is_part_of_backup(after) => {
                continue;
            }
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
