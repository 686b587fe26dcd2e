//! Finds and restores the backups that belong to a revision.

use std::collections::BTreeMap;

use cluster::jobs::{BACKUP, JobKey, Mark, RepositoryName, RollbackPlan, Snapshot};
use cluster::view::StackView;
use cluster::{ApplyStack, History, Revision, ServiceKey, StackName};
use compose_spec::Backup;

use crate::failure::{Failure, Outcome};
use crate::ops::backups::Backups;
use crate::ops::restore::{self, await_idle};
use crate::report::Report;
use crate::{Client, ago};

/// The last backups of the data that a revision has written.
pub(super) struct RevisionData(Vec<(ServiceKey, Snapshot)>);

impl RevisionData {
    /// Finds one for each service of the revision that has `before_update`. If none has, all with backups count.
    pub(super) async fn find(
        client: &mut Client,
        stack: &str,
        history: &History,
        revision: &Revision,
        output: &dyn Report,
    ) -> Outcome<Self> {
        let overview = client.jobs().await?;
        let view = client.stack(stack).await?;
        let number = revision.number;
        let hint = "run `orc rollback` alone, and then `orc backup restore` with an ID from `orc backup ls`";
        let writers = writers_of(history, revision);
        let fits = |backup: &Snapshot| {
            // Numbers begin again after `down`.
            let has_written =
                |writer: &&Revision| backup.revision == writer.number && backup.at >= writer.at;
            backup.series == overview.series
                && writers.iter().any(has_written)
                && !backup.has(Mark::Damaged)
                && !backup.has(Mark::Shrunk)
        };
        let mut found = Vec::new();
        for (name, rule, new_name) in saved_services(view.as_ref(), history, revision, output) {
            let key = ServiceKey::new(&StackName(stack.to_owned()), name);
            let job_of = |name: &str| {
                let job = overview.job(&JobKey::new(&ServiceKey::new(&key.stack, name), BACKUP));
                job.filter(|job| job.is_backup())
            };
            let job = job_of(name);
            // The update that renames a service backs up its data under the new name.
            let mut current = None;
            if let Some(job) = job.or_else(|| job_of(new_name?)) {
                current = Some(Backups::of_job(client, job).await?);
            }
            let backups =
                match current.filter(|backups| job.is_some() || backups.all.iter().any(fits)) {
                    Some(backups) => backups,
                    None => {
                        let repository = RepositoryName::new(&rule.to, &format!("stacks/{key}"));
                        Backups::of_repository(client, repository).await?
                    }
                };
            backups
                .require_whole()
                .map_err(|failure| failure.hint(hint))?;
            let fitting = backups.all.into_iter().filter(fits);
            let best = fitting.max_by_key(|backup| (backup.revision == number, backup.at));
            let mut backup = best.ok_or_else(|| {
                Failure::new(format!("`{name}` has no backup of the data of r{number}")).hint(
                    format!("{hint}; `before_update: true` makes one before each update"),
                )
            })?;
            if job.is_none() {
                backup.set_repository(Some(&backups.repository));
            }
            found.push((key, backup));
        }
        if found.is_empty() {
            let message = format!("r{number} has no service with `x-backup` to restore");
            return Err(Failure::new(message).hint("run `orc rollback` without `--with-data`"));
        }
        Ok(Self(found))
    }

    /// Says what a restore would do.
    pub(super) fn show(&self, view: Option<&StackView>, output: &dyn Report) {
        for (key, own) in &self.0 {
            let (name, id) = (&key.service, own.short_id());
            output.note(&format!("`{name}` goes back to backup {id} of r{}, from {}. Later writes stay only in the replaced data, which orc keeps.", own.revision, ago(own.at)));
            for warning in restore::warnings(view, key, own) {
                output.warning(&warning);
            }
        }
    }

    /// Stops the stack, restores the backups, and applies `put`. Returns the services that were stopped.
    pub(super) async fn roll_back(
        self,
        client: &mut Client,
        revision: u64,
        put: &ApplyStack,
        output: &dyn Report,
    ) -> Outcome<Vec<String>> {
        // Otherwise the stack would be down for the rest of these backups.
        for (key, _) in &self.0 {
            await_idle(client, &JobKey::new(key, BACKUP)).await?;
        }
        let backups = self
            .0
            .into_iter()
            .map(|(key, snapshot)| (key.service, snapshot));
        let plan = RollbackPlan::new(revision, put.clone(), backups.collect());
        Ok(Vec::from_iter(
            client.roll_back_with_data(plan, output).await?,
        ))
    }
}

/// Returns the revisions whose data can stand for a revision's: those with its release, unless they have run on what the
/// release that is being undone has written.
fn writers_of<'a>(history: &'a History, target: &Revision) -> Vec<&'a Revision> {
    let is_equal = |revision: &Revision| history.has_same_release(target, revision);
    let undone = (history.revisions.iter()).rfind(|revision| !is_equal(revision));
    let undone = undone.filter(|undone| undone.number > target.number);
    let revisions = history.revisions.iter();
    revisions
        .take_while(|revision| undone.is_none_or(|undone| revision.number < undone.number))
        .filter(|revision| is_equal(revision))
        .collect()
}

/// Returns the services of a revision whose data a rollback restores, with their present `x-backup` or else their old one,
/// and their new name if they have one.
fn saved_services<'a>(
    view: Option<&'a StackView>,
    history: &'a History,
    revision: &'a Revision,
    output: &dyn Report,
) -> Vec<(&'a String, Backup, Option<&'a String>)> {
    let services = view.into_iter().flat_map(|view| &view.services);
    let current = services.filter(|(_, service)| !service.removing);
    let current = BTreeMap::from_iter(current.map(|(name, service)| (name, &service.spec)));
    let mut saved = Vec::new();
    for (name, old, _) in history.services(revision) {
        let new = current.get(name);
        let Some(rule) = new.and_then(|spec| spec.backup()).or_else(|| old.backup()) else {
            continue;
        };
        // The data of a renamed service is still in use. That of a removed one is newer than any backup.
        let mut added = current
            .iter()
            .filter(|(other, _)| !revision.services.contains_key(**other));
        let new_name = added
            .find(|(_, spec)| spec.shares_data_with(old))
            .map(|(name, _)| *name);
        if new.is_some() || new_name.is_some() {
            saved.push((name, rule, new_name));
        } else {
            output.note(&format!(
                "`{name}` keeps the data that it had when it was removed"
            ));
        }
    }
    if saved.iter().any(|(_, rule, _)| rule.before_update) {
        saved.retain(|(_, rule, _)| rule.before_update);
    }
    saved
}
