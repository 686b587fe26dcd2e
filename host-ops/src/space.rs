//! Keeps an engine working on a full disk.
//!
//! A container that keeps writing takes each block as soon as it is free. So a file that must always be writable owns
//! its future blocks, and never returns them to a full disk: a database has [`Headroom`], and a file that is replaced as
//! a whole has a [`spare`]. Work that creates other files borrows from the [`reserve`].

pub mod reserve;
pub mod spare;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{FallocateFlags, IFlags, Mode, OFlags};
use rustix::io::Errno;

/// A disk is full if less than one percent of its bytes or inodes is free. These are the bounds of that amount.
const LEAST_FREE_BYTES: (u64, u64) = (1 << 20, 64 << 20);
const LEAST_FREE_INODES: (u64, u64) = (32, 4_096);
/// The bytes that a database owns besides those that it needs to double its length.
const HEADROOM_BYTES: u64 = 4 << 20;
/// The most bytes that it owns for doubling.
const DOUBLING_BYTES: u64 = 64 << 20;
/// The bytes that must stay free for containers when the engine claims more space in advance.
const UNCLAIMED_BYTES: u64 = 8 << 20;

/// Returns whether an operation has failed for lack of blocks or inodes, or because of a quota.
#[must_use]
pub fn is_exhausted(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOSPC | Errno::DQUOT)
    )
}

/// Returns whether the disk of a directory is full for ordinary users, which includes most containers.
#[must_use]
pub fn is_full(directory: &Path) -> bool {
    static IS_ROOTLESS: LazyLock<bool> = LazyLock::new(|| {
        !rustix::process::geteuid().is_root() || crate::user_namespace::Ids::of_process().is_some()
    });
    let is_low = |free: u64, total: u64, (least, most): (u64, u64)| {
        total > 0 && free < (total / 100).clamp(least, most)
    };
    let Ok(disk) = rustix::fs::statvfs(directory) else {
        return false;
    };
    let (free_bytes, bytes) = (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize);
    if is_low(free_bytes, bytes, LEAST_FREE_BYTES) {
        return true;
    }
    if is_low(disk.f_favail, disk.f_files, LEAST_FREE_INODES) {
        return true;
    }
    // Only an attempt reveals a user's quota.
    *IS_ROOTLESS && refuses_new_files(directory)
}

/// Tries whether this process can create some files in a directory. Root may use blocks that [`is_full`] does not count.
#[must_use]
pub fn refuses_new_files(directory: &Path) -> bool {
    let disk = rustix::fs::statvfs(directory);
    if disk.is_ok_and(|disk| disk.f_files > 0 && disk.f_ffree < LEAST_FREE_INODES.0) {
        return true;
    }
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = rustix::fs::open(directory, flags, Mode::WUSR).map_err(io::Error::from);
    file.and_then(|file| allocate(&file.into(), LEAST_FREE_BYTES.0))
        .is_err_and(|error| is_exhausted(&error))
}

/// Moves a directory into `parent`, so that a crash during its deletion leaves no part of it under its name. Returns its
/// new path, whose name begins with `prefix`. If the disk has no room for that name, the directory is deleted in place.
pub fn set_aside(directory: &Path, parent: &Path, prefix: &str) -> io::Result<PathBuf> {
    let random = u64::from_ne_bytes(crate::random::bytes()?);
    let target = parent.join(format!("{prefix}{random:016x}"));
    match fs::rename(directory, &target) {
        Err(error) if is_exhausted(&error) => fs::remove_dir_all(directory)?,
        moved => moved?,
    }
    Ok(target)
}

/// Lets a new file reuse its blocks on Btrfs, which otherwise needs free space for each write.
pub fn overwrite_in_place(file: &File) {
    if file.metadata().is_ok_and(|found| found.blocks() == 0) {
        // Other file systems refuse the flag.
        let _ = rustix::fs::ioctl_getflags(file)
            .and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
    }
}

/// Gives a file the blocks for its first bytes, without changing its length or its content.
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    overwrite_in_place(file);
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes.max(1)) {
        Err(Errno::OPNOTSUPP) => Ok(()),
        allocated => Ok(allocated?),
    }
}

/// Fails if claiming more bytes on the disk of a file would leave too few for containers.
fn check_claim(file: &File, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    // Some file systems report no size.
    if bytes > 0 && disk.f_blocks > 0 && disk.f_bavail * disk.f_frsize < bytes + UNCLAIMED_BYTES {
        return Err(Errno::NOSPC.into());
    }
    Ok(())
}

/// The blocks beyond the end of a database file, into which it can grow on a full disk.
#[derive(Debug, Default)]
pub struct Headroom {
    is_complete: AtomicBool,
}

impl Headroom {
    /// Allocates the blocks that the file lacks, if the disk can spare them. Call it after opening and before each sync.
    pub fn restore(&self, file: &File) {
        if self.is_complete.load(Ordering::Relaxed) {
            return;
        }
        let allocated = file.metadata().and_then(|found| {
            let length = found.len();
            let wanted = length + length.min(DOUBLING_BYTES) + HEADROOM_BYTES;
            check_claim(file, wanted.saturating_sub(found.blocks() * 512))?;
            allocate(file, wanted)
        });
        self.is_complete.store(allocated.is_ok(), Ordering::Relaxed);
    }

    /// Changes the length of the file. On a full disk it does not shrink, because that would free the headroom, too.
    /// `directory` contains the file.
    pub fn set_len(&self, file: &File, directory: &Path, length: u64) -> io::Result<()> {
        if length <= file.metadata()?.len() && is_full(directory) {
            return Ok(());
        }
        file.set_len(length)?;
        self.is_complete.store(false, Ordering::Relaxed);
        self.restore(file);
        Ok(())
    }
}
