//! Copies selected files of a tree, as `COPY` in a Dockerfile needs it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, chownat};
use rustix::io::Errno;
use tar::{Builder, Header};

use super::fingerprint::Collector;
use super::{FileDigests, Fingerprint, Packer, Tree, UnpackOptions, stat};
use crate::digest::Hasher;
use crate::unpack::decoder;
use crate::{Error, Result, inside};

/// The files to copy, and the changes to their metadata.
pub struct Selection<'a> {
    /// Each file or directory of the tree, with its path in the archive. The content of a directory with an empty path
    /// appears at the top of the archive.
    pub files: &'a [(PathBuf, PathBuf)],
    /// Returns whether a path of the tree is copied. The second argument says whether it is a directory. Files below a
    /// directory that is left out are not copied either.
    pub includes: &'a (dyn Fn(&Path, bool) -> bool + Sync),
    /// Returns whether a path below a directory is left out, before the file is opened.
    pub skips: &'a (dyn Fn(&Path) -> bool + Sync),
    /// Replaces the owner of all files.
    pub owner: Option<(u32, u32)>,
    /// Changes the permissions of each file. The second argument says whether it is a directory.
    pub mode: &'a (dyn Fn(u32, bool) -> u32 + Sync),
}

impl Tree {
    /// Returns the top directory.
    #[must_use]
    pub fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// Returns whether `path` is a directory, or `None` if it does not exist. Follows symbolic links inside the tree.
    #[must_use]
    pub fn is_directory(&self, path: &Path) -> Option<bool> {
        let file = inside::open(&self.root, path, OFlags::PATH).ok()?;
        let mode = stat(&file, "").ok()?.stx_mode;
        Some(FileType::from_raw_mode(mode.into()).is_dir())
    }

    /// Returns whether `path` itself is a symbolic link.
    #[must_use]
    pub fn is_link(&self, path: &Path) -> bool {
        let file = inside::open(&self.root, path, OFlags::PATH | OFlags::NOFOLLOW);
        let status = file.and_then(|file| stat(&file, ""));
        status.is_ok_and(|status| FileType::from_raw_mode(status.stx_mode.into()).is_symlink())
    }

    /// Returns the target of a symbolic link, which need not exist. Other paths and links to directories stay as they are.
    #[must_use]
    pub fn follow_links(&self, path: &Path) -> PathBuf {
        let target = |path: &PathBuf| {
            let link = inside::open(&self.root, path, OFlags::PATH | OFlags::NOFOLLOW).ok();
            let link = link.filter(|_| self.is_directory(path) != Some(true))?;
            let target = rustix::fs::readlinkat(&link, "", Vec::new()).ok()?;
            Some(units::below_root(
                &path.parent()?.join(OsStr::from_bytes(target.as_bytes())),
            ))
        };
        std::iter::successors(Some(path.to_owned()), target)
            .take(LINKS)
            .last()
            .unwrap_or_default()
    }

    /// Unpacks an archive into an existing directory of an image. Unlike [`Tree::unpack`], this creates device nodes.
    /// `owner` replaces the owner of all files.
    ///
    /// # Errors
    /// The archive is invalid, or a file cannot be created.
    pub fn unpack_with_devices(
        &self,
        directory: &Path,
        owner: Option<(u32, u32)>,
        archive: impl Read,
    ) -> Result<()> {
        let into = inside::open(&self.root, directory, OFlags::RDONLY | OFlags::DIRECTORY);
        crate::unpack_over(
            archive,
            (into.map_err(Error::file("cannot write", directory))?, None),
            directory,
            None,
            UnpackOptions {
                owner,
                ..UnpackOptions::default()
            },
            true,
        )
    }

    /// Returns the names in a directory, sorted. A path that is not a directory has none.
    #[must_use]
    pub fn names(&self, directory: &Path) -> Vec<String> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let entries = inside::open(&self.root, directory, flags).and_then(Dir::read_from);
        let names = entries.into_iter().flatten().filter_map(|entry| {
            let name = entry.ok()?.file_name().to_str().ok()?.to_owned();
            (name != "." && name != "..").then_some(name)
        });
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    /// Creates a directory and its missing parents, with the given owner and mode. Existing ones stay unchanged.
    ///
    /// # Errors
    /// A part of the path is a file, or cannot be created.
    pub fn create_directories(&self, path: &Path, owner: (u32, u32), mode: u32) -> Result<()> {
        self.create_with_links(path, owner, mode, LINKS)
    }

    /// `links` is the number of symbolic links to missing directories that are followed.
    fn create_with_links(
        &self,
        path: &Path,
        owner: (u32, u32),
        mode: u32,
        links: usize,
    ) -> Result<()> {
        let failed = |error: Errno| Error::file("cannot create", path)(error);
        let mut parent = PathBuf::new();
        for name in path.components().filter_map(|part| match part {
            Component::Normal(name) => Some(name),
            _ => None,
        }) {
            let current = parent.join(name);
            let flags = OFlags::PATH | OFlags::DIRECTORY;
            match inside::open(&self.root, &current, flags) {
                Ok(_) => {}
                Err(Errno::NOENT) => {
                    let directory = inside::open(&self.root, &parent, flags).map_err(failed)?;
                    match rustix::fs::readlinkat(&directory, name, Vec::new()) {
                        // The link points to a missing directory, which is created.
                        Ok(target) if links > 0 => {
                            let target = OsStr::from_bytes(target.as_bytes());
                            let target = units::below_root(&parent.join(target));
                            self.create_with_links(&target, owner, mode, links - 1)?;
                        }
                        _ => create_directory(&directory, Path::new(name), owner, mode)
                            .map_err(failed)?,
                    }
                }
                Err(error) => return Err(failed(error)),
            }
            parent = current;
        }
        Ok(())
    }

    /// Writes an archive of the selected files.
    ///
    /// # Errors
    /// A file cannot be read, or the archive cannot be written.
    pub fn pack_selected(&self, selection: &Selection<'_>, to: impl Write) -> Result<()> {
        self.write_selected(selection, None, to).map(drop)
    }

    /// Returns the digests of the selected files: their names, contents and metadata, but not their times.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn fingerprint(
        &self,
        selection: &Selection<'_>,
        digests: &FileDigests,
    ) -> Result<Fingerprint> {
        let found = RefCell::default();
        let collector = Collector { digests, found };
        let hasher = self.write_selected(selection, Some(&collector), Hasher::default())?;
        Ok(Fingerprint {
            digest: hasher.finish().hex().to_owned(),
            ..collector.found.into_inner()
        })
    }

    /// Unpacks the archive at `path` into a directory of another tree. Returns false if the file is not an archive.
    ///
    /// # Errors
    /// The archive is broken.
    pub fn unpack_archive(
        &self,
        path: &Path,
        to: &Tree,
        directory: &Path,
        owner: Option<(u32, u32)>,
    ) -> Result<bool> {
        let file = inside::open(&self.root, path, OFlags::RDONLY);
        let file = file.map_err(Error::file("cannot open", path))?;
        to.unpack_if_archive(File::from(file), directory, owner)
    }

    /// Unpacks a file into a directory if it is an archive that tar, gzip, bzip2, xz or zstd created. Returns whether it is.
    ///
    /// # Errors
    /// The archive is broken.
    pub fn unpack_if_archive(
        &self,
        file: File,
        directory: &Path,
        owner: Option<(u32, u32)>,
    ) -> Result<bool> {
        let failed = |error: io::Error| Error::io("cannot read the archive")(error);
        let mut file = BufReader::new(file);
        let start = io::BufRead::fill_buf(&mut file).map_err(failed)?;
        let (is_bzip2, is_xz) = (start.starts_with(b"BZh"), start.starts_with(b"\xfd7zXZ"));
        let mut content: Box<dyn Read> = match file {
            file if is_bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(file)),
            file if is_xz => Box::new(lzma_rust2::XzReader::new(file, true)),
            file => decoder(file).map_err(failed)?,
        };
        let mut header = Vec::new();
        let read = content.by_ref().take(TAR_BLOCK).read_to_end(&mut header);
        if read.is_err() || !is_tar(&header) {
            return Ok(false);
        }
        let archive = io::Cursor::new(header).chain(content);
        self.unpack_with_devices(directory, owner, archive)?;
        Ok(true)
    }

    fn write_selected<W: Write>(
        &self,
        selection: &Selection<'_>,
        collector: Option<&Collector<'_>>,
        to: W,
    ) -> Result<W> {
        let mut tar = Builder::new(to);
        for (path, name) in selection.files {
            let failed = |error: io::Error| Error::file("cannot read", path)(error);
            let source = |entry: &Path| match entry.strip_prefix(name).unwrap_or(entry) {
                below if below.as_os_str().is_empty() => path.clone(),
                below => path.join(below),
            };
            let adjust = |entry: &Path, is_directory: bool, header: &mut Header| {
                selection.adjust(header, is_directory, collector.is_none());
                (selection.includes)(&source(entry), is_directory)
            };
            let file =
                inside::open(&self.root, path, OFlags::PATH).map_err(|e| failed(e.into()))?;
            let status = stat(&file, "").map_err(|e| failed(e.into()))?;
            let mut packer = Packer {
                tar,
                mount: None,
                layer: false,
                links: Some(BTreeMap::new()),
                adjust: &adjust,
                skips: &|entry| (selection.skips)(&source(entry)),
                bytes: 0,
                collector,
            };
            packer.add_entry(file, name, &status, 0).map_err(failed)?;
            tar = packer.tar;
        }
        tar.into_inner()
            .map_err(Error::io("cannot write an archive"))
    }
}

impl Selection<'_> {
    fn adjust(&self, header: &mut Header, is_directory: bool, times: bool) {
        if let Some((uid, gid)) = self.owner {
            header.set_uid(uid.into());
            header.set_gid(gid.into());
        }
        if let Ok(mode) = header.mode() {
            header.set_mode((self.mode)(mode, is_directory));
        }
        if !times {
            header.set_mtime(0);
        }
    }
}

/// Symbolic links that are followed for one path. The kernel has the same limit.
const LINKS: usize = 40;

/// Size of a header in a tar archive.
const TAR_BLOCK: u64 = 512;

/// Returns whether a block is the first header of a tar archive: its checksum is right.
fn is_tar(block: &[u8]) -> bool {
    let mut header = Header::new_old();
    if block.len() != header.as_bytes().len() {
        return false;
    }
    header.as_mut_bytes().copy_from_slice(block);
    let stored = header.cksum();
    header.set_cksum();
    stored.is_ok_and(|stored| header.cksum().is_ok_and(|computed| stored == computed))
}

fn create_directory(
    parent: &OwnedFd,
    name: &Path,
    owner: (u32, u32),
    mode: u32,
) -> rustix::io::Result<()> {
    rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o755))?;
    let (uid, gid) =
        crate::owners::available(owner.0, owner.1).map_err(|_| rustix::io::Errno::INVAL)?;
    chownat(
        parent,
        name,
        Some(uid),
        Some(gid),
        AtFlags::SYMLINK_NOFOLLOW,
    )?;
    crate::owners::remember(
        inside::open(
            parent,
            name,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW,
        )?,
        owner.0,
        owner.1,
    );
    rustix::fs::chmodat(parent, name, Mode::from_raw_mode(mode), AtFlags::empty())
}
