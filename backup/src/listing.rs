//! Lists the snapshots of a repository, and the snapshot files that cannot be read.
//!
//! Such a file may be the newest backup, and may need any other snapshot. New backups and restores by ID can ignore it,
//! but whatever removes snapshots or chooses the newest one needs a whole list.

use std::collections::BTreeMap;

use cluster::jobs::{Repository, Snapshot};
use serde_json::Value;
use tokio::io::AsyncReadExt;

use crate::limits::{IDS_AT_ONCE, LINE_BYTES};
use crate::{Error, OLDEST_RESTIC, Restic, Result, labels};

/// The content of a repository.
#[derive(Debug, Default)]
pub struct Listing {
    /// The readable snapshots, the oldest first.
    pub snapshots: Vec<Snapshot>,
    /// What is wrong with each of the others, by its ID.
    unreadable: BTreeMap<String, String>,
}

/// The output of `restic snapshots`.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) readable: Vec<Value>,
    /// restic's reason for each other snapshot, by its ID.
    unreadable: BTreeMap<String, String>,
}

impl Listing {
    /// Fails if a snapshot file cannot be read.
    pub fn require_whole(&self) -> Result {
        match (self.unreadable.values().next(), self.unreadable.len()) {
            (None, _) => Ok(()),
            (Some(problem), 1) => Err(Error::new(problem)),
            (Some(problem), count) => Err(Error::new(format!(
                "{count} snapshot files are unreadable; {problem}"
            ))),
        }
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.unreadable.contains_key(id) || self.snapshots.iter().any(|snapshot| snapshot.id == id)
    }
}

impl Restic {
    /// Returns all snapshots, the oldest first. Fails if one cannot be read.
    pub async fn list(&self) -> Result<Vec<Snapshot>> {
        let listing = self.list_readable().await?;
        listing.require_whole()?;
        Ok(listing.snapshots)
    }

    /// Lists the repository, even if some snapshots cannot be read.
    pub async fn list_readable(&self) -> Result<Listing> {
        self.list_with(&[]).await
    }

    /// Does the same, but returns `None` if the repository does not exist. The marker of its target must exist, or else
    /// an unmounted disk would be taken for an empty one.
    pub async fn list_if_exists(&self, marker: &Repository) -> Result<Option<Listing>> {
        match self.list_readable().await {
            Err(error) if error.is_missing() => self.at(marker).check().await.map(|()| None),
            listed => listed.map(Some),
        }
    }

    /// Lists what another machine would find. The cache may have good copies of corrupt files.
    pub(crate) async fn list_uncached(&self) -> Result<Listing> {
        self.list_with(&["--no-cache"]).await
    }

    async fn list_with(&self, flags: &[&str]) -> Result<Listing> {
        self.check_version(OLDEST_RESTIC).await?;
        let listing = self.list_once(flags).await?;
        match listing.unreadable.is_empty() {
            true => Ok(listing),
            // A listing takes no lock, so a backup may have removed the file under it.
            false => self.list_once(flags).await,
        }
    }

    async fn list_once(&self, flags: &[&str]) -> Result<Listing> {
        let Entries {
            readable,
            unreadable,
        } = self.entries(flags).await?;
        let mut listing = Listing::default();
        listing.snapshots.extend(readable.iter().map(labels::read));
        listing.snapshots.sort_by_key(|snapshot| snapshot.at);
        for (id, reason) in unreadable {
            let file = self.snapshot_file(&id);
            // No command of restic 0.18 deletes a snapshot file that it cannot load.
            let problem = match reason.ends_with("invalid data returned") {
                true => format!(
                    "{file} is corrupt; put back a good copy, or delete that file to give up its backup"
                ),
                false => format!(
                    "cannot read {file}: {}",
                    reason.trim_start_matches(&format!("open {file}: "))
                ),
            };
            listing.unreadable.insert(id, problem);
        }
        Ok(listing)
    }

    /// Returns what `restic snapshots` prints. From 0.20, that stops at the first unreadable file, so the others are then
    /// requested by their IDs.
    pub(crate) async fn entries(&self, flags: &[&str]) -> Result<Entries> {
        let mut entries = Entries::default();
        if self.add_entries(&mut entries, flags, &[]).await? {
            return Ok(entries);
        }
        entries = Entries::default();
        for some in self.snapshot_ids().await?.chunks(IDS_AT_ONCE) {
            let mut ids = some.to_vec();
            while !ids.is_empty() && !self.add_entries(&mut entries, flags, &ids).await? {
                ids.retain(|id| !entries.unreadable.contains_key(id));
            }
        }
        Ok(entries)
    }

    /// Adds the snapshots with these IDs, or all. Returns false if restic has stopped at an unreadable one.
    async fn add_entries(
        &self,
        entries: &mut Entries,
        flags: &[&str],
        ids: &[String],
    ) -> Result<bool> {
        let mut args = [&["snapshots", "--no-lock"], flags].concat();
        args.extend(ids.iter().map(String::as_str));
        let ended = self.start(&args, None).await?.end().await?;
        let mut unreadable = ended.complaints.unreadable;
        let Some(failure) = ended.failure else {
            let lists = ended.replies.iter().filter_map(Value::as_array);
            entries.readable.extend(lists.flatten().cloned());
            entries.unreadable.extend(unreadable);
            return Ok(true);
        };
        let Some((short_id, reason)) = unreadable.pop_first() else {
            return Err(failure);
        };
        if !ids.is_empty() {
            let id = ids.iter().find(|id| id.starts_with(&short_id));
            entries
                .unreadable
                .insert(id.ok_or(failure)?.clone(), reason);
        }
        Ok(false)
    }

    /// Returns the names of the snapshot files, without reading them.
    async fn snapshot_ids(&self) -> Result<Vec<String>> {
        let mut listing = self
            .start(&["list", "snapshots", "--no-lock"], None)
            .await?;
        let (output, mut text) = (listing.output(), String::new());
        let read = async {
            if let Some(output) = output {
                output.take(LINE_BYTES).read_to_string(&mut text).await?;
            }
            Ok::<_, Error>(())
        };
        tokio::try_join!(read, listing.finish())?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    pub(crate) fn snapshot_file(&self, id: &str) -> String {
        format!("{}/snapshots/{id}", self.repository.location)
    }
}

/// Returns the ID of the snapshot file that a listing or a check could not load, and the reason. The ID may be short.
pub(crate) fn unreadable_snapshot(line: &str) -> Option<(&str, &str)> {
    let (start, rest) = line.split_once("failed to load snapshot ")?;
    let (short_id, reason) = rest.split_once(": ")?;
    match start.strip_prefix("Ignoring \"") {
        Some(quoted) => Some((quoted.split_once('"')?.0, reason)),
        None => ["error: ", "Fatal: ", ""]
            .contains(&start)
            .then_some((short_id, reason)),
    }
}
