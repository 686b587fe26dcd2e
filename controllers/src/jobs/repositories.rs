//! Opens backup targets, and lists the backups in them.

use backup::Restic;
use cluster::jobs::{Repository, Snapshot};
use cluster::{ServiceKey, State};
use tonic::Status;

use super::core::Reply;
use super::limits::CLOCK_ERROR_MS;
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

    /// Returns the target of a service, and its repository there.
    pub(super) async fn repository(
        &self,
        service: &ServiceKey,
    ) -> Result<(Repository, Repository), Status> {
        let key = service.clone();
        let find = move |state: &State| {
            Some((
                state.service(&key)?.spec.backup()?.to,
                state.repository_of(&key),
            ))
        };
        let found = self.context.state.read(find).await?;
        let (name, path) =
            found.ok_or_else(|| refuse(format!("{} has no `x-backup`", service.describe())))?;
        let target = self.target(&name).await?;
        let repository = target.below(&path);
        Ok((target, repository))
    }

    /// Returns the complete backups of a service, the oldest first. Those from other clusters or from a wrong clock come
    /// before all others, so that the last one is the best choice for a restore.
    pub(super) async fn backups(&self, service: &ServiceKey) -> Result<Vec<Snapshot>, Status> {
        let (target, repository) = self.repository(service).await?;
        let listed = match self.restic(repository).list().await {
            Err(error) if error.is_missing() => self
                .restic(target.marker())
                .check()
                .await
                .map(|()| Vec::new()),
            listed => listed,
        };
        let mut snapshots = listed.map_err(refuse)?;
        let series = self.context.state.read(State::series).await?;
        snapshots.retain(|snapshot| snapshot.is_complete);
        snapshots.sort_by_key(|snapshot| (snapshot.series == series, is_past(snapshot)));
        Ok(snapshots)
    }

    pub(super) async fn newest_backup(&self, service: &ServiceKey) -> Outcome {
        match self.backups(service).await?.pop() {
            Some(snapshot) => Ok(Reply::Found { snapshot }),
            None => Err(format!("`{}` has no backup yet", service.service).into()),
        }
    }
}

pub(super) fn is_past(snapshot: &Snapshot) -> bool {
    snapshot.at <= api::now().plus_ms(CLOCK_ERROR_MS)
}
