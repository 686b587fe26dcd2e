//! Keeps the current files of some paths inside a replaced place, because they belong to other services.
//!
//! They leave with the old files, and are then moved back. So they are never among the new files, which a failure deletes.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::Errno;

use super::{Item, Replacement, open_parent};
use crate::inside;

const DIRECTORY: OFlags = OFlags::PATH
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

impl Replacement {
    /// Spares these paths below the place that was added last, unless they have no files. Returns those that do.
    pub fn spare(&mut self, mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
        let place = self.places().last().unwrap_or_default();
        paths.retain(|path| has_files(&place.join(path)));
        self.spare_all(paths.clone());
        paths
    }

    /// Does the same, also for empty directories.
    pub fn spare_all(&mut self, paths: Vec<PathBuf>) {
        if let Some(item) = self.items.last_mut() {
            item.spared = paths;
        }
    }
}

/// Returns whether a path exists, and is not an empty directory.
#[must_use]
pub fn has_files(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
        && !fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Returns the directory that contains a path below `top`, and the name in it, if that path exists.
fn find<'a>(top: &OwnedFd, path: &'a Path) -> Option<(OwnedFd, &'a Path)> {
    let parent = inside::open(top, path.parent()?, OFlags::PATH | OFlags::DIRECTORY).ok()?;
    let name = Path::new(path.file_name()?);
    rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    Some((parent, name))
}

impl Item {
    fn open_old_files(&self) -> Option<OwnedFd> {
        rustix::fs::open(&self.old, DIRECTORY, Mode::empty())
            .ok()
            .filter(|_| !self.spared.is_empty())
    }

    fn open_new_files(&self) -> io::Result<OwnedFd> {
        let (parent, name) = self.place()?;
        Ok(rustix::fs::openat(parent, name, DIRECTORY, Mode::empty())?)
    }

    /// Moves the spared paths from the old files to the new ones, which are in their place. This can be repeated.
    pub(super) fn take_over_spared(&self) -> io::Result<()> {
        let Some(old) = self.open_old_files() else {
            return Ok(());
        };
        for (index, path) in self.spared.iter().enumerate() {
            let Some((from, name)) = find(&old, path) else {
                continue;
            };
            let (to, _) = open_parent(&self.open_new_files()?, path)?;
            let unused = self.directory().join(format!("%unused-{index}"));
            match rustix::fs::renameat(&to, name, CWD, unused) {
                Ok(()) | Err(Errno::NOENT) => rustix::fs::renameat(from, name, to, name)?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Undoes [`Item::take_over_spared`].
    pub(super) fn give_back_spared(&self) -> io::Result<()> {
        let (Some(old), Ok(new)) = (self.open_old_files(), self.open_new_files()) else {
            return Ok(());
        };
        for path in self.spared.iter().filter(|path| find(&old, path).is_none()) {
            if let Some((from, name)) = find(&new, path) {
                rustix::fs::renameat(from, name, open_parent(&old, path)?.0, name)?;
            }
        }
        Ok(())
    }
}
