//! Stores log, vote and snapshot in one file.
//!
//! The file is a redb database, which commits with one fsync and rolls back incomplete commits after a crash. orc
//! encrypts each value with a checksum, rejects gaps in the log, and compares the end of the log with [`integrity`]. If anything is
//! wrong, the manager refuses to start, because it would otherwise forget acknowledged changes.

mod encoding;
mod error;
mod integrity;

use std::fs::File;
use std::path::{Path, PathBuf};

use redb::{Database, Durability, ReadableDatabase, TableDefinition};
use sha2::{Digest, Sha256};

use self::encoding::{
    entry_bytes, read_entry, read_snapshot, read_vote, snapshot_bytes, vote_bytes,
};
pub use self::error::DiskError;
use self::error::{io_error, open_error};
use self::integrity::{AcknowledgedMark, Seal};
use crate::cipher::Cipher;
use crate::core::{Persist, Stored};
use crate::limits::STORE_CACHE_BYTES;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Version of everything stored in the file. Raise it whenever this program could misread an older file.
pub(crate) const FORMAT: u64 = 3;
/// The length of a checksum in bytes.
pub(crate) const SUM: usize = 8;

/// The open file of a manager.
pub(crate) struct Disk {
    path: PathBuf,
    /// Always present until the file is closed.
    database: Option<Database>,
    mark: AcknowledgedMark,
    last: (u64, u64),
    cipher: Cipher,
    member: u64,
    /// Keeps other managers away until the file is sealed.
    _lock: File,
}

impl Disk {
    /// Refuses a directory without the file.
    pub(crate) fn check_exists(directory: &Path) -> Result<(), DiskError> {
        let (path, what) = (directory.join("log.redb"), "it is missing".to_owned());
        let exists = path.metadata().is_ok_and(|file| file.len() > 0);
        exists
            .then_some(())
            .ok_or(DiskError::Damaged { path, what })
    }

    /// Opens the file, or creates it with the content that `first` returns.
    ///
    /// # Errors
    /// The file cannot be used, or lacks entries that were acknowledged.
    pub(crate) fn open(
        directory: &Path,
        first: impl FnOnce() -> Stored,
    ) -> Result<(Self, Stored), DiskError> {
        let path = directory.join("log.redb");
        let new = !path.exists();
        let lock = File::open(directory).map_err(|e| io_error("open", directory, e))?;
        if lock.try_lock().is_err() {
            return Err(DiskError::InUse { path });
        }
        Seal::check(directory, &path)?;
        let database = open_database(&path)?;
        let cipher = Cipher::open(directory).map_err(|e| io_error("open the key of", &path, e))?;
        let mark = AcknowledgedMark::open(&directory.join("log.mark"))
            .map_err(|e| io_error("open", &directory.join("log.mark"), e))?;
        let mut disk = Self {
            path,
            database: Some(database),
            mark,
            last: (0, 0),
            cipher,
            member: 0,
            _lock: lock,
        };
        let stored = match disk.read()? {
            Some(stored) => stored,
            None if disk.mark.read().is_some() => {
                return Err(disk.damaged("it is empty, but was not before".to_owned()));
            }
            None => {
                let first = first();
                disk.initialize(&first)?;
                first
            }
        };
        disk.member = stored.member;
        if new {
            // The file's name must be as durable as its content.
            File::open(directory)
                .and_then(|directory| directory.sync_all())
                .map_err(|e| io_error("sync", directory, e))?;
        }
        disk.last = stored
            .entries
            .last()
            .map_or((stored.snapshot.term, stored.snapshot.index), |e| {
                (e.term, e.index)
            });
        if let Some(mark) = disk.mark.read().filter(|mark| *mark > disk.last) {
            return Err(disk.damaged(format!(
                "it ends with entry {} of term {}, but entry {} of term {} was acknowledged",
                disk.last.1, disk.last.0, mark.1, mark.0
            )));
        }
        if !new {
            // After a crash, redb verifies the file only if its last commit is not the one that closed it.
            let commit = || Ok::<_, redb::Error>(disk.database()?.begin_write()?.commit()?);
            // A manager with a full disk must still start.
            commit().or_else(|_| disk.reopen())?;
        }
        Ok((disk, stored))
    }

    /// Opens the file again after a failed write, as redb requires.
    pub(crate) fn reopen(&mut self) -> Result<(), DiskError> {
        self.database = None;
        self.database = Some(open_database(&self.path)?);
        Ok(())
    }

    fn initialize(&mut self, first: &Stored) -> Result<(), DiskError> {
        self.member = first.member;
        self.write(&Persist {
            sequence: 0,
            snapshot: Some(first.snapshot.clone()),
            discard_log: true,
            entries: first.entries.clone(),
            vote: first.vote,
        })
    }

    /// Writes everything in one durable transaction.
    pub(crate) fn write(&mut self, persist: &Persist) -> Result<(), DiskError> {
        self.commit(persist)
            .map_err(|e| io_error("write", &self.path, e))?;
        if let Some(snapshot) = &persist.snapshot {
            self.last = if persist.discard_log {
                (0, 0)
            } else {
                self.last
            }
            .max((snapshot.term, snapshot.index));
        }
        if let Some(entry) = persist.entries.last() {
            self.last = (entry.term, entry.index);
        }
        self.mark
            .write(self.last)
            .map_err(|e| io_error("mark", &self.path, e))
    }

    fn commit(&self, persist: &Persist) -> Result<(), redb::Error> {
        let mut transaction = self.database()?.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        {
            let mut log = transaction.open_table(LOG)?;
            let mut meta = transaction.open_table(META)?;
            if let Some(snapshot) = &persist.snapshot {
                meta.insert(
                    "format",
                    sealed("format", 0, &FORMAT.to_le_bytes()).as_slice(),
                )?;
                meta.insert(
                    "snapshot",
                    self.cipher
                        .encrypt("snapshot", snapshot_bytes(snapshot))
                        .as_slice(),
                )?;
                let kept = if persist.discard_log {
                    u64::MAX
                } else {
                    snapshot.index
                };
                log.retain_in(..=kept, |_, _| false)?;
            }
            if let Some(first) = persist.entries.first() {
                log.retain_in(first.index.., |_, _| false)?;
            }
            for entry in &persist.entries {
                log.insert(
                    entry.index,
                    self.cipher
                        .encrypt(&format!("entry {}", entry.index), entry_bytes(entry))
                        .as_slice(),
                )?;
            }
            meta.insert(
                "vote",
                sealed("vote", 0, &vote_bytes(self.member, persist.vote)).as_slice(),
            )?;
        }
        transaction.commit()?;
        Ok(())
    }

    /// Reads the whole content. Returns `None` if the file was just created.
    fn read(&self) -> Result<Option<Stored>, DiskError> {
        let raw = self.read_raw().map_err(|e| match e {
            redb::Error::Corrupted(what) => self.damaged(what),
            e => io_error("read", &self.path, e),
        })?;
        let Some(raw) = raw else { return Ok(None) };
        let format = self.unseal("format", 0, &raw.format)?;
        let found = format.try_into().map_or(u64::MAX, u64::from_le_bytes);
        if found != FORMAT {
            return Err(DiskError::OtherFormat { found });
        }
        let snapshot = read_snapshot(&self.decrypt("snapshot", raw.snapshot)?);
        let vote = read_vote(self.unseal("vote", 0, &raw.vote)?);
        let (Some(snapshot), Some((member, vote))) = (snapshot, vote) else {
            return Err(self.damaged("the snapshot or vote is incomplete".to_owned()));
        };
        let mut entries = Vec::with_capacity(raw.log.len());
        for (expected, (index, bytes)) in (snapshot.index + 1..).zip(&raw.log) {
            if *index != expected {
                return Err(self.damaged(format!("entry {expected} of the log is missing")));
            }
            let entry = read_entry(
                *index,
                &self.decrypt(&format!("entry {index}"), bytes.clone())?,
            );
            entries.push(
                entry.ok_or_else(|| {
                    self.damaged(format!("entry {index} of the log is incomplete"))
                })?,
            );
        }
        Ok(Some(Stored {
            member,
            vote,
            snapshot,
            entries,
        }))
    }

    fn read_raw(&self) -> Result<Option<Raw>, redb::Error> {
        let transaction = self.database()?.begin_read()?;
        let (log, meta) = match (transaction.open_table(LOG), transaction.open_table(META)) {
            (Ok(log), Ok(meta)) => (log, meta),
            (Err(redb::TableError::TableDoesNotExist(_)), _) => return Ok(None),
            (Err(e), _) | (_, Err(e)) => return Err(e.into()),
        };
        let get = |key| -> Result<Vec<u8>, redb::Error> {
            Ok(meta
                .get(key)?
                .map(|value| value.value().to_vec())
                .unwrap_or_default())
        };
        let mut entries = Vec::new();
        for entry in log.range::<u64>(..)? {
            let (index, value) = entry?;
            entries.push((index.value(), value.value().to_vec()));
        }
        Ok(Some(Raw {
            format: get("format")?,
            snapshot: get("snapshot")?,
            vote: get("vote")?,
            log: entries,
        }))
    }

    fn database(&self) -> Result<&Database, redb::Error> {
        self.database.as_ref().ok_or(redb::Error::DatabaseClosed)
    }

    fn decrypt(&self, name: &str, bytes: Vec<u8>) -> Result<Vec<u8>, DiskError> {
        let content = self.cipher.decrypt(name, bytes);
        content
            .ok_or_else(|| self.damaged(format!("the checksum of {name} is wrong, or the key is")))
    }

    fn unseal<'a>(&self, table: &str, key: u64, bytes: &'a [u8]) -> Result<&'a [u8], DiskError> {
        let (sum, content) = bytes
            .split_at_checked(SUM)
            .ok_or_else(|| self.damaged(format!("{table} {key} is missing")))?;
        if sum == checksum(table, key, content) {
            Ok(content)
        } else {
            Err(self.damaged(format!("the checksum of {table} {key} is wrong")))
        }
    }

    fn damaged(&self, what: String) -> DiskError {
        DiskError::Damaged {
            path: self.path.clone(),
            what,
        }
    }
}

impl Drop for Disk {
    /// Closes the file and seals it. If sealing fails, the next start verifies the file as after a crash, so the
    /// error can be ignored.
    fn drop(&mut self) {
        drop(self.database.take());
        let _ = Seal::set(&self.path);
    }
}

/// The content of the file before verification.
struct Raw {
    format: Vec<u8>,
    snapshot: Vec<u8>,
    vote: Vec<u8>,
    log: Vec<(u64, Vec<u8>)>,
}

/// Prepends a checksum to the content. The checksum also covers the position, so that misplaced content is detected.
pub(crate) fn sealed(table: &str, key: u64, content: &[u8]) -> Vec<u8> {
    [checksum(table, key, content).as_slice(), content].concat()
}

pub(crate) fn checksum(table: &str, key: u64, content: &[u8]) -> [u8; SUM] {
    let digest = Sha256::new()
        .chain_update(table)
        .chain_update(key.to_le_bytes())
        .chain_update(content)
        .finalize();
    let mut sum = [0; SUM];
    sum.copy_from_slice(&digest[..SUM]);
    sum
}

fn open_database(path: &Path) -> Result<Database, DiskError> {
    let database = Database::builder()
        .set_cache_size(STORE_CACHE_BYTES)
        .create(path);
    database.map_err(|e| open_error(path, e))
}

#[cfg(test)]
mod tests;
