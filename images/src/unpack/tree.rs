//! Creates the files of an archive below one directory.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use super::EntryError;
use super::item::Item;
use super::metadata::times;
use super::path::LayerPath;
use super::tarball::Entry;
use crate::copy::{Replace, UnpackOptions};
use crate::{Error, Result, inside, lower};

/// The directory that an archive is unpacked into.
pub(super) struct Tree {
    pub(super) root: Arc<OwnedFd>,
    display_path: PathBuf,
    lower: Vec<PathBuf>,
    /// The parent directory of the last entry, because archives list the files of a directory one after the other.
    last_parent: Option<(LayerPath, Arc<OwnedFd>)>,
    /// Modification times of directories. They are set at the end, because creating a file changes the time of its
    /// directory.
    dir_times: Vec<(LayerPath, (i64, u32))>,
    /// Directories that are closed to their owner, with their modes. Only root could fill them afterwards.
    closed: Vec<(LayerPath, u32)>,
    pub(super) bytes: u64,
    pub(super) options: UnpackOptions,
    /// Hard links set owner and mode of their file, as in Docker. Layers are trusted to repeat those of the file.
    pub(super) links_have_metadata: bool,
    /// Whether this is a volume, see [`super::ExactTree`].
    pub(super) is_exact: bool,
}

pub(super) type Outcome<T = ()> = Result<T, EntryError>;

impl Tree {
    /// Opens an empty directory for a layer. `lower` are the layers below it, from top to bottom.
    pub(super) fn open(path: &Path, lower: &[PathBuf]) -> Result<Tree> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty())
            .map_err(Error::file("cannot open", path))?;
        // The default mode of the root directory, in case the archive does not contain it.
        rustix::fs::fchmod(&root, Mode::from_raw_mode(0o755))
            .map_err(Error::file("cannot set the mode of", path))?;
        Ok(Tree {
            lower: lower.to_vec(),
            links_have_metadata: false,
            ..Tree::over(root, path)
        })
    }

    /// Returns a tree that adds to the content of a directory. `display_path` is its name in errors.
    pub(super) fn over(root: OwnedFd, display_path: &Path) -> Tree {
        Tree {
            root: Arc::new(root),
            display_path: display_path.to_owned(),
            lower: Vec::new(),
            last_parent: None,
            dir_times: Vec::new(),
            closed: Vec::new(),
            bytes: 0,
            options: UnpackOptions::default(),
            links_have_metadata: true,
            is_exact: false,
        }
    }

    /// Returns the total size of all files so far in bytes, holes included.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Creates the file system entry for an item. `data` is only read for regular files.
    pub(super) fn create(&mut self, item: &Item, entry: &Entry, data: &mut dyn Read) -> Outcome {
        if let Item::Directory(path)
        | Item::File(path)
        | Item::Symlink(path, _)
        | Item::Hardlink { new: path, .. }
        | Item::Special(path) = item
        {
            self.check_kind(path, matches!(item, Item::Directory(_)))?;
        }
        match item {
            Item::Directory(path) if self.options.replace == Replace::Files => {
                self.parent(path).map(drop)
            }
            Item::Directory(path) => self.dir(path, entry),
            Item::File(path) => self.file(path, entry, data),
            Item::Symlink(path, target) => self.symlink(path, target, entry),
            Item::Hardlink { new, existing } => self.hardlink(new, existing, entry),
            Item::Special(path) => self.special(path, entry),
            Item::Whiteout(path) => self.whiteout(path),
            Item::Opaque(path) => self.opaque(path),
            Item::Skip(_) => Ok(()),
        }
    }

    /// Completes the tree. Must be called once, after the last entry.
    pub(super) fn finish(&mut self) -> Result<()> {
        // A later entry may have replaced the directory by a file.
        for (path, time) in std::mem::take(&mut self.dir_times) {
            if let Ok(dir) =
                self.open_in_root(&path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)
            {
                rustix::fs::futimens(&dir, &times(time))
                    .map_err(Error::file("cannot set times in", &self.display_path))?;
            }
        }
        while let Some((path, mode)) = self.closed.pop() {
            if let Ok(dir) =
                self.open_in_root(&path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)
            {
                rustix::fs::fchmod(&dir, Mode::from_raw_mode(mode))
                    .map_err(Error::file("cannot set modes in", &self.display_path))?;
            }
        }
        Ok(())
    }

    fn dir(&mut self, path: &LayerPath, entry: &Entry) -> Outcome {
        let dir = match path.split() {
            None => self.root.clone(),
            Some((parent, name)) => {
                let parent = self.parent(&parent)?;
                self.open_or_create_dir(&parent, name, path)?
            }
        };
        self.set_metadata(dir.as_fd(), entry, path)?;
        if entry.mode & 0o700 != 0o700 && !rustix::process::geteuid().is_root() {
            rustix::fs::fchmod(&*dir, Mode::RWXU).map_err(|e| self.entry_error(path, e))?;
            self.closed.push((path.clone(), entry.mode));
        }
        self.dir_times.push((path.clone(), entry.mtime));
        Ok(())
    }

    /// Opens the directory `name`. If it does not exist or is not a directory, replaces it by a new one.
    fn open_or_create_dir(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        path: &LayerPath,
    ) -> Outcome<Arc<OwnedFd>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(parent, name, flags, Mode::empty()) {
            Ok(dir) => return Ok(Arc::new(dir)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
            Err(error) => return Err(self.entry_error(path, error)),
        }
        let replaces_whiteout = self.remove(parent, name, path)?;
        rustix::fs::mkdirat(parent, name, Mode::RWXU).map_err(|e| self.entry_error(path, e))?;
        let dir = rustix::fs::openat(parent, name, flags, Mode::empty())
            .map_err(|e| self.entry_error(path, e))?;
        if replaces_whiteout && !self.is_exact {
            // The layer deletes the directory and creates it again, so the old content must stay hidden.
            self.set_opaque(&dir, path)?;
        }
        Ok(Arc::new(dir))
    }

    fn symlink(&mut self, path: &LayerPath, target: &[u8], entry: &Entry) -> Outcome {
        let Some((parent, name)) = path.split() else {
            return Ok(());
        };
        let parent = self.parent(&parent)?;
        self.remove(&parent, name, path)?;
        rustix::fs::symlinkat(target, &parent, name).map_err(|e| self.entry_error(path, e))?;
        self.set_metadata_at(&parent, name, entry, path)
    }

    fn special(&mut self, path: &LayerPath, entry: &Entry) -> Outcome {
        let Some((parent, name)) = path.split() else {
            return Ok(());
        };
        let parent = self.parent(&parent)?;
        self.remove(&parent, name, path)?;
        let kind = match entry.kind {
            tar::EntryType::Char => FileType::CharacterDevice,
            tar::EntryType::Block => FileType::BlockDevice,
            _ => FileType::Fifo,
        };
        rustix::fs::mknodat(&parent, name, kind, Mode::RUSR, entry.device)
            .map_err(|e| self.entry_error(path, e))?;
        self.set_metadata_at(&parent, name, entry, path)?;
        rustix::fs::chmodat(
            &parent,
            name,
            Mode::from_raw_mode(entry.mode),
            AtFlags::empty(),
        )
        .map_err(|e| self.entry_error(path, e))
    }

    /// Creates a hard link. The target is resolved inside the layer, never on the host.
    fn hardlink(&mut self, new: &LayerPath, existing: &LayerPath, entry: &Entry) -> Outcome {
        let (Some((parent, name)), Some((from_parent, from_name))) =
            (new.split(), existing.split())
        else {
            return Ok(());
        };
        if new == existing {
            return Err(EntryError::Rejected(
                "it is a hard link to itself".to_owned(),
            ));
        }
        let missing = || {
            EntryError::Rejected(format!(
                "hard link to `{}`, which is not in the layer",
                display(existing)
            ))
        };
        let from = self
            .open_in_root(&from_parent, OFlags::PATH | OFlags::DIRECTORY)
            .map_err(|_| missing())?;
        let stat = match rustix::fs::statat(&from, from_name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) if is_linkable(FileType::from_raw_mode(stat.st_mode)) => stat,
            _ => return Err(missing()),
        };
        let parent = self.parent(&parent)?;
        self.remove(&parent, name, new)?;
        // This fails if the target was the file that was just removed, written as a different path.
        rustix::fs::linkat(&from, from_name, &parent, name, AtFlags::empty())
            .map_err(|_| missing())?;
        self.update_linked(&parent, name, &stat, entry, new)
    }

    /// Deletes a file of the lower layers. Keeps a file of the same name in this layer, because the order of
    /// entries must not matter.
    fn whiteout(&mut self, path: &LayerPath) -> Outcome {
        let Some((parent, name)) = path.split() else {
            return Ok(());
        };
        let parent = self.parent(&parent)?;
        match rustix::fs::mknodat(&parent, name, FileType::CharacterDevice, Mode::empty(), 0) {
            Ok(()) => Ok(()),
            Err(Errno::EXIST) => {
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                match rustix::fs::openat(&parent, name, flags, Mode::empty()) {
                    Ok(dir) => self.set_opaque(&dir, path),
                    Err(_) => Ok(()),
                }
            }
            Err(error) => Err(self.entry_error(path, error)),
        }
    }

    fn opaque(&mut self, path: &LayerPath) -> Outcome {
        let dir = match path.split() {
            None => self.root.clone(),
            Some(_) => self.parent(path)?,
        };
        self.set_opaque(&dir, path)
    }

    fn set_opaque(&self, dir: &OwnedFd, path: &LayerPath) -> Outcome {
        rustix::fs::fsetxattr(dir, lower::opaque(), b"y", XattrFlags::empty())
            .map_err(|e| self.entry_error(path, e))
    }

    /// Removes the file or directory `name`, if it exists. Returns whether it was a whiteout.
    pub(super) fn remove(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        path: &LayerPath,
    ) -> Outcome<bool> {
        let stat = match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Ok(false),
            Err(error) => return Err(self.entry_error(path, error)),
        };
        // The cached parent directory may be the one that is removed.
        self.last_parent = None;
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            // The standard library works with file descriptors and does not follow links below this path.
            let by_descriptor =
                PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name);
            std::fs::remove_dir_all(by_descriptor).map_err(|source| self.io_error(path, source))?;
            return Ok(false);
        }
        rustix::fs::unlinkat(parent, name, AtFlags::empty())
            .map_err(|e| self.entry_error(path, e))?;
        Ok(FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice)
    }

    /// Opens the parent directory of an entry. Creates it if the archive does not list it.
    pub(super) fn parent(&mut self, path: &LayerPath) -> Outcome<Arc<OwnedFd>> {
        if path.is_root() {
            return Ok(self.root.clone());
        }
        if let Some((last_parent, dir)) = &self.last_parent
            && last_parent == path
        {
            return Ok(dir.clone());
        }
        let dir = match self.open_in_root(path, OFlags::RDONLY | OFlags::DIRECTORY) {
            Ok(dir) => Arc::new(dir),
            Err(Errno::NOENT | Errno::NOTDIR) => self.create_implied_dir(path)?,
            Err(error) => return Err(self.entry_error(path, error)),
        };
        self.last_parent = Some((path.clone(), dir.clone()));
        Ok(dir)
    }

    /// Creates a directory that the archive does not list, with the metadata that it has in the lower layers.
    fn create_implied_dir(&mut self, path: &LayerPath) -> Outcome<Arc<OwnedFd>> {
        let Some((parent, name)) = path.split() else {
            return Ok(self.root.clone());
        };
        let parent = self.parent(&parent)?;
        match rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) if self.options.replace == Replace::Files => {}
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) != FileType::CharacterDevice => {
                return Err(EntryError::Rejected(format!(
                    "`{}` is not a directory of the layer",
                    display(path)
                )));
            }
            _ => {}
        }
        // A pull begins with a layer before those below it are there.
        if !self.lower.iter().all(|layer| layer.exists()) {
            return Err(self.io_error(path, io::Error::other("a layer below it is missing")));
        }
        let dir = self.open_or_create_dir(&parent, name, path)?;
        let metadata = lower::find(&self.lower, path.as_path()).filter(std::fs::Metadata::is_dir);
        let (uid, gid) = self.options.owner.unwrap_or_default();
        let (uid, gid, mode) = metadata
            .as_ref()
            .map_or((uid, gid, 0o755), |m| (m.uid(), m.gid(), m.mode() & 0o7777));
        let implied = Entry {
            uid,
            gid,
            mode,
            ..Entry::default()
        };
        self.set_metadata(dir.as_fd(), &implied, path)?;
        if let Some(metadata) = metadata {
            self.dir_times.push((path.clone(), (metadata.mtime(), 0)));
        }
        Ok(dir)
    }

    /// Opens a path as a process in a chroot would.
    fn open_in_root(&self, path: &LayerPath, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        inside::open(&*self.root, path.as_path(), flags)
    }

    /// Classifies an error: errors that the archive caused reject the entry, all others are I/O errors.
    pub(super) fn entry_error(&self, path: &LayerPath, error: Errno) -> EntryError {
        match error {
            Errno::LOOP
            | Errno::NOTDIR
            | Errno::XDEV
            | Errno::NAMETOOLONG
            | Errno::ISDIR
            | Errno::EXIST => EntryError::Rejected(io::Error::from(error).to_string()),
            error => self.io_error(path, error.into()),
        }
    }

    pub(super) fn io_error(&self, path: &LayerPath, source: io::Error) -> EntryError {
        EntryError::Failed(Error::File {
            doing: "cannot unpack",
            path: self.display_path.join(path.as_path()),
            source,
        })
    }
}

/// Returns whether hard links to this type of file are allowed. Character devices are whiteouts, which archives
/// must not copy.
fn is_linkable(kind: FileType) -> bool {
    matches!(
        kind,
        FileType::RegularFile | FileType::Symlink | FileType::Fifo
    )
}

fn display(path: &LayerPath) -> impl std::fmt::Display + '_ {
    path.as_path().display()
}
