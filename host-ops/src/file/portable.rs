//! Replaces the operations of `linux.rs` in a client without an engine.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// Only the data directory of an engine has mounts.
pub(super) fn mount_points() -> impl Iterator<Item = PathBuf> {
    std::iter::empty()
}

/// Makes the files below a directory durable.
pub fn sync_file_system(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_file_system(&entry.path())?,
            kind if kind.is_file() => File::open(entry.path())?.sync_all()?,
            _ => {}
        }
    }
    File::open(path)?.sync_all()
}

/// Returns `false`, because macOS does not tell whether a file is open for writing.
#[must_use]
pub fn is_being_written(_: &File) -> bool {
    false
}

/// Creates a temporary file without a name, and returns a path that leads to it while it is open.
pub fn nameless() -> io::Result<(File, PathBuf)> {
    let file = tempfile::tempfile()?;
    let path = format!("/dev/fd/{}", file.as_raw_fd());
    Ok((file, path.into()))
}
