//! Packs the files of a mount as a tar archive, in parts that fit a blob. The same files give the same parts.

use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use api::limits::MAX_BLOB_BYTES;
use cluster::{Bundle, stable_hash};
use tar::{EntryType, Header};

/// A new part begins at one in this many names, and at each large file. So a change leaves most parts as they are, and
/// revisions share them.
const NAMES_PER_PART: u64 = 61;
const LARGE_FILE_BYTES: u64 = 256 << 10;

/// The content of an entry.
pub enum Content<'a> {
    /// The size, and a source of that many bytes.
    File(u64, &'a mut dyn Read),
    Link(&'a Path),
    Directory,
}

/// Appends an entry that belongs to root. Its time is in seconds.
pub(crate) fn append(
    archive: &mut tar::Builder<impl Write>,
    name: &Path,
    (mode, time): (u32, u64),
    content: Content<'_>,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mtime(time);
    header.set_mode(mode);
    header.set_size(if let Content::File(size, _) = content {
        size
    } else {
        0
    });
    header.set_uid(0);
    header.set_gid(0);
    match content {
        Content::File(_, content) => archive.append_data(&mut header, name, content),
        Content::Link(target) => {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, name, target)
        }
        Content::Directory => {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, name, io::empty())
        }
    }
}

/// The archive of a [`Bundle`].
pub struct Packer<'a>(tar::Builder<Parts<'a>>);

impl<'a> Packer<'a> {
    /// Creates an archive whose parts go to `emit`, one at a time.
    pub fn new(emit: &'a mut dyn FnMut(Vec<u8>) -> io::Result<()>) -> Self {
        Self(tar::Builder::new(Parts {
            current: Vec::new(),
            emit,
        }))
    }

    /// Adds an entry. Its path starts at the mounted one.
    pub fn add(&mut self, path: &Path, mode: u32, content: Content<'_>) -> io::Result<()> {
        let mut name = Path::new(Bundle::ROOT).to_owned();
        name.extend(path);
        let hash = stable_hash(name.as_os_str().as_bytes().iter().copied());
        if matches!(content, Content::File(LARGE_FILE_BYTES.., _))
            || hash.is_multiple_of(NAMES_PER_PART)
        {
            self.0.get_mut().flush()?;
        }
        append(&mut self.0, &name, (mode, 0), content)
    }

    /// Adds empty directories that other mounts will cover, and ends the archive. The runtime cannot create them in a read-only mount.
    pub fn finish(mut self, mount_points: &[impl AsRef<Path>]) -> io::Result<()> {
        for path in mount_points {
            append(
                &mut self.0,
                &Path::new(Bundle::ROOT).join(path),
                (0o755, 0),
                Content::Directory,
            )?;
        }
        self.0.into_inner()?.flush()
    }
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
