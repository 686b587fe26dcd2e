//! A backup target with contents, and the steps that nodes perform on it. Retention is the real one.

use std::collections::BTreeMap;

use cluster::compose_spec::Consistency;
use cluster::jobs::{BackupWarnings, Fetch, Location, Order, Save, Saved, Snapshot, Step};
use cluster::{Timestamp, VolumeName};
use controllers::jobs::core::{Reply, RunError};

use super::disk::name_of;
use crate::machine::VolumeFiles;
use crate::sabotage::Sabotage;
use crate::world::World;

#[derive(Default)]
pub(crate) struct Vault {
    /// The snapshots in each repository, the oldest first.
    pub(super) repositories: BTreeMap<String, Vec<Snapshot>>,
    /// The files of each snapshot.
    pub(super) contents: BTreeMap<String, VolumeFiles>,
    /// The time of day, which passes much faster than that of the cluster.
    pub(super) now: Timestamp,
    /// Whether uploads fail halfway.
    pub(super) is_failing: bool,
    /// Whether dumps fail behind a pipe, and so have no rows.
    pub(super) loses_rows: bool,
    /// The last snapshot that was written.
    pub(super) last_id: String,
    /// The number of the last backup in each repository, as the disk of the node has it.
    pub(super) serials: BTreeMap<String, u64>,
    /// The volume that a restore is about to replace with the files, and afterwards the files that it has replaced.
    exchange: Option<(String, Option<VolumeFiles>)>,
}

impl Vault {
    pub(crate) fn perform(
        &mut self,
        world: &mut World,
        host: usize,
        order: &Order,
    ) -> Result<Reply, RunError> {
        match &order.step {
            Step::Save(save) => return Ok(self.save(world, host, save)?),
            Step::Fetch(fetch) => self.fetch(fetch)?,
            Step::Revert { .. } if world.has(Sabotage::IgnoredReverts) => {}
            Step::Switch(_) | Step::Revert { .. } => {
                let (name, files) = self
                    .exchange
                    .take()
                    .ok_or("nothing was fetched".to_owned())?;
                let volumes = &mut world.agents[host].machine.volumes;
                let replaced =
                    volumes.insert(name.clone(), files.ok_or("nothing was kept".to_owned())?);
                let kept =
                    Location::Volume(VolumeName(format!("kept-{}", order.run)), String::new());
                let kept = Vec::from_iter(replaced.is_some().then_some(kept));
                self.exchange = Some((name, replaced));
                return Ok(Reply::Switched { kept });
            }
            _ => {}
        }
        Ok(Reply::DONE)
    }

    fn save(&mut self, world: &World, host: usize, save: &Save) -> Result<Reply, String> {
        let (target, location) = match save.task {
            None => save.mounts.first().cloned().ok_or("no data")?,
            Some(id) => {
                let task = world.leader_state()?.tasks.get(&id);
                let spec = &task.ok_or("its container was removed")?.spec;
                let mount = &spec.compose.volumes[0];
                (
                    mount.target.clone(),
                    spec.location_of(mount).ok_or("no data")?,
                )
            }
        };
        let is_dump = matches!(save.consistency, Consistency::Dump { .. });
        let mut running = world.agents[host].machine.running();
        if is_dump && !running.any(|task| Some(task) == save.task) {
            return Err("its container is not running".to_owned());
        }
        let files = world.agents[host]
            .machine
            .volumes
            .get(name_of(&location))
            .ok_or("the volume is gone")?;

        let mut snapshot = save.labels.clone();
        if !world.has(Sabotage::BackupsWithoutIds) {
            snapshot.set_data_id(&target, &files.id);
        }
        snapshot.mounts = vec![Saved {
            target,
            empty: None,
        }];
        let repository = &save.repository.location;
        let old = self.repositories.entry(repository.clone()).or_default();
        let serial = self.serials.entry(repository.clone()).or_default();
        let (next, forgotten) = snapshot.follow(old, save.node, *serial);
        *serial = next;
        let warnings = BackupWarnings {
            forgotten_id: forgotten.map(|backup| backup.id.clone()),
            ..BackupWarnings::default()
        };
        self.upload(repository, snapshot, files.clone(), save.keep)?;
        Ok(Reply::Saved {
            summary: String::new(),
            warnings,
        })
    }

    pub(super) fn upload(
        &mut self,
        repository: &str,
        labels: Snapshot,
        mut files: VolumeFiles,
        keep: cluster::compose_spec::Keep,
    ) -> Result<(), String> {
        self.last_id = format!("{:08}", self.contents.len());
        if self.loses_rows {
            files.rows.clear();
        }
        let mut new = Snapshot {
            bytes: if self.loses_rows { 20 } else { 100_000 },
            id: self.last_id.clone(),
            at: self.now,
            is_complete: !self.is_failing,
            ..labels
        };
        self.contents.insert(new.id.clone(), files);
        let snapshots = self.repositories.entry(repository.to_owned()).or_default();
        if controllers::jobs::shrinkage(snapshots, &new, None).is_some() {
            new.mark(cluster::jobs::Mark::Shrunk);
        }
        if new.is_complete {
            let expired = Vec::from_iter(
                controllers::jobs::removable(snapshots, &new, keep)
                    .into_iter()
                    .cloned(),
            );
            snapshots.retain(|snapshot| !expired.contains(snapshot));
        }
        snapshots.push(new);
        match self.is_failing {
            true => Err("the target does not answer".to_owned()),
            false => Ok(()),
        }
    }

    fn fetch(&mut self, fetch: &Fetch) -> Result<(), String> {
        let mut snapshots = self
            .repositories
            .get(&fetch.repository.location)
            .into_iter()
            .flatten();
        if !snapshots.any(|snapshot| snapshot.id == fetch.snapshot) {
            return Err("the repository has no such snapshot".to_owned());
        }
        let [(saved, location)] = &fetch.destinations[..] else {
            return Err(format!("unexpected destinations {:?}", fetch.destinations));
        };
        let mut files = self.contents[&fetch.snapshot].clone();
        files.id = fetch
            .data_ids
            .get(&saved.target)
            .cloned()
            .unwrap_or(format!("0-{}", self.now.0));
        self.exchange = Some((name_of(location).clone(), Some(files)));
        Ok(())
    }
}
