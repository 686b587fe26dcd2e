//! Stores what must survive a restart of the agent, in one redb file: records, saved before the
//! start that they describe, and the last assignments, for a node that boots without a manager.
//!
//! One thread writes. Everything that waits for it goes into one commit.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cluster::view::{Assignments, AssignmentsDelta};
use cluster::{NetworkName, NodeId, Position, ServiceKey, TaskId, Version, VolumeName};
use host_ops::space::Headroom;
use redb::{
    BackendError, Database, ReadableDatabase, ReadableTable, StorageBackend, Table,
    TableDefinition, TableHandle, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::core::{Record, Update};
use crate::limits::STORE_DELAY_MS;

/// Maps a task's id to its [`Record`] as JSON.
const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");
/// Maps `task/ID`, `network/NAME`, `volume/NAME`, `service/STACK/NAME`, `version` and [`POSITION`] to JSON.
const ASSIGNED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("assigned");
/// The key for the state that the assignments come from.
const POSITION: &str = "position";
/// Maps `format` to the version of the other tables.
const ABOUT: TableDefinition<'_, &str, u64> = TableDefinition::new("about");
/// The version of everything in the file. Increase it whenever this program could misread an older
/// file.
const FORMAT: u64 = 2;

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database failed.
    #[error("the agent's state")]
    Database(#[from] Box<redb::Error>),
    /// The file was written by another version of orc.
    #[error(
        "the agent's state has format {found}, and this version of orc can only read format {FORMAT}"
    )]
    Format {
        /// The format of the file.
        found: u64,
    },
    /// The writing thread cannot be started.
    #[error("cannot start the thread that writes the agent's state")]
    Thread(#[source] std::io::Error),
}

impl Error {
    fn of(error: impl Into<redb::Error>) -> Error {
        Error::Database(Box::new(error.into()))
    }
}

/// The stored data.
#[derive(Debug, Default)]
pub(crate) struct StoredState {
    pub(crate) records: BTreeMap<TaskId, Record>,
    /// `None` if none were ever stored.
    pub(crate) assignments: Option<Assignments>,
    pub(crate) position: Option<Position>,
}

/// The agent's store. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    file: Arc<File>,
    writes: Sender<Write>,
}

/// The file. After an error it is closed, and reopened when needed, because redb refuses all
/// operations after an I/O error, for example after a full disk.
#[derive(Debug)]
struct File {
    path: PathBuf,
    database: Mutex<Option<Database>>,
}

impl File {
    fn with<R>(&self, work: impl FnOnce(&Database) -> Result<R, Error>) -> Result<R, Error> {
        let mut slot = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        let database = match slot.take() {
            Some(database) => database,
            None => {
                let file = std::fs::File::options()
                    .read(true)
                    .write(true)
                    .create(true)
                    .truncate(false)
                    // Specs may contain passwords.
                    .mode(0o600)
                    .open(&self.path);
                let backend = file.and_then(|file| Backend::new(file, &self.path));
                Database::builder()
                    .create_with_backend(backend.map_err(Error::of)?)
                    .map_err(Error::of)?
            }
        };
        let done = work(&database);
        if done.is_ok() {
            *slot = Some(database);
        }
        done
    }
}

/// Gives redb a locked file that can grow on a full disk.
#[derive(Debug)]
struct Backend {
    file: std::fs::File,
    directory: PathBuf,
    headroom: Headroom,
}

impl Backend {
    fn new(file: std::fs::File, path: &Path) -> io::Result<Self> {
        file.try_lock()?;
        let headroom = Headroom::default();
        headroom.restore(&file);
        Ok(Self {
            file,
            directory: path.with_file_name("."),
            headroom,
        })
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.headroom.set_len(&self.file, &self.directory, length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.headroom.restore(&self.file);
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        // A child process that is being started has a copy of the descriptor.
        Ok(self.file.unlock()?)
    }
}

/// Something to write.
enum Write {
    /// Ends the delay of earlier writes.
    Flush,
    /// Urgent, because the sender waits until it is durable.
    Record(TaskId, Option<Record>, oneshot::Sender<Result<(), String>>),
    /// Not urgent. `None` stands for removed objects.
    Assigned {
        clear: bool,
        entries: Vec<(String, Option<Vec<u8>>)>,
    },
}

impl Store {
    /// Opens or creates the file.
    ///
    /// # Errors
    ///
    /// Fails if the file is damaged, in use, or has another format.
    pub(crate) fn open(path: &Path) -> Result<Store, Error> {
        let file = Arc::new(File {
            path: path.to_owned(),
            database: Mutex::new(None),
        });
        file.with(prepare)?;
        let (writes, waiting) = channel();
        let writer = file.clone();
        std::thread::Builder::new()
            .name("agent-store".to_owned())
            .spawn(move || write_all(&writer, &waiting))
            .map_err(Error::Thread)?;
        Ok(Store { file, writes })
    }

    /// Returns the stored data. Assignments that cannot be read are ignored.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read.
    pub(crate) fn load(&self) -> Result<StoredState, Error> {
        self.file.with(load)
    }

    /// Saves or deletes a record durably.
    ///
    /// # Errors
    ///
    /// Fails with a message for users if it cannot be written.
    pub(crate) async fn save_record(
        &self,
        task: TaskId,
        record: Option<Record>,
    ) -> Result<(), String> {
        let (done, result) = oneshot::channel();
        let gone = || "the agent's store is closed".to_owned();
        self.writes
            .send(Write::Record(task, record, done))
            .map_err(|_| gone())?;
        result.await.map_err(|_| gone())?
    }

    /// Saves the waiting assignments without further delay.
    pub(crate) fn flush(&self) {
        let _ = self.writes.send(Write::Flush);
    }

    /// Saves assignments and their position, with a short delay.
    pub(crate) fn save_assignments(&self, update: &Update, position: Option<Position>) {
        let (clear, mut entries) = match update {
            Update::Remembered(_) => return,
            Update::Complete(all) => (true, entries(Assignments::default().delta(all))),
            Update::Delta(delta) => (false, entries(delta.clone())),
        };
        let json = position.map(|position| api::convert::to_json(&position));
        entries.push((POSITION.to_owned(), json));
        // The writing thread lives as long as the store.
        let _ = self.writes.send(Write::Assigned { clear, entries });
    }
}

/// Creates the tables of a new file, and refuses one with another format.
fn prepare(database: &Database) -> Result<(), Error> {
    let transaction = database.begin_write().map_err(Error::of)?;
    {
        let mut about = transaction.open_table(ABOUT).map_err(Error::of)?;
        let found = about
            .get("format")
            .map_err(Error::of)?
            .map(|format| format.value());
        if let Some(found) = found.filter(|found| *found != FORMAT) {
            return Err(Error::Format { found });
        }
        // An existing file is not written, because the disk may be full. The oldest files lack a table.
        let mut tables = transaction.list_tables().map_err(Error::of)?;
        if found.is_some() && tables.any(|table| table.name() == ASSIGNED.name()) {
            return Ok(());
        }
        about.insert("format", FORMAT).map_err(Error::of)?;
        transaction.open_table(RECORDS).map_err(Error::of)?;
        transaction.open_table(ASSIGNED).map_err(Error::of)?;
    }
    transaction.commit().map_err(Error::of)
}

fn load(database: &Database) -> Result<StoredState, Error> {
    let transaction = database.begin_read().map_err(Error::of)?;
    let mut stored = StoredState::default();
    for entry in transaction
        .open_table(RECORDS)
        .map_err(Error::of)?
        .iter()
        .map_err(Error::of)?
    {
        let (id, json) = entry.map_err(Error::of)?;
        if let Ok(record) = serde_json::from_slice(json.value()) {
            stored.records.insert(TaskId(id.value()), record);
        }
    }
    let mut entries = BTreeMap::new();
    for entry in transaction
        .open_table(ASSIGNED)
        .map_err(Error::of)?
        .iter()
        .map_err(Error::of)?
    {
        let (key, json) = entry.map_err(Error::of)?;
        entries.insert(key.value().to_owned(), json.value().to_vec());
    }
    stored.assignments = assignments(&entries);
    let position = entries.get(POSITION);
    stored.position = position.and_then(|json| serde_json::from_slice(json).ok());
    Ok(stored)
}

fn entries(delta: AssignmentsDelta) -> Vec<(String, Option<Vec<u8>>)> {
    // Serialization cannot fail: there are only strings, numbers and maps with string keys.
    fn json<T: Serialize>(value: &T) -> Vec<u8> {
        serde_json::to_vec(value).unwrap_or_default()
    }
    fn all<K: std::fmt::Display, V: Serialize>(
        kind: &str,
        changes: &BTreeMap<K, Option<V>>,
    ) -> Vec<(String, Option<Vec<u8>>)> {
        let entry =
            |(key, value): (&K, &Option<V>)| (format!("{kind}/{key}"), value.as_ref().map(json));
        changes.iter().map(entry).collect()
    }
    let mut list = vec![("version".to_owned(), Some(json(&delta.version)))];
    list.extend((delta.trusted).map(|prefixes| ("trusted/".to_owned(), Some(json(&prefixes)))));
    list.extend((delta.routes).map(|orders| ("routes/".to_owned(), Some(json(&orders)))));
    list.extend(all("task", &delta.tasks));
    list.extend(all("network", &delta.networks));
    list.extend(all("volume", &delta.volumes));
    list.extend(all("service", &delta.services));
    list.extend(all("node", &delta.nodes));
    list
}

fn assignments(entries: &BTreeMap<String, Vec<u8>>) -> Option<Assignments> {
    fn all<K: Ord, V: DeserializeOwned>(
        entries: &BTreeMap<String, Vec<u8>>,
        kind: &str,
        key: impl Fn(&str) -> Option<K>,
    ) -> Option<BTreeMap<K, V>> {
        let of_kind = entries
            .iter()
            .filter_map(|(name, json)| Some((name.strip_prefix(kind)?, json)));
        of_kind
            .map(|(name, json)| Some((key(name)?, serde_json::from_slice(json).ok()?)))
            .collect()
    }
    let version: Version = serde_json::from_slice(entries.get("version")?).ok()?;
    Some(Assignments {
        version,
        trusted: all(entries, "trusted/", |_| Some(()))?
            .remove(&())
            .unwrap_or_default(),
        routes: all(entries, "routes/", |_| Some(()))?
            .remove(&())
            .unwrap_or_default(),
        tasks: all(entries, "task/", |name| name.parse().ok())?,
        networks: all(entries, "network/", |name| {
            Some(NetworkName(name.to_owned()))
        })?,
        volumes: all(entries, "volume/", |name| Some(VolumeName(name.to_owned())))?,
        services: all(entries, "service/", |name| name.parse::<ServiceKey>().ok())?,
        nodes: all(entries, "node/", |name| {
            u64::from_str_radix(name, 16).ok().map(NodeId)
        })?,
    })
}

/// Writes until the last store is dropped. Records are written at once, together with everything
/// that waits. Assignments alone wait for further ones.
fn write_all(file: &File, waiting: &Receiver<Write>) {
    let delay = Duration::from_millis(STORE_DELAY_MS);
    let mut batch = Vec::new();
    while let Ok(first) = waiting.recv() {
        batch.push(first);
        let deadline = Instant::now() + delay;
        loop {
            let urgent = batch
                .iter()
                .any(|write| !matches!(write, Write::Assigned { .. }));
            let timeout = if urgent {
                Duration::ZERO
            } else {
                deadline.saturating_duration_since(Instant::now())
            };
            match waiting.recv_timeout(timeout) {
                Ok(write) => batch.push(write),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => break,
            }
        }
        batch = commit(file, batch);
    }
}

/// Returns the assignments that could not be written. They stay in line, because later changes build on them.
fn commit(file: &File, batch: Vec<Write>) -> Vec<Write> {
    let written = file
        .with(|database| write(database, &batch))
        .map_err(|error| crate::chain(&error));
    if let Err(message) = &written {
        tracing::error!(%message, "cannot save the agent's state");
    }
    let mut unwritten = Vec::new();
    for write in batch {
        match write {
            // The receiver is dropped if the agent stops.
            Write::Record(_, _, done) => drop(done.send(written.clone())),
            Write::Assigned { clear, .. } if written.is_err() => {
                if clear {
                    unwritten.clear();
                }
                unwritten.push(write);
            }
            Write::Assigned { .. } | Write::Flush => {}
        }
    }
    unwritten
}

fn write(database: &Database, batch: &[Write]) -> Result<(), Error> {
    let transaction = database.begin_write().map_err(Error::of)?;
    write_batch(&transaction, batch)?;
    transaction.commit().map_err(Error::of)
}

fn write_batch(transaction: &WriteTransaction, batch: &[Write]) -> Result<(), Error> {
    let mut records = transaction.open_table(RECORDS).map_err(Error::of)?;
    let mut assigned = transaction.open_table(ASSIGNED).map_err(Error::of)?;
    for write in batch {
        match write {
            Write::Record(task, Some(record), _) => {
                // Serialization cannot fail: there are only numbers.
                let json = serde_json::to_vec(record).unwrap_or_default();
                records.insert(task.0, json.as_slice()).map_err(Error::of)?;
            }
            Write::Record(task, None, _) => {
                records.remove(task.0).map_err(Error::of)?;
            }
            Write::Flush => {}
            Write::Assigned { clear, entries } => write_entries(&mut assigned, *clear, entries)?,
        }
    }
    Ok(())
}

fn write_entries(
    table: &mut Table<'_, &'static str, &'static [u8]>,
    clear: bool,
    entries: &[(String, Option<Vec<u8>>)],
) -> Result<(), Error> {
    if clear {
        table.retain(|_, _| false).map_err(Error::of)?;
    }
    for (key, value) in entries {
        match value {
            Some(json) => table
                .insert(key.as_str(), json.as_slice())
                .map_err(Error::of)?,
            None => table.remove(key.as_str()).map_err(Error::of)?,
        };
    }
    Ok(())
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
