//! Packs a file or directory of a commit as a tar archive, in parts that fit a blob. The same files give the same parts.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use api::limits::MAX_BLOB_BYTES;
use cluster::{Bundle, stable_hash};
use tar::{EntryType, Header};

use crate::files::{CommitFiles, Kind};

/// A new part begins at one in this many names, and at each large file. So a change leaves most parts as they are, and
/// revisions share them.
const NAMES_PER_PART: u64 = 61;
const LARGE_FILE_BYTES: u64 = 256 << 10;

/// The content of a bundle.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Content {
    /// A path from [`CommitFiles::find`].
    pub(super) top: PathBuf,
    /// Empty directories below it that other mounts will cover. The runtime cannot create them in a read-only mount.
    pub(super) mount_points: Vec<PathBuf>,
}

/// Passes the parts of the archive to `emit`, one at a time.
pub(super) fn pack(
    files: &CommitFiles,
    Content { top, mount_points }: &Content,
    emit: &mut dyn FnMut(Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(Parts {
        current: Vec::new(),
        emit,
    });
    files.walk(top, |path, entry| {
        let mut name = Path::new(Bundle::ROOT).to_owned();
        name.extend(path.strip_prefix(top).unwrap_or(path));
        let hash = stable_hash(name.as_os_str().as_bytes().iter().copied());
        if entry.size >= LARGE_FILE_BYTES || hash.is_multiple_of(NAMES_PER_PART) {
            archive.get_mut().flush()?;
        }
        let mut header = header(entry.mode(), if entry.is_file() { entry.size } else { 0 });
        if entry.is_file() {
            files.stream(path, entry, &mut |content| {
                archive.append_data(&mut header, &name, content)
            })
        } else if entry.kind == Kind::Link {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, name, files.link_target(path, entry)?)
        } else {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, name, io::empty())
        }
    })?;
    for path in mount_points {
        let mut header = header(0o755, 0);
        header.set_entry_type(EntryType::Directory);
        archive.append_data(&mut header, Path::new(Bundle::ROOT).join(path), io::empty())?;
    }
    archive.into_inner()?.flush()
}

fn header(mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Splits a stream. Flushing ends a part.
struct Parts<'a> {
    current: Vec<u8>,
    emit: &'a mut dyn FnMut(Vec<u8>) -> io::Result<()>,
}

impl Write for Parts<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(MAX_BLOB_BYTES - self.current.len());
        self.current.extend_from_slice(&bytes[..count]);
        if self.current.len() == MAX_BLOB_BYTES {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.current.is_empty() {
            true => Ok(()),
            false => (self.emit)(std::mem::take(&mut self.current)),
        }
    }
}
