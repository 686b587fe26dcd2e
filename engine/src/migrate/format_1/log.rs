//! Reads the manager's file of format 1. Each value begins with a checksum, and all numbers are little-endian.

use std::path::Path;

use client::failure::{Failure, Outcome};
use redb::backends::InMemoryBackend;
use redb::{
    Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError,
};
use ring::digest::{SHA256, digest};
use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A state, and the changes after it. A single manager commits every entry that is on its disk.
#[derive(Default, serde::Deserialize)]
pub(super) struct Log {
    pub(super) snapshot: Option<Value>,
    pub(super) changes: Vec<Value>,
}

/// Reads the log in the directory of a manager, without changing a file.
pub(super) fn read(directory: &Path) -> Outcome<Log> {
    let file = |name| super::read(&directory.join(name)).map(Option::unwrap_or_default);
    parse(&file("log.redb")?, &file("log.seal")?, &file("log.mark")?).map_err(|error| {
        Failure::new(format!(
            "`{}/log.redb` is damaged: {error}",
            directory.display()
        ))
    })
}

/// `seal` has the hash of a file that was closed in order, and `mark` the last acknowledged entry. Both may be incomplete.
fn parse(file: &[u8], seal: &[u8], mark: &[u8]) -> Result<Log> {
    if checked("seal", 0, seal).is_ok_and(|hash| hash != digest(&SHA256, file).as_ref()) {
        return Err("it has changed since the engine closed it".into());
    }
    let acknowledged = checked("mark", 0, mark)
        .and_then(|mark| number(mark, 1))
        .unwrap_or_default();
    // redb writes to each file that it opens.
    let memory = InMemoryBackend::new();
    memory.set_len(file.len() as u64)?;
    memory.write(0, file)?;
    let database = Database::builder().create_with_backend(memory)?;
    let transaction = database.begin_read()?;
    let meta = match transaction.open_table(TableDefinition::<&str, &[u8]>::new("meta")) {
        Err(TableError::TableDoesNotExist(_)) if acknowledged == 0 => return Ok(Log::default()),
        meta => meta?,
    };
    let snapshot = meta.get("snapshot")?.ok_or("the snapshot is missing")?;
    let snapshot = checked("snapshot", 0, snapshot.value())?;
    let mut last = number(snapshot, 0)?;
    // The state follows the index, the term, the number of voters and the only voter.
    let mut log = Log {
        snapshot: serde_json::from_slice(after(snapshot, 4)?)?,
        changes: Vec::new(),
    };
    for entry in transaction
        .open_table(TableDefinition::<u64, &[u8]>::new("log"))?
        .iter()?
    {
        last += 1;
        // The changes follow the term.
        match after(checked("log", last, entry?.1.value())?, 1)? {
            [] => {}
            json => log
                .changes
                .extend(serde_json::from_slice::<Vec<Value>>(json)?),
        }
    }
    (last >= acknowledged)
        .then_some(log)
        .ok_or("it lacks changes that were acknowledged".into())
}

/// Returns a value without its checksum, which also covers its place.
fn checked<'a>(table: &str, key: u64, bytes: &'a [u8]) -> Result<&'a [u8]> {
    let content = after(bytes, 1)?;
    let sum = digest(
        &SHA256,
        &[table.as_bytes(), &key.to_le_bytes(), content].concat(),
    );
    let is_intact = sum.as_ref()[..8] == bytes[..8];
    is_intact
        .then_some(content)
        .ok_or_else(|| format!("the checksum of {table} {key} is wrong").into())
}

fn after(bytes: &[u8], numbers: usize) -> Result<&[u8]> {
    Ok(bytes.get(8 * numbers..).ok_or("a value is incomplete")?)
}

fn number(bytes: &[u8], position: usize) -> Result<u64> {
    Ok(u64::from_le_bytes(
        *after(bytes, position)?
            .first_chunk()
            .ok_or("a number is incomplete")?,
    ))
}
