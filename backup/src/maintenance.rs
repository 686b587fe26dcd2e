//! Checks and repairs a repository, and makes room in it.

use std::collections::BTreeMap;

use cluster::Timestamp;
use cluster::jobs::{Mark, Snapshot};
use serde_json::Value;

use crate::limits::CHECKED_PARTS;
use crate::{Error, Restic, Result, labels, leftovers, mark_expired};

/// The series of the snapshot that records a failed check. It stays until a check of all data has passed.
const DAMAGE_SERIES: &str = "damage";

/// How much a check reads. It always finds out whether each file that a snapshot needs exists and has the right size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadData {
    Nothing,
    /// The part of the data whose turn it is on the day of this time.
    DailyPart {
        now: Timestamp,
    },
    All,
}

/// Returns whether an error says that a target is full. Each kind of server has its own words for that.
#[must_use]
pub fn is_out_of_space(error: &str) -> bool {
    let error = error.to_lowercase();
    let words = [
        "no space",
        "free space",
        "quota",
        "storagefull",
        "insufficient storage",
        "free drive threshold",
    ];
    words.iter().any(|word| error.contains(word))
}

/// Returns whether a complaint about a file only says that the parent snapshot has lost its data.
#[must_use]
pub fn is_parent_damaged(complaint: &str) -> bool {
    complaint.contains("not found in the repository index")
}

/// Returns whether a snapshot records that a check has found damage in its repository.
#[must_use]
pub fn is_damage_record(snapshot: &Snapshot) -> bool {
    snapshot.series == DAMAGE_SERIES
}

impl Restic {
    /// Like [`Restic::verify`], but remembers damage in the repository. Only reading shows corrupt data, so without that
    /// record, backups would build on it and the next day's check would pass.
    pub async fn verify_and_record(&self, data: ReadData) -> Result {
        let listing = self.list_uncached().await?;
        let records = Vec::from_iter(
            listing
                .snapshots
                .iter()
                .filter(|snapshot| is_damage_record(snapshot)),
        );
        let data = if records.is_empty() {
            data
        } else {
            ReadData::All
        };
        let mut result = self.verify(data).await;
        if let Err(first) = &result {
            if first.is_damaged() {
                // Missing files may be back. If this fails, so does the next check.
                let _ = self.repair_index().await;
            }
            // The check takes no lock, so a backup may also have removed old data under it.
            result = self.verify(data).await;
        }
        match result {
            Ok(()) => {
                let ids = Vec::from_iter(records.iter().map(|record| &*record.id));
                self.forget(&ids, false).await?;
                listing.require_whole()
            }
            Err(error) if error.is_damaged() && records.is_empty() => {
                // A target that cannot be written gets no backups either.
                let _ = self.save_note(DAMAGE_SERIES, "check-failed").await;
                Err(error)
            }
            failure => failure,
        }
    }

    /// Checks that all readable snapshots can be restored. It takes no lock, so it neither writes nor blocks a backup.
    pub async fn verify(&self, data: ReadData) -> Result {
        let flag = match data {
            ReadData::Nothing => "--with-cache".to_owned(),
            ReadData::DailyPart { now } => {
                let part = now.0 / 86_400_000 % CHECKED_PARTS + 1;
                format!("--read-data-subset={part}/{CHECKED_PARTS}")
            }
            ReadData::All => "--read-data".to_owned(),
        };
        self.run(&["check", "--no-lock", &flag]).await.map(drop)
    }

    /// Drops missing files from the index, so that the next backup uploads their data again. This deletes no data.
    pub async fn repair_index(&self) -> Result {
        self.run_alone(&["repair", "index"]).await.map(drop)
    }

    /// Discards the data that is missing or corrupt, and marks the snapshots that needed it. Returns whether there was any.
    pub async fn repair(&self) -> Result<bool> {
        if self.find_damage().await?.is_none() {
            return Ok(false);
        }
        self.list_uncached().await?.require_whole()?;
        // Missing files may be back.
        self.repair_index().await?;
        let Some(corrupt_files) = self.find_damage().await? else {
            return Ok(false);
        };
        self.check_version(crate::limits::OLDEST_REPAIRING_RESTIC)
            .await?;
        for pack in corrupt_files {
            self.run_alone(&["repair", "packs", &pack]).await?;
            // The copy is of no use, because the readable parts of the file are in the repository again.
            let _ = std::fs::remove_file(self.cache.join(format!("pack-{pack}")));
        }
        // With `--forget`, restic would not mark the repaired snapshots, and they would pass for good backups.
        self.run_alone(&["repair", "snapshots"]).await?;
        let reply = self.run(&["snapshots", "--no-lock"]).await?;
        let entries = reply.iter().filter_map(Value::as_array).flatten();
        let replacements = BTreeMap::from_iter(entries.filter_map(|entry| {
            let snapshot = labels::read(entry);
            let original = entry["original"]
                .as_str()
                .filter(|_| snapshot.has(Mark::Damaged))?;
            Some((original.to_owned(), snapshot.id))
        }));
        let all = self.list().await?;
        let mut originals = Vec::new();
        for snapshot in &all {
            if replacements.contains_key(&snapshot.id) {
                originals.push(snapshot.id.as_str());
            } else if let Some(files) = replacements.get(snapshot.files_id()) {
                let mut dump = snapshot.clone();
                dump.set_files_id(files);
                dump.mark(Mark::Damaged);
                let tags = labels::tags(&dump).join(",");
                self.run_alone(&["tag", "--set", &tags, &dump.id]).await?;
            }
        }
        self.forget(&originals, false).await.map(|()| true)
    }

    /// Reads all data. Returns the corrupt files if anything is damaged.
    async fn find_damage(&self) -> Result<Option<Vec<String>>> {
        let check = self.start(&["check", "--no-lock", "--read-data"], None);
        let ended = check.await?.end().await?;
        match (ended.failure, ended.complaints.refusal) {
            (None, _) => Ok(None),
            (Some(error), _) if !error.is_damaged() => Err(error),
            // A repair would take the file for lost, and cut its data out of the backups.
            (Some(_), Some(refusal)) => Err(Error::new(format!(
                "the target refuses to send a file that may be intact; fix its permissions first: {refusal}"
            ))),
            (Some(_), None) => {
                let packs = ended
                    .replies
                    .iter()
                    .filter_map(|reply| reply["broken_packs"].as_array());
                let ids = packs.flatten().filter_map(Value::as_str);
                Ok(Some(ids.map(str::to_owned).collect()))
            }
        }
    }

    /// Removes the expired backups and the leftovers of a series, and all data that no backup needs. No backup may be running.
    pub async fn free_space(&self, series: &str, now: Timestamp) -> Result {
        let mut all = self.list().await?;
        // They may be the only intact ones.
        if !all.iter().any(is_damage_record) {
            mark_expired(&mut all, now);
        }
        for backup in &mut all {
            backup.is_complete &= !backup.has(Mark::Expired);
        }
        let ids = Vec::from_iter(leftovers(&all, series).iter().map(|snapshot| &*snapshot.id));
        self.forget(&ids, false).await?;
        // Repacking needs room, so whole files go first.
        self.run_alone(&["prune", "--max-repack-size", "0"]).await?;
        // It may still lack that room.
        let _ = self.run_alone(&["prune", "--max-unused", "0"]).await;
        Ok(())
    }
}
