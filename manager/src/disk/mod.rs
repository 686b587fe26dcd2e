//! Stores the log with the vote in one file, and the rows of the state in another.
//!
//! Both are redb databases, which commit with one fsync and roll back an incomplete commit. The rows may be older than
//! the log, but the log always reaches back to them. If anything acknowledged is missing, the manager refuses to start.

mod error;
mod file;
mod mark;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub use self::error::DiskError;
use self::error::{damaged, failure};
use self::file::DataFile;
pub(crate) use self::file::Reader;
use self::mark::Mark;
use crate::cipher::Cipher;
use crate::core::{Content, LogEntry, Persist, Snapshot, Stored, Vote};

/// Version of everything stored in the files. Raise it whenever this program could misread older ones.
const FORMAT: u64 = 2;
/// The format of a log that has a [`Content::Migration`] while the rows are still old. The previous release would open
/// those rows, and stop its whole cluster at that entry.
const MIGRATING_FORMAT: u64 = 3;
const LOG_FILE: &str = "entries.redb";
const ROWS_FILE: &str = "rows.redb";
const MARK_FILE: &str = "entries.mark";

/// The open files of a manager.
pub(crate) struct Disk {
    log: DataFile,
    rows: DataFile,
    mark: Mark,
    header: LogHeader,
    /// The last entry that the rows include.
    saved: u64,
    /// Whether a snapshot has replaced all entries in the file. The next write removes them.
    is_log_replaced: bool,
    /// Keeps other managers away.
    _lock: File,
}

#[derive(Default, Serialize, Deserialize)]
struct LogHeader {
    member: u64,
    vote: Vote,
    /// The last entry that was removed, because the rows include it.
    base: u64,
    /// See [`Mark`].
    writes: u64,
}

impl Disk {
    /// Opens the files. If there are none, it creates them with the content of `first`.
    ///
    /// # Errors
    /// The files cannot be used, or lack data that was acknowledged.
    pub(crate) fn open(
        directory: &Path,
        first: Option<Stored>,
    ) -> Result<(Self, Stored), DiskError> {
        let cannot_open = |error| failure("open", directory, error);
        let lock = File::open(directory).map_err(cannot_open)?;
        if lock.try_lock().is_err() {
            return Err(DiskError::InUse {
                path: directory.into(),
            });
        }

        let cipher = Cipher::open(directory).map_err(cannot_open)?;
        let mut disk = Self {
            log: DataFile::open(directory.join(LOG_FILE), cipher.clone())?,
            rows: DataFile::open(directory.join(ROWS_FILE), cipher)?,
            mark: Mark::open(&directory.join(MARK_FILE)).map_err(cannot_open)?,
            header: LogHeader::default(),
            saved: 0,
            is_log_replaced: false,
            _lock: lock,
        };
        let stored = match disk.log.read()? {
            Some((header, entries)) => disk.read(header, entries)?,
            None => disk.create(directory, first)?,
        };
        Ok((disk, stored))
    }

    /// Writes durably. A write to a full disk can be repeated.
    pub(crate) fn write(&mut self, persist: &Persist) -> Result<(), DiskError> {
        if let Some(snapshot) = &persist.snapshot {
            self.write_rows(snapshot, persist.replaces_all)?;
        }
        self.write_log(&persist.entries, persist.vote)
    }

    /// Returns the snapshot on the disk, with a reader in place of its rows.
    pub(crate) fn read_snapshot(&mut self) -> Result<(Snapshot, Reader), DiskError> {
        self.rows
            .read()?
            .ok_or_else(|| damaged(&self.rows.path, "it is empty"))
    }

    fn create(&mut self, directory: &Path, first: Option<Stored>) -> Result<Stored, DiskError> {
        let saved = self
            .rows
            .read::<Snapshot>()?
            .map_or(0, |(snapshot, _)| snapshot.index);
        let first = first.filter(|first| self.mark.read() == 0 && saved <= first.snapshot.index);
        let first = first.ok_or_else(|| damaged(&self.log.path, "it is empty"))?;
        // The names of the files must be as durable as their content.
        let synced = File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| failure("sync", directory, error))?;
        self.header.member = first.member;
        self.write_rows(&first.snapshot, true)?;
        self.write_log(&first.entries, first.vote)?;
        Ok(first)
    }

    fn read(&mut self, header: LogHeader, entries: Reader) -> Result<Stored, DiskError> {
        if header.writes < self.mark.read() {
            return Err(damaged(
                &self.log.path,
                "it lacks changes that were acknowledged",
            ));
        }
        let (mut snapshot, rows) = self.read_snapshot()?;
        if snapshot.index < header.base {
            return Err(damaged(&self.rows.path, "it is older than the log"));
        }
        for row in rows {
            let (key, value) = row?;
            snapshot.rows.push(&key, &value);
        }
        let entries = (header.base + 1..).zip(entries).map(|(index, pair)| {
            let missing = || damaged(&self.log.path, &format!("entry {index} is missing"));
            read_entry(index, pair?).ok_or_else(missing)
        });
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
        // A crash may have come between the two writes for the snapshot of another manager.
        let is_last_saved =
            |entry: &LogEntry| (entry.index, entry.term) == (snapshot.index, snapshot.term);
        self.is_log_replaced = snapshot.index > header.base && !entries.iter().any(is_last_saved);
        entries.retain(|entry| !self.is_log_replaced && entry.index > snapshot.index);
        let mut vote = header.vote;
        if vote.term < snapshot.term {
            (vote.term, vote.voted_for) = (snapshot.term, 0);
        }
        vote.committed = vote.committed.max(snapshot.index);
        (self.header, self.saved) = (header, snapshot.index);
        Ok(Stored {
            member: self.header.member,
            vote,
            snapshot,
            entries,
        })
    }

    fn write_rows(&mut self, snapshot: &Snapshot, replaces_all: bool) -> Result<(), DiskError> {
        self.rows.write(snapshot, |writer| {
            if replaces_all {
                writer.table.retain(|_, _| false)?;
            }
            // A row that several entries have changed is written once.
            BTreeMap::from_iter(snapshot.rows.iter())
                .into_iter()
                .try_for_each(|(key, value)| match value {
                    [] => writer.table.remove(key).map(drop),
                    _ => writer.put(key, value.to_vec()),
                })
        })?;
        // If this commit gets damaged, redb may return to the one before. So the log keeps the entries between them.
        self.header.base = std::mem::replace(&mut self.saved, snapshot.index);
        self.is_log_replaced |= replaces_all;
        self.log.format = FORMAT;
        Ok(())
    }

    fn write_log(&mut self, entries: &[LogEntry], vote: Vote) -> Result<(), DiskError> {
        let mut replaced_from = entries.first().map_or(u64::MAX, |first| first.index);
        if self.is_log_replaced {
            (self.header.base, replaced_from) = (self.saved, 0);
        }
        let is_migration =
            |entry: &LogEntry| matches!(Content::of(&entry.data), Content::Migration(_));
        if entries.iter().any(is_migration) {
            self.log.format = MIGRATING_FORMAT;
        }
        self.header.vote = vote;
        self.header.writes += 1;
        let [first, base, replaced_from] =
            [0, self.header.base, replaced_from].map(u64::to_be_bytes);
        self.log.write(&self.header, |writer| {
            writer
                .table
                .retain_in(&first[..]..=&base[..], |_, _| false)?;
            writer.table.retain_in(&replaced_from[..].., |_, _| false)?;
            entries.iter().try_for_each(|entry| {
                let value = [&entry.term.to_be_bytes(), &*entry.data].concat();
                writer.put(&entry.index.to_be_bytes(), value)
            })
        })?;
        self.is_log_replaced = false;
        self.mark
            .write(self.header.writes)
            .map_err(|error| failure("mark", &self.log.path, error))
    }
}

/// Reads an entry. Its key is its index, and its value begins with its term.
fn read_entry(index: u64, (key, value): (Vec<u8>, Vec<u8>)) -> Option<LogEntry> {
    let (term, data) = value
        .split_first_chunk()
        .filter(|_| key == index.to_be_bytes())?;
    Some(LogEntry {
        index,
        term: u64::from_be_bytes(*term),
        data: data.to_vec(),
    })
}

#[cfg(test)]
mod migration_tests;
#[cfg(test)]
mod tests;
