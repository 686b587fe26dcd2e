//! Visits the files of a volume in a fixed order. Containers may change them meanwhile, so no link is followed.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, OFlags, Statx};
use rustix::io::Errno;
use tar::EntryType;

use crate::copy::pack::{reopen, stat};
use crate::unpack::tarball::Entry;
use crate::{limits, xattr};

/// A file, a directory or a link.
pub(super) struct Found {
    /// Its path and metadata. Further names of a file are hard links to the first.
    pub(super) entry: Entry,
    pub(super) stat: Statx,
    /// Open for regular files and directories.
    pub(super) file: Option<File>,
    /// The names in a directory, sorted. The walk skips those that its visitor removes.
    pub(super) names: Vec<OsString>,
}

impl Found {
    pub(super) fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.entry.path))
    }
}

struct Walk<'a> {
    /// The first name of each file that has several, by device and inode.
    links: HashMap<(u32, u32, u64), Vec<u8>>,
    digest: blake3::Hasher,
    visit: &'a mut dyn FnMut(&mut Found) -> io::Result<()>,
}

/// Visits each directory before its content. `top` has the path `.`. Returns a digest of all names and metadata.
pub(super) fn walk(
    top: OwnedFd,
    visit: &mut dyn FnMut(&mut Found) -> io::Result<()>,
) -> io::Result<blake3::Hash> {
    let mut walk = Walk {
        links: HashMap::new(),
        digest: blake3::Hasher::new(),
        visit,
    };
    walk.descend(&top, &PathBuf::from("."), 0)?;
    Ok(walk.digest.finalize())
}

impl Walk<'_> {
    fn descend(&mut self, at: &OwnedFd, path: &Path, depth: usize) -> io::Result<()> {
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("`{}`: {error}", path.display()))
        };
        if depth > limits::TREE_DEPTH {
            return Err(named(io::Error::other(format!(
                "the limit is {} levels of directories",
                limits::TREE_DEPTH
            ))));
        }
        let Some(mut found) = self.read(at, path).map_err(named)? else {
            return Ok(());
        };
        let Entry {
            kind,
            path: name,
            link,
            size,
            mode,
            uid,
            gid,
            device,
            mtime,
            xattrs,
            ..
        } = &found.entry;
        // Some file systems store only whole seconds.
        serde_json::to_writer(
            &mut self.digest,
            &(
                kind.as_byte(),
                name.len(),
                link,
                size,
                mode,
                uid,
                gid,
                device,
                mtime.0,
                xattrs,
            ),
        )?;
        self.digest.update(name);
        (self.visit)(&mut found).map_err(named)?;
        for name in &found.names {
            match rustix::fs::openat(
                at,
                name,
                OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
            ) {
                Err(Errno::NOENT) => {}
                child => self.descend(&child?, &path.join(name), depth + 1)?,
            }
        }
        Ok(())
    }

    /// Returns nothing for a socket, which is useless without its server.
    fn read(&mut self, at: &OwnedFd, path: &Path) -> io::Result<Option<Found>> {
        let stat = stat(at, "")?;
        let mut entry = Entry {
            kind: match FileType::from_raw_mode(stat.stx_mode.into()) {
                FileType::RegularFile => EntryType::Regular,
                FileType::Directory => EntryType::Directory,
                FileType::Symlink => EntryType::Symlink,
                FileType::Fifo => EntryType::Fifo,
                FileType::CharacterDevice => EntryType::Char,
                FileType::BlockDevice => EntryType::Block,
                FileType::Socket | FileType::Unknown => return Ok(None),
            },
            path: path.as_os_str().as_bytes().to_vec(),
            mode: u32::from(stat.stx_mode) & 0o7777,
            uid: stat.stx_uid,
            gid: stat.stx_gid,
            device: rustix::fs::makedev(stat.stx_rdev_major, stat.stx_rdev_minor),
            mtime: (stat.stx_mtime.tv_sec, stat.stx_mtime.tv_nsec),
            ..Entry::default()
        };
        if entry.kind.is_symlink() {
            entry.link = rustix::fs::readlinkat(at, "", Vec::new())?.into_bytes();
        } else if entry.kind.is_file() && stat.stx_nlink > 1 {
            let first = self
                .links
                .entry((stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino))
                .or_insert_with(|| entry.path.clone());
            if *first != entry.path {
                (entry.kind, entry.link) = (EntryType::Link, first.clone());
            }
        }
        let file = (entry.kind.is_file() || entry.kind.is_dir())
            .then(|| reopen(at))
            .transpose()?;
        let mut names = Vec::new();
        if let Some(file) = &file {
            entry.xattrs = xattr::read(file, xattr::is_data)?;
            entry.xattrs.sort();
            match entry.kind.is_dir() {
                true => names = names_in(file)?,
                false => entry.size = stat.stx_size,
            }
        }
        Ok(Some(Found {
            entry,
            stat,
            file,
            names,
        }))
    }
}

/// Returns the sorted names in a directory, without sockets.
pub(super) fn names_in(directory: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." && entry.file_type() != FileType::Socket {
            names.push(name.to_owned());
        }
    }
    names.sort_unstable();
    Ok(names)
}
