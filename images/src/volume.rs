//! Named volumes: directories that outlive containers.
//!
//! ```text
//! <data_dir>/volumes/<name>/
//!   volume.json  name and labels; written last, so that incomplete volumes do not count
//!   _data        the content, which containers mount
//!   filling      exists while content is copied from an image
//! ```

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, FlockOperation, Gid, Mode, OFlags, Stat, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::xattr;
use crate::{Error, Result, inside, limits};

pub mod device;
mod unpack;

pub use device::VolumeDevice;

/// All named volumes of an engine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Volumes {
    dir: PathBuf,
}

/// A volume on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub name: String,
    /// Set when the volume was created, and never changed afterwards.
    pub labels: BTreeMap<String, String>,
    /// The directory to mount.
    #[serde(skip)]
    pub path: PathBuf,
}

const METADATA: &str = "volume.json";
const DATA: &str = "_data";
const FILLING: &str = "filling";
/// Mode of a new volume's directory, which root owns. A different mode or owner means that the volume is in use.
const INITIAL_MODE: u32 = 0o755;
/// Prefix of directories that are being removed. Volume names cannot start with a dot.
const REMOVED_PREFIX: &str = ".gone-";

impl Volumes {
    /// Opens the directory of all volumes, and completes interrupted removals.
    ///
    /// # Errors
    /// `<data_dir>/volumes` cannot be created.
    pub fn open(data_dir: &Path) -> Result<Volumes> {
        let dir = data_dir.join("volumes");
        fs::create_dir_all(&dir).map_err(Error::file("cannot create", &dir))?;
        set_mode(&dir, 0o700)?;
        let volumes = Volumes { dir };
        for name in volumes
            .names()?
            .iter()
            .filter(|name| name.starts_with(REMOVED_PREFIX))
        {
            delete(&volumes.dir.join(name))?;
        }
        Ok(volumes)
    }

    /// Creates a volume. If it exists already, returns it with its existing labels.
    ///
    /// # Errors
    /// The name is invalid, or an I/O error.
    pub fn create(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<Volume> {
        if let Some(volume) = self.get(name)? {
            return Ok(volume);
        }
        let dir = self.dir_of(name)?;
        let data = dir.join(DATA);
        fs::create_dir_all(&data).map_err(Error::file("cannot create", &data))?;
        set_mode(&data, INITIAL_MODE)?;
        let volume = Volume {
            name: name.to_owned(),
            labels: labels.clone(),
            path: data,
        };
        let text = serde_json::to_vec(&volume).map_err(|e| Error::malformed(METADATA, e))?;
        let mut file = tempfile::NamedTempFile::new_in(&dir)
            .map_err(Error::file("cannot create a file in", &dir))?;
        file.write_all(&text)
            .and_then(|()| file.as_file().sync_all())
            .map_err(Error::file("cannot write in", &dir))?;
        match file.persist_noclobber(dir.join(METADATA)) {
            Ok(_) => Ok(volume),
            // Another process created it at the same time.
            Err(failure) if failure.error.kind() == io::ErrorKind::AlreadyExists => {
                self.get(name)?.ok_or_else(|| {
                    Error::malformed(format!("volume `{name}`"), "another process removed it")
                })
            }
            Err(failure) => Err(Error::file("cannot write", &dir.join(METADATA))(
                failure.error,
            )),
        }
    }

    /// Returns a volume, or `None` if it does not exist.
    ///
    /// # Errors
    /// `volume.json` cannot be read.
    pub fn get(&self, name: &str) -> Result<Option<Volume>> {
        let dir = self.dir_of(name)?;
        let file = dir.join(METADATA);
        let text = match fs::read(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::file("cannot read", &file)(error)),
        };
        let volume: Volume = serde_json::from_slice(&text)
            .map_err(|e| Error::malformed(format!("`{}`", file.display()), e))?;
        Ok(Some(Volume {
            path: dir.join(DATA),
            ..volume
        }))
    }

    /// Returns all volumes, sorted by name.
    ///
    /// # Errors
    /// The `volume.json` of a volume cannot be read.
    pub fn list(&self) -> Result<Vec<Volume>> {
        let mut volumes = Vec::new();
        for name in self.names()?.iter().filter(|name| !name.starts_with('.')) {
            volumes.extend(self.get(name)?);
        }
        Ok(volumes)
    }

    /// Removes a volume and its content. Returns `false` if it does not exist. The caller must know that no
    /// container uses it.
    ///
    /// # Errors
    /// A file cannot be removed. The volume no longer exists then, and [`Volumes::open`] removes the rest.
    pub fn remove(&self, name: &str) -> Result<bool> {
        let dir = self.dir_of(name)?;
        let data = dir.join(DATA);
        // Unmount first, so that only the volume is deleted, and not the content of a mounted device.
        device::detach(&data).map_err(Error::file("cannot unmount", &data))?;
        let trash = tempfile::Builder::new()
            .prefix(REMOVED_PREFIX)
            .tempdir_in(&self.dir)
            .map_err(Error::file("cannot create a directory in", &self.dir))?
            .keep();
        let existed = match fs::rename(&dir, trash.join(DATA)) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(Error::file("cannot remove", &dir)(error)),
        };
        delete(&trash)?;
        Ok(existed)
    }

    /// Returns the names of all files in the directory, sorted.
    fn names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(Error::file("cannot list", &self.dir))? {
            let name = entry
                .map_err(Error::file("cannot list", &self.dir))?
                .file_name();
            names.extend(name.to_str().map(str::to_owned));
        }
        names.sort();
        Ok(names)
    }

    fn dir_of(&self, name: &str) -> Result<PathBuf> {
        let is_valid = (1..=limits::VOLUME_NAME_BYTES).contains(&name.len())
            && !name.starts_with('.')
            && name
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
        if !is_valid {
            let reason =
                "a name consists of letters, digits, `_`, `.` and `-`, and does not start with `.`";
            return Err(Error::malformed(
                format!("volume `{}`", name.escape_debug()),
                reason,
            ));
        }
        Ok(self.dir.join(name))
    }
}

/// Copies the image's content at `target` into a new volume: files, owners, modes, times and extended attributes.
/// Does nothing if the volume has content, if its owner or mode was changed (some stacks have a job that does only
/// that), or if the image has no directory at `target`. Calls from several processes wait for each other, and a
/// copy that was interrupted is repeated by the next call.
///
/// `root` is the mounted root file system, `target` a path inside it, `volume` the directory [`Volume::path`].
///
/// # Errors
/// A file cannot be copied. The volume must not be used then.
pub fn copy_up(root: &Path, target: &str, volume: &Path) -> Result<()> {
    let fail = Error::file("cannot open", root);
    let root =
        rustix::fs::open(root, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).map_err(fail)?;
    let image = match inside::open(&root, Path::new(target), OFlags::RDONLY | OFlags::DIRECTORY) {
        Ok(dir) => dir,
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        Err(error) => return Err(Error::file("cannot open", Path::new(target))(error)),
    };
    let dir = volume.parent().unwrap_or(volume);
    let lock = File::open(dir).map_err(Error::file("cannot open", dir))?;
    // The kernel releases the lock when `lock` is closed, or when this process exits.
    rustix::fs::flock(&lock, FlockOperation::LockExclusive)
        .map_err(Error::file("cannot lock", dir))?;
    let filling = dir.join(FILLING);
    if filling.exists() {
        clear_dir(volume)?;
    } else if !is_unused(volume)? {
        return Ok(());
    }
    File::create(&filling).map_err(Error::file("cannot create", &filling))?;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let data = rustix::fs::open(volume, flags, Mode::empty())
        .map_err(Error::file("cannot open", volume))?;
    copy_dir(&image, &data, 0)
        .map_err(Error::file("cannot copy the image's content to", volume))?;
    fs::remove_file(&filling).map_err(Error::file("cannot remove", &filling))
}

fn delete(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::file("cannot remove", dir)(error))
        }
        _ => Ok(()),
    }
}

fn is_unused(dir: &Path) -> Result<bool> {
    let metadata = fs::metadata(dir).map_err(Error::file("cannot read", dir))?;
    if (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777) != (0, 0, INITIAL_MODE) {
        return Ok(false);
    }
    let mut entries = fs::read_dir(dir).map_err(Error::file("cannot list", dir))?;
    Ok(entries.next().is_none())
}

fn clear_dir(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).map_err(Error::file("cannot list", dir))? {
        let entry = entry.map_err(Error::file("cannot list", dir))?;
        let path = entry.path();
        let is_dir = entry
            .file_type()
            .map_err(Error::file("cannot read", &path))?
            .is_dir();
        let removed = if is_dir {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(Error::file("cannot remove", &path))?;
    }
    Ok(())
}

/// Copies the content of a directory, then its metadata. Works on file descriptors only, so that a program that
/// renames files at the same time cannot redirect the copy.
fn copy_dir(from: &OwnedFd, to: &OwnedFd, depth: usize) -> io::Result<()> {
    if depth > limits::PATH_DEPTH {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "directories are nested too deeply",
        ));
    }
    for entry in rustix::fs::Dir::read_from(from)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            copy_entry(from, to, name, depth)?;
        }
    }
    copy_metadata(from, to, &rustix::fs::fstat(from)?)
}

fn copy_entry(from: &OwnedFd, to: &OwnedFd, name: &OsStr, depth: usize) -> io::Result<()> {
    let stat = rustix::fs::statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let read = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => {
            rustix::fs::mkdirat(to, name, Mode::RWXU)?;
            let source = rustix::fs::openat(from, name, read | OFlags::DIRECTORY, Mode::empty())?;
            let created = rustix::fs::openat(to, name, read | OFlags::DIRECTORY, Mode::empty())?;
            copy_dir(&source, &created, depth + 1)
        }
        FileType::RegularFile => {
            let source = rustix::fs::openat(from, name, read, Mode::empty())?;
            let create =
                OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let created = rustix::fs::openat(to, name, create, Mode::RUSR | Mode::WUSR)?;
            let (mut reader, mut writer) = (File::from(source), File::from(created));
            io::copy(&mut reader, &mut writer)?;
            copy_metadata(&reader, &writer, &stat)
        }
        FileType::Symlink => {
            let target = rustix::fs::readlinkat(from, name, Vec::new())?;
            rustix::fs::symlinkat(target, to, name)?;
            set_owner_and_times_at(to, name, &stat)
        }
        FileType::Fifo => {
            rustix::fs::mknodat(to, name, FileType::Fifo, Mode::RUSR, 0)?;
            set_owner_and_times_at(to, name, &stat)?;
            Ok(rustix::fs::chmodat(
                to,
                name,
                mode(&stat),
                AtFlags::empty(),
            )?)
        }
        // Images contain no devices, and a socket is useless without its server.
        _ => Ok(()),
    }
}

/// Sets the owner first, because changing it clears setuid bits and capabilities.
fn copy_metadata(from: impl AsFd, to: impl AsFd, stat: &Stat) -> io::Result<()> {
    rustix::fs::fchown(
        &to,
        Some(Uid::from_raw(stat.st_uid)),
        Some(Gid::from_raw(stat.st_gid)),
    )?;
    rustix::fs::fchmod(&to, mode(stat))?;
    copy_xattrs(from, &to)?;
    Ok(rustix::fs::futimens(&to, &times(stat))?)
}

fn copy_xattrs(from: impl AsFd, to: impl AsFd) -> io::Result<()> {
    for (name, value) in xattr::portable(from)? {
        rustix::fs::fsetxattr(&to, name.as_slice(), &value, XattrFlags::empty())?;
    }
    Ok(())
}

fn set_owner_and_times_at(dir: &OwnedFd, name: &OsStr, stat: &Stat) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    rustix::fs::chownat(dir, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(rustix::fs::utimensat(
        dir,
        name,
        &times(stat),
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

fn mode(stat: &Stat) -> Mode {
    Mode::from_raw_mode(stat.st_mode & 0o7777)
}

fn times(stat: &Stat) -> Timestamps {
    let time = |seconds, nanos| rustix::fs::Timespec {
        tv_sec: seconds,
        tv_nsec: nanos,
    };
    Timestamps {
        last_access: time(stat.st_atime as _, stat.st_atime_nsec as _),
        last_modification: time(stat.st_mtime as _, stat.st_mtime_nsec as _),
    }
}

fn set_mode(path: &Path, mode: u32) -> Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .map_err(Error::file("cannot set the mode of", path))
}

#[cfg(test)]
mod tests;
