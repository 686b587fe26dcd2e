//! Opens backup targets, and lists the backups in them.

use std::collections::BTreeSet;
use std::time::Duration;

use backup::Restic;
use cluster::jobs::{BACKUP, JobKey, Mark, Repository, RepositoryName, Snapshot};
use cluster::{ServiceKey, State};
use tonic::Status;

use super::core::Reply;
use super::limits::SHORT_ORDER_MS;
use super::{Jobs, Outcome, refuse};

impl Jobs {
    pub(super) fn restic(&self, repository: Repository) -> Restic {
        Restic::new(repository, &self.data_dir)
    }

    /// Returns a target with its keys.
    pub(super) async fn target(&self, name: &str) -> Result<Repository, Status> {
        let state = &self.context.state;
        let key = name.to_owned();
        let target = state
            .read(move |state| state.targets.get(&key).cloned())
            .await?;
        let target = target.ok_or_else(|| {
            refuse(format!(
                "there is no target `{name}`; run `orc backup target add {name} LOCATION`"
            ))
        })?;
        api::convert::from_json(&state.blob(&target.digest).await?, "the target")
    }

    async fn repository_name(&self, service: &ServiceKey) -> Result<RepositoryName, Status> {
        let key = service.clone();
        let found = self
            .context
            .state
            .read(move |state| state.repository_name(&key));
        found
            .await?
            .ok_or_else(|| refuse(format!("{} has no `x-backup`", service.describe())))
    }

    /// Returns the target of a service and its repository there, or those with another name.
    pub(super) async fn repository(
        &self,
        service: &ServiceKey,
        other: Option<RepositoryName>,
    ) -> Result<(Repository, Repository), Status> {
        match other {
            Some(name) => self.open(&name).await,
            None => self.open(&self.repository_name(service).await?).await,
        }
    }

    /// Returns a target, and a repository in it.
    pub(super) async fn open(
        &self,
        name: &RepositoryName,
    ) -> Result<(Repository, Repository), Status> {
        if name.service().is_none() {
            let path = name.path.escape_debug();
            return Err(refuse(format!("`{path}` is not a repository of backups")));
        }
        let target = self.target(&name.target).await?;
        let repository = target.below(&name.path);
        Ok((target, repository))
    }

    /// Returns the repositories in a target, including those of services that no longer exist. Some may be missing.
    pub(super) async fn catalog(&self, target: &str) -> Result<BTreeSet<RepositoryName>, Status> {
        let restic = self.restic(self.target(target).await?);
        let mut paths = restic.catalog().await.map_err(refuse)?;
        let name = target.to_owned();
        // Release 0.3 has added nothing to the catalog, but histories outlive their stacks.
        let known = self.context.state.read(move |state| {
            let mut paths = Vec::new();
            for (stack, history) in &state.histories {
                let services = history
                    .revisions
                    .iter()
                    .flat_map(|revision| history.services(revision));
                let saved = services
                    .filter(|(_, spec, _)| spec.backup().is_some_and(|rule| rule.to == name));
                paths
                    .extend(saved.map(|(service, ..)| {
                        state.repository_of(&ServiceKey::new(stack, service))
                    }));
            }
            paths
        });
        paths.extend(known.await?);
        let names = paths.iter().map(|path| RepositoryName::new(target, path));
        Ok(names.filter(|name| name.service().is_some()).collect())
    }

    pub(super) async fn backups(&self, service: &ServiceKey) -> Result<Vec<Snapshot>, Status> {
        self.backups_in(self.repository_name(service).await?).await
    }

    /// Returns the backups in a repository. The last one is the best choice for a restore.
    pub(super) async fn backups_in(&self, name: RepositoryName) -> Result<Vec<Snapshot>, Status> {
        let (target, repository) = self.open(&name).await?;
        let listed = self
            .restic(repository)
            .list_if_exists(&target.marker())
            .await;
        let mut listing = listed.map_err(refuse)?.unwrap_or_default();
        backup::mark_expired(&mut listing.snapshots, api::now());
        let unreadable = listing.require_whole().err().map(String::from);
        let rank = move |state: &State| {
            let service = name.service();
            let writer = service.filter(|key| state.repository_name(key).as_ref() == Some(&name));
            state.rank_backups(writer.as_ref(), &listing.snapshots, api::now())
        };
        let mut backups = self.context.state.read(rank).await?;
        if let Some(problem) = unreadable {
            if backups.is_empty() {
                return Err(refuse(problem));
            }
            for backup in &mut backups {
                backup.set_listing_gap(&problem);
            }
        }
        Ok(backups)
    }

    pub(super) async fn save_note(
        &self,
        repository: Repository,
        series: &str,
        note: &str,
    ) -> Outcome {
        let restic = self.restic(repository);
        let saved = tokio::time::timeout(
            Duration::from_millis(SHORT_ORDER_MS),
            restic.save_note(series, note),
        )
        .await;
        saved.map_err(|_| "the target does not respond".to_owned())??;
        Ok(Reply::DONE)
    }

    pub(super) async fn backup_with_id(&self, service: &ServiceKey, id: &str) -> Outcome {
        let found = self
            .backups(service)
            .await?
            .into_iter()
            .find(|backup| backup.id == id);
        let snapshot = found.ok_or_else(|| {
            format!(
                "the current target of `{}` has no such backup",
                service.service
            )
        })?;
        Ok(Reply::Found { snapshot })
    }

    pub(super) async fn newest_backup(&self, service: &ServiceKey) -> Outcome {
        let mut backups = self.backups(service).await?;
        let best = backups.pop();
        if let Some(problem) = best.as_ref().and_then(Snapshot::listing_gap) {
            return Err(format!(
                "cannot tell which backup of `{}` is the newest: {problem}",
                service.service
            )
            .into());
        }
        let is_newer = |backup: &Snapshot| {
            best.as_ref()
                .is_some_and(|best| backup.at > best.at && backup.series == best.series)
        };
        if backups
            .iter()
            .any(|backup| backup.has(Mark::Shrunk) && is_newer(backup))
        {
            let advice = JobKey::new(service, BACKUP).shrunk_advice();
            return Err(format!(
                "the newest backup of `{}` has shrunk; {advice}",
                service.service
            )
            .into());
        }
        match best {
            Some(snapshot) if snapshot.has(Mark::Damaged) => Err(format!(
                "`{}` has only damaged backups; run `orc backup run`",
                service.service
            )
            .into()),
            Some(snapshot) => Ok(Reply::Found { snapshot }),
            None => Err(format!("`{}` has no backup yet", service.service).into()),
        }
    }
}
