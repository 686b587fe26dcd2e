//! Unpacks the files of a volume. Unlike a layer, it has no limit on its size, and keeps devices and all attributes.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::OFlags;

use super::EntryError;
use super::item::classify_plain;
use super::metadata::times;
use super::path::LayerPath;
use super::tarball::Entry;
use super::tree::{Outcome, Tree};
use crate::{Error, Result, inside};

/// The directory that a volume is unpacked into.
pub(crate) struct ExactTree {
    root: File,
    tree: Tree,
}

impl ExactTree {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let open = || File::open(path).map_err(Error::file("cannot open", path));
        let mut tree = Tree::over(open()?.into(), Path::new(""));
        tree.is_exact = true;
        Ok(Self {
            root: open()?,
            tree,
        })
    }

    /// Creates or replaces the file of an entry.
    pub(crate) fn create(&mut self, entry: &Entry, data: &mut dyn Read) -> Result<()> {
        at(entry, |_| {
            self.tree.create(
                &classify_plain(entry, true).map_err(EntryError::Rejected)?,
                entry,
                data,
            )
        })
    }

    /// Opens the directory or the regular file of an entry. It never opens a device.
    pub(crate) fn existing(&self, entry: &Entry, is_directory: bool) -> io::Result<File> {
        let found = File::from(inside::open(
            &self.root,
            OsStr::from_bytes(&entry.path).as_ref(),
            OFlags::PATH | OFlags::NOFOLLOW,
        )?);
        let kind = found.metadata()?.file_type();
        if (kind.is_dir(), kind.is_file()) != (is_directory, !is_directory) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        File::options()
            .read(true)
            .write(!is_directory)
            .open(format!("/proc/self/fd/{}", found.as_raw_fd()))
    }

    /// Removes files from the directory of an entry.
    pub(crate) fn remove(
        &mut self,
        entry: &Entry,
        directory: &OwnedFd,
        names: &[OsString],
    ) -> Result<()> {
        at(entry, |path| {
            names
                .iter()
                .try_for_each(|name| self.tree.remove(directory, name, path).map(drop))
        })
    }

    pub(crate) fn set_metadata(&self, entry: &Entry, file: &File) -> Result<()> {
        at(entry, |path| {
            self.tree.set_metadata(file.as_fd(), entry, path)?;
            rustix::fs::futimens(file, &times(entry.mtime))
                .map_err(|error| self.tree.entry_error(path, error))
        })
    }

    pub(crate) fn set_directory_times(&mut self) -> Result<()> {
        self.tree.finish()
    }

    /// Sets the times of directories, and waits for the disk.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.set_directory_times()?;
        rustix::fs::syncfs(&self.root).map_err(Error::io("cannot write the volume"))
    }
}

/// Works on the path of an entry, and names it in errors.
fn at(entry: &Entry, work: impl FnOnce(&LayerPath) -> Outcome) -> Result<()> {
    let rejected =
        |reason: &str| Error::malformed(format!("entry `{}`", entry.path.escape_ascii()), reason);
    work(&LayerPath::parse(&entry.path).map_err(rejected)?).map_err(|error| match error {
        EntryError::Rejected(reason) => rejected(&reason),
        EntryError::Failed(error) => error,
    })
}
