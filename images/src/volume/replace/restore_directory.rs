//! The directory that holds the new files of a host path during a restore, and its old ones afterwards.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use units::RESTORE_DIRECTORY;

const IGNORE_FILE: &str = ".gitignore";

/// Restores of neighboring paths share the directory, so one must not remove it while another one begins to use it.
static CHANGING: Mutex<()> = Mutex::new(());

/// Creates the temporary directory for new files, and the restore directory if it lies in one.
pub(super) fn create_staging(staging: &Path) -> io::Result<()> {
    let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(directory) = around(staging) {
        create(directory)?;
    }
    DirBuilder::new().mode(0o700).create(staging)
}

/// Removes the restore directory of a deleted temporary directory, unless it holds other files.
pub(super) fn remove_if_unused(staging: &Path) -> io::Result<()> {
    let Some(directory) = around(staging).filter(|directory| !directory.is_symlink()) else {
        return Ok(());
    };
    let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    for entry in fs::read_dir(directory)? {
        if entry?.file_name() != IGNORE_FILE {
            return Ok(());
        }
    }
    // A crash may have come before the file was written.
    let _ = fs::remove_file(directory.join(IGNORE_FILE));
    fs::remove_dir(directory)
}

/// Volumes have no restore directory, and neither do the plans of release 0.5.
fn around(staging: &Path) -> Option<&Path> {
    staging
        .parent()
        .filter(|parent| parent.ends_with(RESTORE_DIRECTORY))
}

fn create(directory: &Path) -> io::Result<()> {
    let is_new = match rustix::fs::mkdir(directory, Mode::from_raw_mode(0o755)) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error.into()),
    };
    // A container that mounts the parent may have put links here.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = File::from(rustix::fs::open(directory, flags, Mode::empty())?);
    if is_new {
        let parent = fs::metadata(directory.with_file_name(""))?;
        // Some file systems have no owners, and a rootless engine cannot name every user.
        let _ = fchown(&opened, Some(parent.uid()), Some(parent.gid()));
        let _ = opened.set_permissions(parent.permissions());
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(0o644);
    let mut file = match rustix::fs::openat(&opened, IGNORE_FILE, flags, mode) {
        Err(Errno::EXIST) => return Ok(()),
        file => File::from(file?),
    };
    // The user's Git must be able to read it, whatever the engine's umask is.
    let _ = rustix::fs::fchmod(&file, mode);
    file.write_all(b"*\n")
}
