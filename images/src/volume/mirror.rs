//! Copies what changes in some directories while a backup uploads them, so that a pause need not last for an upload.
//!
//! The copy has all names and metadata. A file that has not changed since the mirror began is only a placeholder: a hole
//! with the file's size and modification time. A program that has saved the original recognizes it by those, and does
//! not read it. All other files are real copies, whose time is one nanosecond late so that they never look unchanged.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, FileType, Stat};

use super::Volumes;
use super::send::{ROUNDED_SECONDS, Sum, parts_with_data, sum};
use super::walk::{Found, names_in, walk};
use crate::Result;
use crate::limits::MOVE_BLOCK_BYTES as BLOCK_BYTES;
use crate::unpack::ExactTree;
use crate::unpack::tarball::Entry;

/// Called before the mirror uses more bytes of the disk, and often with 0. Its error ends the update.
pub type Permit<'a> = &'a dyn Fn(u64) -> io::Result<()>;

/// The copy. Dropping it removes the files.
pub struct Mirror {
    directory: tempfile::TempDir,
    /// The second before the first update, and that before the last one.
    times: Option<(i64, i64)>,
    /// The directories of the last update by path and inode, and whether each has been there since the first. Files keep
    /// their times when a directory above them is renamed.
    directories: HashMap<(Sum, u64), bool>,
    has_placeholders: bool,
    /// The time from which changed files are copied, if that is before the first update.
    changes_since: Option<SystemTime>,
}

impl Volumes {
    /// Creates an empty mirror beside the volumes, with which it can then share blocks.
    ///
    /// # Errors
    /// An I/O error.
    pub fn mirror(&self) -> Result<Mirror> {
        Ok(Mirror {
            directory: self.temporary()?,
            times: None,
            directories: HashMap::new(),
            has_placeholders: true,
            changes_since: None,
        })
    }
}

impl Mirror {
    /// Makes a new mirror copy all files, with their exact times.
    #[must_use]
    pub fn without_placeholders(self) -> Self {
        Self {
            has_placeholders: false,
            ..self
        }
    }

    /// Makes a new mirror also copy the files that have changed since an earlier time.
    #[must_use]
    pub fn with_changes_since(self, time: SystemTime) -> Self {
        Self {
            changes_since: Some(time),
            ..self
        }
    }

    /// Returns the directory that has the copy of each source under its name.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Copies the changes since the last update, and returns the number of placeholders. The sources may change
    /// meanwhile, except in the last update.
    ///
    /// # Errors
    /// An I/O error, or the error of `permit`. The mirror is useless then.
    pub fn update(
        &mut self,
        sources: Vec<(String, OwnedFd)>,
        is_last: bool,
        permit: Permit<'_>,
    ) -> io::Result<u64> {
        let start = (crate::now_ms() / 1_000).cast_signed() - ROUNDED_SECONDS;
        let earlier = self
            .changes_since
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let began = earlier.map_or(start, |time| time.as_secs().cast_signed() - ROUNDED_SECONDS);
        let (began, since) = self.times.unwrap_or((began.min(start), start));
        if start < since {
            return Err(io::Error::other("the clock was set back"));
        }
        let mut update = Update {
            root: self.path().to_owned(),
            tree: ExactTree::open(self.path()).map_err(io::Error::other)?,
            is_first: self.times.is_none(),
            began: self.has_placeholders.then_some(began),
            since,
            known: std::mem::take(&mut self.directories),
            seen: HashMap::new(),
            parents: Vec::new(),
            placeholders: 0,
            permit,
        };
        for (name, top) in sources {
            if !is_last {
                // A write through a memory map sets the time only if the page is clean, which it never is in a tmpfs.
                rustix::fs::syncfs(crate::copy::pack::reopen(&top)?)?;
            }
            let has_times = rustix::fs::fstatfs(&top)?.f_type != libc::TMPFS_MAGIC;
            update.parents.clear();
            walk(top, &mut |found| update.visit(&name, found, has_times))?;
        }
        update
            .tree
            .set_directory_times()
            .map_err(io::Error::other)?;
        self.directories = update.seen;
        self.times = Some((began, start));
        Ok(update.placeholders)
    }
}

#[derive(Clone, Copy)]
struct Place {
    /// Whether it has been at its path since the first update.
    is_original: bool,
    /// Whether the last update has copied it to this path.
    is_mirrored: bool,
}

struct Update<'a> {
    root: PathBuf,
    tree: ExactTree,
    is_first: bool,
    /// Files that have not changed since this second get placeholders.
    began: Option<i64>,
    since: i64,
    known: HashMap<(Sum, u64), bool>,
    seen: HashMap<(Sum, u64), bool>,
    /// The directories above the visited file.
    parents: Vec<(PathBuf, Place)>,
    placeholders: u64,
    permit: Permit<'a>,
}

impl Update<'_> {
    fn visit(&mut self, source: &str, found: &mut Found, has_times: bool) -> io::Result<()> {
        (self.permit)(0)?;
        let mut entry = found.entry.clone();
        // The paths of a walk begin with a dot.
        let in_mirror = |path: &[u8]| [source.as_bytes(), &path[1..]].concat();
        entry.path = in_mirror(&entry.path);
        if entry.kind.is_hard_link() {
            entry.link = in_mirror(&entry.link);
        }
        while let Some((path, _)) = self.parents.last()
            && !found.path().starts_with(path)
        {
            self.parents.pop();
        }
        let changed_at = match has_times {
            true => found.stat.stx_ctime.tv_sec,
            false => i64::MAX,
        };
        if entry.kind.is_dir() {
            return self.visit_directory(&entry, found, has_times);
        }
        let has_content = entry.kind.is_file() || entry.kind.is_hard_link();
        let place = match self.parents.last() {
            Some((_, parent)) => *parent,
            None => self.track(&entry, found),
        };
        let is_unchanged = self.began.is_some_and(|began| changed_at < began);
        let mut is_placeholder = has_content && place.is_original && is_unchanged;
        let copy_time = self
            .began
            .map_or(entry.mtime, |_| one_nanosecond_later(entry.mtime));
        let mut is_current = place.is_mirrored && changed_at < self.since;
        if is_current && has_content {
            // The clock of a file server may be behind, so its change times alone are not enough.
            let time = if is_placeholder {
                entry.mtime
            } else {
                copy_time
            };
            is_current = self.has_copy(&entry, found.stat.stx_size, time);
            is_placeholder &= is_current;
        }
        if is_placeholder {
            self.placeholders += 1;
        } else if has_content {
            if is_unchanged && found.stat.stx_nlink > 1 {
                // Another name of the file may be a placeholder.
                return Err(io::Error::other("a directory with hard links was moved"));
            }
            entry.mtime = copy_time;
        }
        if is_current {
            return Ok(());
        }
        match &found.file {
            Some(file) => self.write_file(&entry, (!is_placeholder).then_some(file)),
            None => self.create(&entry),
        }
    }

    fn has_copy(&self, entry: &Entry, size: u64, (seconds, nanos): (i64, u32)) -> bool {
        let copy = self.root.join(OsStr::from_bytes(&entry.path));
        copy.symlink_metadata().is_ok_and(|copy| {
            (copy.size(), copy.mtime(), copy.mtime_nsec()) == (size, seconds, nanos.into())
        })
    }

    /// Remembers a directory, or a source that is a single file, and returns what earlier updates know about it.
    fn track(&mut self, entry: &Entry, found: &Found) -> Place {
        let key = (sum(&entry.path), found.stat.stx_ino);
        let is_parent_mirrored = self
            .parents
            .last()
            .is_none_or(|(_, parent)| parent.is_mirrored);
        let known = self.known.get(&key).copied().filter(|_| is_parent_mirrored);
        let place = Place {
            is_original: known.unwrap_or(self.is_first),
            is_mirrored: known.is_some(),
        };
        self.seen.insert(key, place.is_original);
        place
    }

    fn visit_directory(
        &mut self,
        entry: &Entry,
        found: &mut Found,
        has_times: bool,
    ) -> io::Result<()> {
        let directory = self.track(entry, found);
        self.parents.push((found.path().to_owned(), directory));
        self.create(entry)?;
        if self.began.is_some() {
            // A backup leaves it out, and the number of placeholders must match the files that it has saved.
            found.names.retain(|name| name != units::RESTORE_DIRECTORY);
        }
        let copy = self.tree.existing(entry, true)?;
        let mut removed = names_in(&copy)?;
        removed.retain(|name| found.names.binary_search(name).is_err());
        if let Some((began, original)) = self.began.zip(found.file.as_ref())
            && has_times
            && directory.is_original
            && directory.is_mirrored
        {
            // Opening each unchanged file would make up most of the pause.
            let count = found.names.len();
            found
                .names
                .retain(|name| !has_placeholder(original, &copy, name, began));
            self.placeholders += (count - found.names.len()) as u64;
        }
        self.tree
            .remove(entry, &copy.into(), &removed)
            .map_err(io::Error::other)
    }

    fn create(&mut self, entry: &Entry) -> io::Result<()> {
        let empty = Entry {
            size: 0,
            ..entry.clone()
        };
        self.tree
            .create(&empty, &mut io::empty())
            .map_err(io::Error::other)
    }

    /// Writes a copy of `content`, or else a placeholder.
    fn write_file(&mut self, entry: &Entry, content: Option<&File>) -> io::Result<()> {
        let has_one_name = |file: &File| file.metadata().is_ok_and(|found| found.nlink() == 1);
        let earlier_copy = content.and_then(|_| self.tree.existing(entry, false).ok());
        let copy = match earlier_copy.filter(has_one_name) {
            Some(copy) => copy,
            None => {
                self.create(entry)?;
                self.tree.existing(entry, false)?
            }
        };
        copy.set_len(entry.size)?;
        if let Some(content) = content
            && rustix::fs::ioctl_ficlone(&copy, content).is_err()
        {
            copy_changed_blocks(content, &copy, entry.size, self.permit)?;
        }
        self.tree
            .set_metadata(entry, &copy)
            .map_err(io::Error::other)?;
        match copy.metadata()?.mtime_nsec() == i64::from(entry.mtime.1) {
            true => Ok(()),
            false => Err(io::Error::other(
                "the file system of the volumes rounds times",
            )),
        }
    }
}

/// Returns whether a name in a directory is a file that has not changed since `began`, and has its placeholder in the copy.
fn has_placeholder(directory: &File, copy: &File, name: &OsStr, began: i64) -> bool {
    let stat = |directory| rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
    let looks = |file: Stat| (file.st_size, file.st_mtime, file.st_mtime_nsec);
    stat(directory).is_ok_and(|file| {
        FileType::from_raw_mode(file.st_mode).is_file()
            && file.st_nlink == 1
            && file.st_ctime < began
            && stat(copy).map(looks) == Ok(looks(file))
    })
}

fn one_nanosecond_later((seconds, nanos): (i64, u32)) -> (i64, u32) {
    match nanos {
        999_999_999.. => (seconds + 1, 0),
        _ => (seconds, nanos + 1),
    }
}

/// Makes a copy of the same size equal to a file. Reading is much faster than writing, and keeps the holes.
fn copy_changed_blocks(file: &File, copy: &File, size: u64, permit: Permit<'_>) -> io::Result<()> {
    let allocated = |file: &File| file.metadata().map(|found| found.blocks() * 512);
    permit(allocated(file)?.saturating_sub(allocated(copy)?))?;
    let mut parts = [parts_with_data(file, size)?, parts_with_data(copy, size)?].concat();
    parts.sort_unstable();
    let buffer_bytes = size.min(BLOCK_BYTES) as usize;
    let (mut wanted, mut present) = (vec![0; buffer_bytes], vec![0; buffer_bytes]);
    let mut offset = 0;
    for (start, end) in parts {
        offset = offset.max(start);
        while offset < end {
            let length = (end - offset).min(BLOCK_BYTES) as usize;
            match file.read_exact_at(&mut wanted[..length], offset) {
                // The file has shrunk meanwhile, so the next update copies it again.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                result => result?,
            }
            copy.read_exact_at(&mut present[..length], offset)?;
            if wanted[..length] != present[..length] {
                permit(0)?;
                copy.write_all_at(&wanted[..length], offset)?;
            }
            offset += length as u64;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
