//! Fills a new volume with the content that the image has at its path.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use host_ops::id_range::IdRange;
use rustix::fs::{
    AtFlags, FileType, FlockOperation, Gid, Mode, OFlags, Stat, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use super::{FILLING, INITIAL_MODE};
use crate::{Error, Result, inside, limits, xattr};

/// Copies the image's content at `target` into a new volume: files, owners, modes, times and extended attributes.
/// Does nothing if the volume has content, if its owner or mode was changed (some stacks have a job that does only
/// that), or if the image has no directory at `target`. Calls from several processes wait for each other, and a
/// copy that was interrupted is repeated by the next call, unless [`keep_content`] comes first.
///
/// `root` is the mounted root file system, `target` a path inside it, `volume` the directory [`super::Volume::path`].
///
/// # Errors
/// A file cannot be copied. The copy is undone then.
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
    let lock = lock(dir).map_err(Error::file("cannot lock", dir))?;
    let filling = dir.join(FILLING);
    if filling.exists() {
        remove_entries(volume, |_| true)?;
    } else if !is_unused(volume)? {
        return Ok(());
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let data = rustix::fs::open(volume, flags, Mode::empty())
        .map_err(Error::file("cannot open", volume))?;
    let before = rustix::fs::fstat(&data).map_err(Error::file("cannot read", volume))?;
    let undo = || {
        // Other names were not copied: a running container or another machine has written them.
        let is_of_image =
            |name: &OsStr| rustix::fs::statat(&image, name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        // If the file system refuses this, it has also refused the copy's change.
        let _ = set_owner_and_mode(&data, &before);
        remove_entries(volume, is_of_image).is_ok() && rustix::fs::syncfs(&data).is_ok()
    };
    let fill = || {
        // Most images have no content for their volumes, and need not wait for the disk.
        let is_dot =
            |entry: rustix::fs::DirEntry| matches!(entry.file_name().to_bytes(), b"." | b"..");
        let is_empty = rustix::fs::Dir::read_from(&image)?.all(|entry| entry.is_ok_and(is_dot));
        if is_empty && !filling.exists() {
            return copy_dir(&image, &data, 0);
        }
        File::create(&filling)?;
        lock.sync_all()?;
        let copied = copy_dir(&image, &data, 0)
            .and_then(|()| rustix::fs::syncfs(&data).map_err(io::Error::from));
        if copied.is_ok() || undo() {
            remove_marker(&filling, &lock)?;
        }
        copied
    };
    fill().map_err(Error::file("cannot copy the image's content to", volume))
}

/// Gives up an interrupted copy, so that [`copy_up`] does not delete what the volume contains from now on. Waits for a
/// copy that is in progress. Must be called before a container can write to the volume.
///
/// # Errors
/// The marker of the copy cannot be removed.
pub fn keep_content(volume: &Path) -> io::Result<()> {
    let dir = volume.parent().unwrap_or(volume);
    let filling = dir.join(FILLING);
    if filling.exists() {
        let lock = lock(dir)?;
        if filling.exists() {
            remove_marker(&filling, &lock)?;
        }
    }
    Ok(())
}

/// Locks a directory until the returned file is closed, or this process exits.
fn lock(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    rustix::fs::flock(&file, FlockOperation::LockExclusive)?;
    Ok(file)
}

fn remove_marker(marker: &Path, dir: &File) -> io::Result<()> {
    fs::remove_file(marker)?;
    // If the marker returned after a power cut, the next start would delete the container's files.
    dir.sync_all()
}

pub(super) fn is_unused(dir: &Path) -> Result<bool> {
    let metadata = fs::metadata(dir).map_err(Error::file("cannot read", dir))?;
    // On a mapped mount, root has the first id of a range.
    let own = |id| IdRange::containing(id).map_or(id, |ids| ids.inside(id));
    if (
        own(metadata.uid()),
        own(metadata.gid()),
        metadata.mode() & 0o7777,
    ) != (0, 0, INITIAL_MODE)
    {
        return Ok(false);
    }
    let mut entries = fs::read_dir(dir).map_err(Error::file("cannot list", dir))?;
    Ok(entries.next().is_none())
}

fn remove_entries(dir: &Path, is_chosen: impl Fn(&OsStr) -> bool) -> Result<()> {
    for entry in fs::read_dir(dir).map_err(Error::file("cannot list", dir))? {
        let entry = entry.map_err(Error::file("cannot list", dir))?;
        if !is_chosen(&entry.file_name()) {
            continue;
        }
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
            format!(
                "directories are nested too deeply; the limit is {} levels",
                limits::PATH_DEPTH
            ),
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

fn copy_metadata(from: impl AsFd, to: impl AsFd, stat: &Stat) -> io::Result<()> {
    set_owner_and_mode(&to, stat)?;
    copy_xattrs(from, &to)?;
    Ok(rustix::fs::futimens(&to, &times(stat))?)
}

/// Sets the owner first, because changing it clears setuid bits and capabilities.
fn set_owner_and_mode(file: impl AsFd, stat: &Stat) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    rustix::fs::fchown(&file, Some(uid), Some(gid))?;
    Ok(rustix::fs::fchmod(&file, mode(stat))?)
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
