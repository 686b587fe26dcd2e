//! Backs up the data of a container: it uploads the data, checks the repository, and then removes old backups.

use backup::{Listing, Parent, ReadData, Restic, Written};
use cluster::compose_spec::Consistency;
use cluster::jobs::{BackupWarnings, Mark, Save, Snapshot};
use cluster::limits::FILES_PAUSE_MS;
use cluster::step::Transfer;
use cluster::{TaskId, Timestamp};
use tokio::task::block_in_place;

use super::data::Data;
use super::{Done, Failure, Work, command_failed, failed};

/// The snapshots of one attempt, which do not count yet.
#[derive(Default)]
pub(super) struct Upload {
    /// The snapshot that becomes the backup.
    pub(super) main: Written,
    /// The files beside a dump.
    pub(super) files: Option<Written>,
    /// The bytes that earlier passes have sent.
    pub(super) earlier_bytes: u64,
    /// The earlier passes that are of no further use.
    pub(super) superseded: Vec<String>,
    /// The end of the summary.
    pub(super) note: String,
}

impl Upload {
    /// See [`Snapshot::sizes`].
    fn sizes(&self, has_dump: bool) -> [u64; 3] {
        match (&self.files, has_dump) {
            (Some(files), _) => [self.main.bytes, files.bytes, files.files],
            (None, true) => [self.main.bytes, 0, 0],
            (None, false) => [0, self.main.bytes, self.main.files],
        }
    }

    /// Returns a complaint about a file that could not be read.
    fn unread(&self) -> Option<&str> {
        let mut snapshots = self.files.iter().chain([&self.main]);
        snapshots.find_map(|written| written.unread.as_deref())
    }
}

/// A backup that counts.
struct Completed {
    backup: Snapshot,
    upload: Upload,
    /// What is wrong with older backups in the repository.
    damage: Option<backup::Error>,
    /// See [`BackupWarnings::shrinkage`].
    shrinkage: Option<(u64, u64)>,
}

impl Work {
    pub(super) async fn save(&self, order: &Save, warnings: &mut BackupWarnings) -> Done {
        let mut data = self.data_of(order).await?;
        let restic = self.restic(order.repository.clone(), "saving");
        self.show("opening the repository".to_owned());
        let listed = restic.list_if_exists(&order.marker).await?;
        if listed.is_none() || !order.has_backups {
            restic.add_to_catalog(&order.marker, &order.path).await?;
        }
        if listed.is_none() {
            restic.create().await?;
        }
        let listing = listed.unwrap_or_default();
        let old = &listing.snapshots;
        let last = old.iter().rfind(|snapshot| snapshot.is_complete);
        if order.is_health_unknown && last.is_some_and(|last| last.has(Mark::Failing)) {
            data.labels.mark(Mark::Failing);
        }
        let end = block_in_place(|| backup::kept_until(api::now(), order.keep, &order.schedule));
        data.labels.set_retention(order.keep, end);
        let reset = block_in_place(|| self.number(order, old, &mut data.labels));
        let series = &data.labels.series;
        let completed = match self
            .attempt(order, &restic, &data, old, parent(&listing, series))
            .await
        {
            Err(Failure { reason, .. }) if backup::is_out_of_space(&reason) => {
                self.show("removing unused data from the full target".to_owned());
                if let Err(error) = restic.free_space(series, api::now()).await {
                    return Err(failed(format!(
                        "{reason}; cannot remove unused data: {error}"
                    )));
                }
                self.attempt(order, &restic, &data, old, Parent::Latest)
                    .await?
            }
            result => result?,
        };
        if let Some(damage) = &completed.damage {
            return Err(failed(format!(
                "{damage}; the new backup was uploaded again in full, but older ones may not restore; put the missing files back, or run `orc backup check --repair`"
            )));
        }
        if old.iter().any(backup::is_damage_record) {
            return Err(failed(
                "a check has found damage in the repository, which the new backup may share, so no old backups were removed; run `orc backup check --repair`, and back up again",
            ));
        }
        if order.has_backups && last.is_none() {
            return Err(failed(format!(
                "a new backup was saved, but all earlier ones have disappeared from {}; unless you have deleted them, check what removes files there",
                order.repository.location
            )));
        }
        let mut summary = self
            .remove_expired(order, &restic, &listing, &completed)
            .await;
        summary.extend(reset.map(|reset| block_in_place(|| reset.acknowledge(warnings))));
        warnings.shrinkage = completed.shrinkage;
        let backup = &completed.backup;
        // Files are saved as they are, but such a dump may not allow a rollback.
        if backup.has(Mark::Shrunk) && backup.is_dump() && backup.is_before_update {
            return Err(failed(format!("{summary}; {}", self.job.shrunk_advice())));
        }
        Ok(summary)
    }

    /// Uploads the data, and marks it as complete once the repository is known to have all of it.
    async fn attempt(
        &self,
        order: &Save,
        restic: &Restic,
        data: &Data,
        old: &[Snapshot],
        parent: Parent<'_>,
    ) -> Done<Completed> {
        let mut upload = self.upload(order, restic, data, parent).await?;
        self.show("checking the repository".to_owned());
        let damage = match restic.verify(ReadData::Nothing).await {
            Err(error) if error.is_damaged() => Some(error),
            result => result.map(|()| None)?,
        };
        if damage.is_some() || upload.unread().is_some_and(backup::is_parent_damaged) {
            // restic does not upload data that its index lists, even if the files with that data are gone.
            restic.repair_index().await?;
            if let Ok(all) = restic.list().await {
                let leftovers = backup::leftovers(&all, &data.labels.series);
                let ids = Vec::from_iter(leftovers.iter().map(|snapshot| &*snapshot.id));
                // The new backup matters more, and the next check reports a damaged leftover.
                let _ = restic.forget(&ids, false).await;
            }
            upload = self.upload(order, restic, data, Parent::None).await?;
        }
        if let Some(reason) = upload.unread() {
            return Err(failed(format!("a file cannot be read: {reason}")));
        }
        let mut backup = data.labels.clone();
        upload.note += &self
            .save_project(&order.project, restic, old, &mut backup)
            .await?;
        if let Some(files) = &upload.files {
            backup.set_files_id(&files.id);
        }
        backup.bytes = upload.main.bytes;
        backup.set_sizes(upload.sizes(backup.has_dump()));
        let files_bytes = upload.files.as_ref().map(|files| files.bytes);
        let shrinkage = backup::shrinkage(old, &backup, files_bytes).filter(|_| order.checks_size);
        if let Some(sizes) = shrinkage.map(BackupWarnings::shrinkage_text) {
            backup.mark(Mark::Shrunk);
            upload.note += &format!("; it has shrunk {sizes}, so all earlier backups are kept");
        }
        let new_notes = &backup.notes[data.labels.notes.len()..];
        backup.id = restic.complete(&upload.main.id, new_notes).await?;
        backup.at = Timestamp(api::now_ms());
        Ok(Completed {
            backup,
            upload,
            damage,
            shrinkage,
        })
    }

    async fn upload(
        &self,
        order: &Save,
        restic: &Restic,
        data: &Data,
        parent: Parent<'_>,
    ) -> Done<Upload> {
        let (Consistency::Dump { dump, .. }, Some(task)) = (&order.consistency, order.task) else {
            return self
                .upload_mounts(restic, data, parent, &order.consistency)
                .await;
        };
        let main = self.upload_dump(task, restic, &data.labels, dump).await?;
        if data.view.sources.is_empty() {
            return Ok(Upload {
                main,
                ..Upload::default()
            });
        }
        // The files come second, so that they include those that the dump refers to.
        let files = Data {
            view: data.view.clone(),
            labels: Snapshot {
                series: data.labels.series.clone(),
                ..Snapshot::default()
            },
        };
        let upload = match data.labels.is_dump() {
            true => {
                self.upload_mounts(restic, &files, parent, &Consistency::Live)
                    .await?
            }
            false => {
                let freeze = Consistency::Freeze(FILES_PAUSE_MS);
                let upload = self.upload_mounts(restic, &files, parent, &freeze).await;
                upload.map_err(|failure| failed(format!(
                    "{}; to save the files without a pause, name what the dump replaces with `covers`",
                    failure.reason
                )))?
            }
        };
        Ok(Upload {
            main,
            files: Some(upload.main),
            ..upload
        })
    }

    async fn upload_mounts(
        &self,
        restic: &Restic,
        data: &Data,
        parent: Parent<'_>,
        consistency: &Consistency,
    ) -> Done<Upload> {
        let Data { view, labels } = data;
        if let Consistency::Freeze(limit_ms) = consistency
            && !self.node.writers(view).await?.is_empty()
        {
            return self.upload_frozen(restic, data, parent, *limit_ms).await;
        }
        block_in_place(|| view.sync())?;
        let main = restic.save(view, labels, parent).await?;
        if *consistency != Consistency::Live && !self.node.writers(view).await?.is_empty() {
            return Err(failed(
                "a container that uses the data started in the meantime",
            ));
        }
        Ok(Upload {
            main,
            ..Upload::default()
        })
    }

    async fn upload_dump(
        &self,
        task: TaskId,
        restic: &Restic,
        labels: &Snapshot,
        dump: &[String],
    ) -> Done<Written> {
        let mut saving = restic.save_input(backup::DUMP, labels).await?;
        let mut input = saving.input();
        let command = self.start_command(task, dump.to_vec(), false).await?;
        // After a failure the input stays open until `restic` is dead, so it writes no snapshot.
        let feed = async {
            if self.finish_command(command, input.as_mut()).await? == 0 {
                return Err(command_failed("its command has printed an empty dump"));
            }
            input = None;
            Ok(())
        };
        Ok(tokio::try_join!(feed, async { Ok(saving.written().await?) })?.1)
    }

    /// Applies the retention policy, and returns the summary of the run. A failure only leaves more backups.
    async fn remove_expired(
        &self,
        order: &Save,
        restic: &Restic,
        listing: &Listing,
        completed: &Completed,
    ) -> String {
        self.show("removing old backups".to_owned());
        let Completed { backup, upload, .. } = completed;
        let old = &listing.snapshots;
        let expired = backup::removable(old, backup, order.keep);
        let expired = expired.iter().map(|snapshot| snapshot.id.as_str());
        let ids = Vec::from_iter(expired.chain(upload.superseded.iter().map(String::as_str)));
        let mut note = upload.note.clone();
        let removal = async {
            listing.require_whole()?;
            restic.forget(&ids, backup::begins_day(old, backup)).await
        };
        if let Err(error) = removal.await {
            note += &format!("; old backups stay: {error}");
        }
        let volume_was_replaced = old
            .iter()
            .rfind(|snapshot| snapshot.is_complete)
            .is_some_and(|last| !last.data_missing_from(backup).is_empty());
        if volume_was_replaced {
            note += "; the last backups of an earlier volume are kept";
        }
        if backup.has(Mark::UnusedDump) {
            note += "; a restore uses the files and not the dump, because orc cannot tell which files that replaces";
        }
        if backup.has(Mark::Failing) {
            note +=
                "; the service is failing, so its last backups from before the failure are kept";
        }
        let snapshots = || upload.files.iter().chain([&upload.main]);

        let saved: u64 = snapshots().map(|written| written.bytes).sum();
        if saved == 0 {
            note += "; the mounts have no files or only empty ones, so check their paths in the container";
        }
        let sent: u64 = snapshots().map(|written| written.sent_bytes).sum();
        let sent = sent + upload.earlier_bytes;
        format!("{} saved, {} sent{note}", size(saved), size(sent))
    }
}

fn size(done_bytes: u64) -> Transfer {
    Transfer {
        done_bytes,
        total_bytes: 0,
    }
}

/// Returns the newest snapshot that was made from the live files, which restic compares by inode and change time.
fn parent<'a>(listing: &'a Listing, series: &str) -> Parent<'a> {
    let newest = listing.snapshots.iter().rfind(|snapshot| {
        let is_of_other_files =
            snapshot.has_dump() || snapshot.has(Mark::Project) || snapshot.restored_id().is_some();
        snapshot.series == series && !is_of_other_files && !snapshot.has(Mark::Staged)
    });
    match newest {
        Some(snapshot) => Parent::Snapshot { id: &snapshot.id },
        None if listing.require_whole().is_ok() => Parent::Latest,
        // restic's own search for the latest one fails at an unreadable file.
        None => Parent::None,
    }
}
