//! A redb database with encrypted values. The tag of each value is also its checksum.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use host_ops::space::Headroom;
use redb::{
    BackendError, Database, OwnedRange, ReadableDatabase, StorageBackend, TableDefinition,
    TableError,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{DiskError, damaged, failure};
use crate::cipher::Cipher;
use crate::limits::STORE_CACHE_BYTES;

type Bytes = &'static [u8];

const VALUES: TableDefinition<'_, Bytes, Bytes> = TableDefinition::new("values");
/// The key of the value that describes the file. It comes before all other keys.
const HEADER: Bytes = b"";

/// An open file.
pub(super) struct DataFile {
    pub(super) path: PathBuf,
    /// The format that the next write declares.
    pub(super) format: u64,
    cipher: Cipher,
    /// `None` after a failed write, because redb must then open the file again. The file is dropped first, see [`Backend`].
    open: Option<(Arc<File>, Database)>,
}

impl DataFile {
    /// Opens or creates a file.
    pub(super) fn open(path: PathBuf, cipher: Cipher) -> Result<Self, DiskError> {
        let mut file = Self {
            path,
            format: super::FORMAT,
            cipher,
            open: None,
        };
        let is_new = !file.path.exists();
        file.database()
            .map(drop)
            .map_err(|error| failure("open", &file.path, error))?;
        // redb does not verify the commit with which it has repaired a file, so another one must follow. A manager with
        // a full disk must start without it.
        let commit = |database: &Database| Ok(database.begin_write()?.commit()?);
        if !is_new && file.database().and_then(commit).is_err() {
            file.open = None;
        }
        Ok(file)
    }

    /// Begins a read transaction. Returns `None` if the file is empty.
    pub(super) fn read<Header: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<(Header, Reader)>, DiskError> {
        let begin = |database: &Database| match database.begin_read()?.open_table(VALUES) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(Some(table?.range_owned(..)?)),
        };
        let values = self.database().and_then(begin);
        let Some(values) = values.map_err(|error| failure("read", &self.path, error))? else {
            return Ok(None);
        };
        let mut reader = Reader {
            values,
            path: self.path.clone(),
            cipher: self.cipher.clone(),
        };
        let (_, header) = reader.next().transpose()?.unwrap_or_default();
        let invalid = |_| damaged(&self.path, "its header is invalid");
        let (format, header): (u64, serde_json::Value) =
            serde_json::from_slice(&header).map_err(invalid)?;
        if ![super::FORMAT, super::MIGRATING_FORMAT].contains(&format) {
            return Err(DiskError::OtherFormat { found: format });
        }
        self.format = format;
        Ok(Some((
            serde_json::from_value(header).map_err(invalid)?,
            reader,
        )))
    }

    /// Changes values and replaces the header in one durable transaction.
    pub(super) fn write(
        &mut self,
        header: &impl Serialize,
        change: impl FnOnce(&mut Writer<'_>) -> redb::Result,
    ) -> Result<(), DiskError> {
        let (cipher, format) = (self.cipher.clone(), self.format);
        let commit = |database: &Database| {
            let transaction = database.begin_write()?;
            let mut writer = Writer {
                table: transaction.open_table(VALUES)?,
                cipher,
            };
            change(&mut writer)?;
            writer.put(HEADER, api::convert::to_json(&(format, header)))?;
            drop(writer);
            Ok(transaction.commit()?)
        };
        self.database().and_then(commit).map_err(|error| {
            self.open = None;
            failure("write", &self.path, error)
        })
    }

    fn database(&mut self) -> Result<&Database, redb::Error> {
        let (_, database) = match &mut self.open {
            Some(open) => open,
            closed => {
                let mut options = OpenOptions::new();
                options.read(true).write(true).create(true).mode(0o600);
                let file = Arc::new(options.open(&self.path)?);
                let backend = Backend {
                    file: Arc::downgrade(&file),
                    directory: self.path.with_file_name("."),
                    headroom: Headroom::default(),
                };
                backend.headroom.restore(&file);
                let database = Database::builder()
                    .set_cache_size(STORE_CACHE_BYTES)
                    .create_with_backend(backend)?;
                closed.insert((file, database))
            }
        };
        Ok(database)
    }
}

/// A write transaction.
pub(super) struct Writer<'a> {
    pub(super) table: redb::Table<'a, Bytes, Bytes>,
    cipher: Cipher,
}

impl Writer<'_> {
    pub(super) fn put(&mut self, key: &[u8], value: Vec<u8>) -> redb::Result {
        self.table
            .insert(key, &*self.cipher.encrypt(key, value))
            .map(drop)
    }
}

/// The keys and values of a read transaction, in order. Later writes neither change them nor wait for them.
pub(crate) struct Reader {
    values: OwnedRange<Bytes, Bytes>,
    path: PathBuf,
    cipher: Cipher,
}

impl Iterator for Reader {
    type Item = Result<(Vec<u8>, Vec<u8>), DiskError>;

    fn next(&mut self) -> Option<Self::Item> {
        let pair = self
            .values
            .next()?
            .map_err(|error| failure("read", &self.path, error));
        Some(pair.and_then(|(key, value)| {
            match self.cipher.decrypt(key.value(), value.value().to_vec()) {
                Some(value) => Ok((key.value().to_vec(), value)),
                None => Err(damaged(&self.path, "a checksum or the key is wrong")),
            }
        }))
    }
}

/// Gives redb the file until it is dropped, so that each stop looks like a crash. Only after a crash does redb verify
/// the checksums of the pages in use. It trusts a file that it has closed itself, and would panic on damage.
#[derive(Debug)]
struct Backend {
    file: Weak<File>,
    directory: PathBuf,
    headroom: Headroom,
}

impl Backend {
    fn file(&self) -> io::Result<Arc<File>> {
        self.file
            .upgrade()
            .ok_or_else(|| io::Error::other("the file is closed"))
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file()?.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file()?.read_exact_at(out, offset)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let file = self.file()?;
        Ok(self.headroom.set_len(&file, &self.directory, length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let file = self.file()?;
        self.headroom.restore(&file);
        Ok(file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file()?.write_all_at(data, offset)?)
    }
}
