//! Errors of the manager's files.

use std::io;
use std::path::{Path, PathBuf};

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
    #[error("{} is damaged: {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damaged part.
        what: String,
    },
    /// Another version of orc wrote the file.
    #[error(
        "it has format {found}, which needs a later version of orc; this one has format {FORMAT}"
    )]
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
        source
            .downcast_ref()
            .is_some_and(host_ops::space::is_exhausted)
    }
}

pub(super) fn damaged(path: &Path, what: &str) -> DiskError {
    DiskError::Damaged {
        path: path.into(),
        what: what.to_owned(),
    }
}

/// Tells damage from errors of the operating system.
pub(super) fn failure(
    operation: &'static str,
    path: &Path,
    error: impl Into<redb::Error>,
) -> DiskError {
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    let source = match error.into() {
        redb::Error::Io(error) if !matches!(error.kind(), InvalidData | UnexpectedEof) => {
            error.into()
        }
        error @ (redb::Error::Io(_)
        | redb::Error::Corrupted(_)
        | redb::Error::UpgradeRequired(_)) => return damaged(path, &error.to_string()),
        error => error.into(),
    };
    DiskError::Io {
        operation,
        path: path.into(),
        source,
    }
}
