//! Writes a volume as a tar archive in the pax format.
//!
//! The archive of a move has several passes, each with the changes since the one before. Entries of further types carry
//! them, with their argument in place of a link's target.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::SeekFrom;
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use super::walk::{Found, walk};
use crate::limits::{MOVE_BLOCK_BYTES as BLOCK_BYTES, SPARSE_PARTS};
use crate::unpack::tarball::Entry;

/// All names in a directory, each followed by a zero byte. Other files there are removed.
pub(super) const NAMES: u8 = b'n';
/// A block of a large file. The argument is its offset.
pub(super) const BLOCK: u8 = b'b';
/// The metadata of a large file, after its blocks. The argument is its size.
pub(super) const METADATA: u8 = b'm';
/// The end of a pass. The argument is the digest of its content, and after the last pass also that of the whole tree.
pub(super) const END: u8 = b'e';

/// Seconds by which the time of a change may be too early, because file systems round it.
pub(super) const ROUNDED_SECONDS: i64 = 2;

/// Writes a directory as an ordinary archive.
///
/// # Errors
/// A file cannot be read, or the archive cannot be written.
pub fn export(directory: &Path, mut to: impl Write) -> io::Result<()> {
    let mut buffer = Vec::new();
    walk(
        File::open(directory)?.into(),
        &mut |Found { entry, file, .. }| {
            let Some(file) = file.as_ref().filter(|_| entry.size > 0) else {
                return write_entry(&mut to, entry, &[]);
            };
            let parts = parts_with_data(file, entry.size)?;
            let (mut map, stored) = (
                Vec::new(),
                parts.iter().map(|(start, end)| end - start).sum::<u64>(),
            );
            if stored < entry.size {
                writeln!(map, "{}", parts.len() + 1)?;
                for (start, end) in parts.iter().chain([&(entry.size, entry.size)]) {
                    writeln!(map, "{start}\n{}", end - start)?;
                }
                map.resize(map.len().next_multiple_of(512), 0);
            }
            write_header(&mut to, entry, map.len() as u64 + stored, !map.is_empty())?;
            to.write_all(&map)?;
            for (start, end) in parts {
                for offset in (start..end).step_by(BLOCK_BYTES as usize) {
                    to.write_all(read_block(file, offset, end, &mut buffer)?)?;
                }
            }
            write_padding(&mut to, stored)
        },
    )?;
    to.write_all(&[0; 1024])?;
    to.flush()
}

/// A short digest of a path or of a block.
pub(super) type Sum = [u8; 16];

pub(super) fn sum(bytes: &[u8]) -> Sum {
    let digest = blake3::hash(bytes);
    std::array::from_fn(|index| digest.as_bytes()[index])
}

/// Remembers what the receiver of a move has. Small files need no memory: their time shows whether they have changed.
#[derive(Default)]
pub struct Sender {
    /// Files that were changed before this second are in the last pass.
    pub(super) since: i64,
    /// The directories, by path and inode. Files keep their time when a directory above them is renamed.
    directories: HashSet<(Sum, u64)>,
    /// The blocks of each large file, by their offset. All others are zeros.
    blocks: HashMap<(Sum, u64), BTreeMap<u64, Sum>>,
    content: blake3::Hasher,
    buffer: Vec<u8>,
}

impl Sender {
    /// Writes the changes since the last pass. The files may change meanwhile, except in the last pass.
    ///
    /// # Errors
    /// A file cannot be read, or the archive cannot be written.
    pub fn send_pass(&mut self, directory: &Path, is_last: bool, to: impl Write) -> io::Result<()> {
        let (top, start) = (
            File::open(directory)?,
            (crate::now_ms() / 1000).cast_signed() - ROUNDED_SECONDS,
        );
        // A write through a memory map sets the time only if the page is clean, which it never is in a tmpfs.
        if start < self.since || rustix::fs::fstatfs(&top)?.f_type == libc::TMPFS_MAGIC {
            self.since = i64::MIN;
        }
        if !is_last {
            rustix::fs::syncfs(&top)?;
        }
        self.send_changes(top, start, is_last, to)
    }

    pub(super) fn send_changes(
        &mut self,
        top: File,
        since: i64,
        is_last: bool,
        mut to: impl Write,
    ) -> io::Result<()> {
        let mut before = std::mem::replace(
            self,
            Self {
                since,
                ..Self::default()
            },
        );
        let mut new_directory = None::<std::path::PathBuf>;
        let tree = walk(top.into(), &mut |found| {
            let (entry, key) = (&found.entry, (sum(&found.entry.path), found.stat.stx_ino));
            new_directory.take_if(|top| !found.path().starts_with(top));
            if entry.kind.is_dir()
                && self.directories.insert(key)
                && !before.directories.contains(&key)
            {
                new_directory.get_or_insert_with(|| found.path().to_owned());
            }
            let has_changed =
                new_directory.is_some() || found.stat.stx_ctime.tv_sec >= before.since;
            let blocks = match (&found.file, before.blocks.remove(&key)) {
                (Some(file), known) if has_changed && entry.size > BLOCK_BYTES => {
                    Some(self.send_blocks(entry, file, known, &mut to)?)
                }
                (_, known)
                    if !has_changed && !entry.kind.is_dir() && !entry.kind.is_hard_link() =>
                {
                    known
                }
                _ => return self.send_whole(found, has_changed, &mut to),
            };
            self.blocks.extend(blocks.map(|blocks| (key, blocks)));
            Ok(())
        })?;
        let digests = self.content.finalize().to_string()
            + &if is_last {
                tree.to_string()
            } else {
                String::new()
            };
        write_entry(
            &mut to,
            &with_argument(END, &Entry::default(), digests),
            &[],
        )?;
        to.flush()
    }

    fn send_whole(
        &mut self,
        Found {
            entry, file, names, ..
        }: &Found,
        has_changed: bool,
        to: &mut impl Write,
    ) -> io::Result<()> {
        let data = file
            .as_ref()
            .map(|file| read_block(file, 0, entry.size, &mut self.buffer))
            .transpose()?
            .unwrap_or_default();
        self.content.update(data);
        write_entry(to, entry, data)?;
        if entry.kind.is_dir() && has_changed {
            let names: Vec<u8> = names
                .iter()
                .flat_map(|name| name.as_bytes().iter().copied().chain([0]))
                .collect();
            write_entry(to, &with_argument(NAMES, entry, ""), &names)?;
        }
        Ok(())
    }

    /// Writes the blocks that differ from the known ones, and returns all.
    fn send_blocks(
        &mut self,
        entry: &Entry,
        file: &File,
        known: Option<BTreeMap<u64, Sum>>,
        to: &mut impl Write,
    ) -> io::Result<BTreeMap<u64, Sum>> {
        if known.is_none() {
            write_entry(to, entry, &[])?;
        }
        let mut blocks = known.unwrap_or_default();
        blocks.split_off(&entry.size);
        for (start, end) in parts_with_data(file, entry.size)? {
            for offset in (start - start % BLOCK_BYTES..end).step_by(BLOCK_BYTES as usize) {
                blocks.entry(offset).or_default();
            }
        }
        for (offset, known) in &mut blocks {
            let data = read_block(file, *offset, entry.size, &mut self.buffer)?;
            if std::mem::replace(known, sum(data)) != *known {
                self.content.update(data);
                write_entry(to, &with_argument(BLOCK, entry, offset), data)?;
            }
        }
        write_entry(to, &with_argument(METADATA, entry, entry.size), &[])?;
        Ok(blocks)
    }
}

fn with_argument(kind: u8, entry: &Entry, argument: impl ToString) -> Entry {
    Entry {
        kind: EntryType::new(kind),
        link: argument.to_string().into_bytes(),
        ..entry.clone()
    }
}

/// Returns the start and the end of each part between the holes of a file.
pub(super) fn parts_with_data(file: &File, size: u64) -> io::Result<Vec<(u64, u64)>> {
    let seek = |to| match rustix::fs::seek(file, to) {
        Err(Errno::NXIO) => Ok(size),
        found => found.map(|offset| offset.min(size)),
    };
    let (mut parts, mut start) = (Vec::new(), seek(SeekFrom::Data(0))?);
    while start < size {
        let end = if parts.len() + 2 < SPARSE_PARTS {
            seek(SeekFrom::Hole(start))?
        } else {
            size
        };
        parts.push((start, end));
        start = seek(SeekFrom::Data(end))?;
    }
    Ok(parts)
}

/// Reads at most one block, up to `end`. Zeros replace the missing bytes of a file that has shrunk.
pub(super) fn read_block<'a>(
    file: &File,
    offset: u64,
    end: u64,
    buffer: &'a mut Vec<u8>,
) -> io::Result<&'a [u8]> {
    *buffer = vec![0; end.saturating_sub(offset).min(BLOCK_BYTES) as usize];
    match file.read_exact_at(buffer, offset) {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(buffer),
    }
}

fn write_entry(to: &mut impl Write, entry: &Entry, data: &[u8]) -> io::Result<()> {
    write_header(to, entry, data.len() as u64, false)?;
    to.write_all(data)?;
    write_padding(to, data.len() as u64)
}

fn write_padding(to: &mut impl Write, length: u64) -> io::Result<()> {
    to.write_all(&[0; 512][..(length.wrapping_neg() % 512) as usize])
}

/// Writes the headers of an entry with `stored` bytes. Those of a sparse file begin with its map, as in GNU's format 1.0.
fn write_header(
    to: &mut impl Write,
    entry: &Entry,
    stored: u64,
    is_sparse: bool,
) -> io::Result<()> {
    let (time, size) = (
        format!("{}.{:09}", entry.mtime.0, entry.mtime.1),
        entry.size.to_string(),
    );
    let key = |name| {
        str::from_utf8(name)
            .ok()
            .filter(|name| !name.contains('='))
            .map(|name| format!("SCHILY.xattr.{name}"))
    };
    let keys: Option<Vec<_>> = entry.xattrs.iter().map(|(name, _)| key(name)).collect();
    let keys = keys.ok_or_else(|| {
        io::Error::other("an archive cannot hold the name of one of its extended attributes")
    })?;
    let mut records = match is_sparse {
        true => vec![
            ("GNU.sparse.major", &b"1"[..]),
            ("GNU.sparse.minor", b"0"),
            ("GNU.sparse.name", &entry.path),
            ("GNU.sparse.realsize", size.as_bytes()),
        ],
        false => vec![("path", &entry.path[..])],
    };
    records.extend([("mtime", time.as_bytes()), ("linkpath", &entry.link)]);
    records.retain(|(_, value)| !value.is_empty());
    records.extend(
        keys.iter()
            .zip(&entry.xattrs)
            .map(|(key, (_, value))| (key.as_str(), &value[..])),
    );
    // A builder writes the end of an archive when it is dropped, which must not follow a failure.
    let mut extended = Builder::new(Vec::new());
    extended.append_pax_extensions(records)?;
    to.write_all(extended.get_ref())?;
    let mut header = Header::new_ustar();
    // Programs that do not know sparse files must not unpack the map under the name of the file.
    let name = [
        if is_sparse {
            &b"GNUSparseFile.0/"[..]
        } else {
            b""
        },
        &entry.path,
    ]
    .concat();
    let fields = header.as_old_mut();
    for (field, text) in [
        (&mut fields.name, &name),
        (&mut fields.linkname, &entry.link),
    ] {
        field
            .iter_mut()
            .zip(text)
            .for_each(|(place, byte)| *place = *byte);
    }
    header.set_entry_type(entry.kind);
    header.set_size(stored);
    header.set_mode(entry.mode);
    header.set_uid(entry.uid.into());
    header.set_gid(entry.gid.into());
    header.set_mtime(entry.mtime.0.try_into().unwrap_or(0));
    header.set_device_major(rustix::fs::major(entry.device))?;
    header.set_device_minor(rustix::fs::minor(entry.device))?;
    header.set_cksum();
    to.write_all(header.as_bytes())
}
