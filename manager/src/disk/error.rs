//! Errors of the manager's files.

use std::io;
use std::path::{Path, PathBuf};

use redb::DatabaseError;

use super::FORMAT;

/// The reason why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process has opened the file.
    #[error("another manager is using {}", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The content is damaged or incomplete.
    #[error("{} is damaged: {what}; nothing was changed; restore the file from a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damaged part.
        what: String,
    },
    /// Another version of orc wrote the file.
    #[error("it has format {found}, and this version needs format {FORMAT}")]
    OtherFormat {
        /// The format of the file.
        found: u64,
    },
    /// The operating system reported an error.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl DiskError {
    /// Returns whether the write may succeed once there is space.
    pub(crate) fn is_disk_full(&self) -> bool {
        let Self::Io { source, .. } = self else {
            return false;
        };
        let cause = match source.downcast_ref() {
            Some(redb::Error::Io(cause)) => Some(cause),
            _ => source.downcast_ref::<io::Error>(),
        };
        let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        cause.is_some_and(|cause| kinds.contains(&cause.kind()))
    }
}

pub(super) fn open_error(path: &Path, error: DatabaseError) -> DiskError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => DiskError::InUse { path: path.into() },
        DatabaseError::Storage(redb::StorageError::Corrupted(what)) => DiskError::Damaged {
            path: path.into(),
            what,
        },
        DatabaseError::Storage(redb::StorageError::Io(e))
            if e.kind() == io::ErrorKind::InvalidData =>
        {
            DiskError::Damaged {
                path: path.into(),
                what: e.to_string(),
            }
        }
        error => io_error("open", path, redb::Error::from(error)),
    }
}

pub(crate) fn io_error(
    operation: &'static str,
    path: &Path,
    source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> DiskError {
    DiskError::Io {
        operation,
        path: path.into(),
        source: source.into(),
    }
}
