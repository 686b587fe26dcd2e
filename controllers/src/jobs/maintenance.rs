//! Checks and repairs the repositories in a target, and removes backups at a user's request.

use std::collections::BTreeSet;

use backup::{ReadData, Restic};
use cluster::State;
use cluster::jobs::{BACKUP, JobKey, RESTORE, RepositoryName};
use tonic::Status;

use super::{Jobs, Outcome, refuse};

/// The name of the repository with the state in messages.
const SITE: &str = "the saved state";

impl Jobs {
    /// Returns the existing repositories of a target by their names in messages, and the names of those that have
    /// disappeared although this site has saved backups in them.
    async fn repositories_of(
        &self,
        name: &str,
    ) -> Result<(Vec<(String, Restic)>, Vec<String>), Status> {
        let target = self.target(name).await?;
        let expected = self.context.state.read(|state| {
            Vec::from_iter(state.jobs.values().filter_map(|job| job.saved_to.clone()))
        });
        let expected = expected.await?;
        let catalog = self.catalog(name).await?.into_iter();
        let mut repositories =
            Vec::from_iter(catalog.map(|name| (format!("`{name}`"), target.below(&name.path))));
        repositories.push((SITE.to_owned(), target.site()));
        let (mut existing, mut vanished) = (Vec::new(), Vec::new());
        for (label, repository) in repositories {
            let is_expected = expected.contains(&repository.location);
            let restic = self.restic(repository);
            match restic.check().await {
                Err(error) if error.is_missing() => vanished.extend(is_expected.then_some(label)),
                _ => existing.push((label, restic)),
            }
        }
        Ok((existing, vanished))
    }

    pub(super) async fn check_repositories(
        &self,
        job: &JobKey,
        reads_all_data: bool,
    ) -> Outcome<String> {
        let data = match reads_all_data {
            true => ReadData::All,
            false => ReadData::DailyPart { now: api::now() },
        };
        let (repositories, vanished) = self.repositories_of(&job.service.service).await?;
        let mut problems = Vec::from_iter(
            vanished
                .iter()
                .map(|label| format!("{label}: the repository has disappeared")),
        );
        let mut is_damaged = false;
        for (label, restic) in &repositories {
            self.show(job, format!("checking {label}"));
            if let Err(error) = restic.verify_and_record(data).await {
                is_damaged |= error.is_damaged();
                problems.push(format!("{label}: {error}"));
            }
        }
        if is_damaged {
            // It comes first, because a long result is cut.
            let advice = "put the missing files back, or discard the unreadable data with `orc backup check --repair`";
            problems.insert(0, format!("some backups may not restore; {advice}"));
        }
        match (problems.is_empty(), repositories.len()) {
            (false, _) => Err(problems.join("; ").into()),
            (true, 1) => Ok("1 repository is intact".to_owned()),
            (true, count) => Ok(format!("{count} repositories are intact")),
        }
    }

    /// Returns the names of the repositories that were damaged.
    pub(super) async fn repair(&self, target: &str) -> Result<Vec<String>, Status> {
        self.refuse_in_drill().await?;
        let mut repaired = Vec::new();
        for (label, restic) in self.repositories_of(target).await?.0 {
            let result = restic.repair().await;
            if result.map_err(|error| refuse(format!("{label}: {error}")))? {
                repaired.push(label);
            }
        }
        Ok(repaired)
    }

    pub(super) async fn remove_backups(
        &self,
        name: &RepositoryName,
        ids: &[String],
    ) -> Result<(), Status> {
        self.refuse_in_drill().await?;
        let wanted = name.clone();
        let find_user = move |state: &State| {
            let mut running = state
                .jobs
                .iter()
                .filter_map(|(job, record)| Some((job, record.running.as_ref()?)));
            let user = running.find(|(job, run)| {
                let repository = match &run.cause {
                    cluster::jobs::Cause::Restore(snapshot, _) => snapshot.repository(),
                    _ => None,
                };
                [BACKUP, RESTORE].contains(&job.name.as_str())
                    && repository.or(state.repository_name(&job.service)).as_ref() == Some(&wanted)
            });
            (user.map(|(job, _)| job.clone()), state.own_series())
        };
        let (user, series) = self.context.state.read(find_user).await?;
        if let Some(job) = user {
            return Err(refuse(format!(
                "job `{job}` is using the repository; try again when it has ended"
            )));
        }
        let restic = self.restic(self.open(name).await?.1);
        let all = restic.list().await.map_err(refuse)?;
        let (chosen, rest): (Vec<_>, Vec<_>) =
            all.iter().partition(|snapshot| ids.contains(&snapshot.id));
        let mut removed = BTreeSet::from_iter(chosen.iter().flat_map(|backup| backup.part_ids()));
        // The first pass of a backup has nearly the same data. Another site may be using its own, unless it has no backup left.
        for backup in &chosen {
            let is_last = !rest
                .iter()
                .any(|other| other.is_complete && other.series == backup.series);
            if backup.series == series || is_last {
                let leftovers = backup::leftovers(&all, &backup.series);
                removed.extend(leftovers.into_iter().map(|snapshot| &*snapshot.id));
            }
        }
        removed.retain(|id| all.iter().any(|snapshot| snapshot.id == *id));
        restic
            .forget(&Vec::from_iter(removed), true)
            .await
            .map_err(refuse)
    }

    pub(super) async fn refuse_in_drill(&self) -> Result<(), Status> {
        match self.context.state.read(State::is_drill).await? {
            true => Err(refuse(
                "this machine runs a restore drill, which writes nothing to a target",
            )),
            false => Ok(()),
        }
    }
}
