//! Empty files in the data directory that hold blocks and inodes for starting the engine or a container on a full disk.
//!
//! Each borrower has a shared lock on their directory, so that nobody takes the space back before it has been used.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::{allocate, check_claim, is_exhausted, is_full};

const FILES: usize = 256;
const FILE_BYTES: u64 = 16 << 10;
/// The files that one borrower deletes.
const LENT_FILES: usize = 32;

/// Space that the reserve has freed. When the last loan ends, the reserve takes back what is left.
#[derive(Debug)]
pub struct Loan {
    data_dir: PathBuf,
    lock: File,
}

/// Frees a part of the reserve if the disk is full. Blocking.
#[must_use]
pub fn borrow(data_dir: &Path) -> Option<Loan> {
    if !is_full(data_dir) {
        return None;
    }
    let directory = directory(data_dir);
    let lock = File::open(&directory).ok()?;
    lock.lock_shared().ok()?;
    let mut lent = 0;
    for entry in fs::read_dir(&directory).ok()?.flatten() {
        // Another borrower may have been faster.
        lent += usize::from(fs::remove_file(entry.path()).is_ok());
        if lent == LENT_FILES {
            break;
        }
    }
    let data_dir = data_dir.to_owned();
    Some(Loan { data_dir, lock })
}

impl Drop for Loan {
    fn drop(&mut self) {
        if self.lock.unlock().is_ok() {
            fill(&self.data_dir);
        }
    }
}

/// Creates the files that the reserve lacks. Returns false if the disk has no room for them, or if they are lent. Blocking.
pub fn fill(data_dir: &Path) -> bool {
    match try_fill(data_dir) {
        Ok(()) => true,
        Err(error) => !is_exhausted(&error) && error.kind() != io::ErrorKind::WouldBlock,
    }
}

fn try_fill(data_dir: &Path) -> io::Result<()> {
    let directory = &directory(data_dir);
    // An existing reserve only takes back what it has lent.
    if !directory.exists() {
        check_claim(&File::open(data_dir)?, FILES as u64 * FILE_BYTES)?;
    }
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let lock = File::open(directory)?;
    lock.try_lock()?;
    for number in 0..FILES {
        let path = directory.join(number.to_string());
        if !fs::metadata(&path).is_ok_and(|file| file.blocks() * 512 >= FILE_BYTES) {
            let file = File::options().append(true).create(true).open(path)?;
            allocate(&file, FILE_BYTES)?;
        }
    }
    Ok(())
}

fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("reserve")
}
