//! Replaces a file atomically even on a full disk. A spare file beside it owns the inode and the blocks for that.
//!
//! Only one thread at a time may change such a file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::{allocate, is_exhausted};
use crate::file;

fn spare_of(path: &Path) -> PathBuf {
    path.with_extension("spare")
}

fn open_spare(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).mode(0o600);
    options.open(spare_of(path))
}

/// Makes sure that a later [`replace`] with this many bytes needs no free space, as far as the disk has room now.
pub fn prepare(path: &Path, bytes: u64) {
    if fs::metadata(spare_of(path)).is_ok_and(|spare| spare.blocks() * 512 >= bytes.max(1)) {
        return;
    }
    // A failure only matters if the disk is still full at the next change, which then reports it.
    let _ = open_spare(path).and_then(|spare| allocate(&spare, bytes));
}

/// Replaces a file by one with mode 0600. Waits for the disk only if `durable` is set.
pub fn replace(path: &Path, content: &[u8], durable: bool) -> io::Result<()> {
    // The spare is the last resort, because a slow reader of its former content would see it change.
    match file::replace_with(path, content, 0o600, durable) {
        Err(error) if is_exhausted(&error) => exchange(path, content, durable),
        replaced => replaced,
    }
}

/// Removes a file, and keeps its inode and its blocks as the spare. A missing file is not an error.
pub fn retire(path: &Path) -> io::Result<()> {
    match fs::rename(path, spare_of(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if is_exhausted(&error) => fs::remove_file(path),
        renamed => renamed,
    }
}

/// Writes the spare and swaps it with the file, whose blocks then serve the next change.
fn exchange(path: &Path, content: &[u8], durable: bool) -> io::Result<()> {
    let spare = open_spare(path)?;
    spare.write_all_at(content, 0)?;
    if spare.metadata()?.len() > content.len() as u64 {
        spare.set_len(content.len() as u64)?;
    }
    if durable {
        spare.sync_all()?;
    }
    match renameat_with(CWD, spare_of(path), CWD, path, RenameFlags::EXCHANGE) {
        // The file is new, or its file system cannot swap.
        Err(Errno::NOENT | Errno::INVAL) => fs::rename(spare_of(path), path)?,
        swapped => swapped?,
    }
    if durable {
        file::sync_parent(path)?;
    }
    Ok(())
}
