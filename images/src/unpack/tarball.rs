//! Reads the entries of a tar archive one after the other, and limits the size of their headers.
//!
//! The `tar` crate decodes the fields of headers. This module iterates over the entries, because it must guarantee
//! two things that the crate's iterator does not. First, extended headers are limited before they are read into
//! memory. Second, archives that programs interpret differently (which size is valid, where the archive ends) are
//! errors: an attacker could hide files from an image scanner that reads the archive the other way.

use std::io::{self, Read};

use tar::{EntryType, Header};

use super::extended::Extended;
use super::pax;
use crate::{Error, Result, limits};

pub(super) const BLOCK: u64 = 512;

/// An entry, including the fields of its extended headers.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) kind: EntryType,
    pub(crate) path: Vec<u8>,
    pub(crate) link: Vec<u8>,
    /// Size of the file in bytes, holes included.
    pub(crate) size: u64,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The number of a device node.
    pub(crate) device: u64,
    /// Seconds and nanoseconds since 1970.
    pub(crate) mtime: (i64, u32),
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Offset and length of each part that the archive contains. `None` for a file without holes.
    pub(crate) sparse: Option<Vec<(u64, u64)>>,
}

impl Default for Entry {
    fn default() -> Entry {
        Entry {
            kind: EntryType::Regular,
            path: Vec::new(),
            link: Vec::new(),
            size: 0,
            mode: 0,
            uid: 0,
            gid: 0,
            device: 0,
            mtime: (0, 0),
            xattrs: Vec::new(),
            sparse: None,
        }
    }
}

pub(crate) struct Reader<R> {
    inner: R,
    /// Number of unread bytes of the current entry's data, and of the padding after it.
    data: u64,
    padding: u64,
    /// Whether the archive must have its end marker, and may have sparse files in the pax format.
    is_volume: bool,
}

impl<R: Read> Reader<R> {
    pub(crate) fn new(inner: R) -> Self {
        Reader {
            inner,
            data: 0,
            padding: 0,
            is_volume: false,
        }
    }

    pub(crate) fn for_volume(inner: R) -> Self {
        Self {
            is_volume: true,
            ..Self::new(inner)
        }
    }

    /// Returns a reader of the current entry's data. [`Reader::next`] skips unread data.
    pub(crate) fn data(&mut self) -> Data<'_, R> {
        Data { reader: self }
    }

    /// Returns the next entry that is not an extended header, or `None` at the end of the archive.
    pub(crate) fn next(&mut self) -> Result<Option<Entry>> {
        let mut extended = Extended::default();
        loop {
            self.skip_data()?;
            let Some(header) = self.header()? else {
                let dangling = extended.bytes > 0;
                return if dangling {
                    Err(bad("extended header without an entry"))
                } else {
                    Ok(None)
                };
            };
            let size = field(&header.as_old().size, header.entry_size())?;
            let kind = header.entry_type();
            match kind {
                EntryType::GNULongName | EntryType::GNULongLink => {
                    let name = self.read_extended(size, &mut extended)?;
                    let name = name.split(|b| *b == 0).next().unwrap_or_default().to_vec();
                    let place = if kind == EntryType::GNULongName {
                        &mut extended.long_path
                    } else {
                        &mut extended.long_link
                    };
                    if place.replace(name).is_some() {
                        return Err(bad("two long names for one entry"));
                    }
                }
                EntryType::XHeader => {
                    let data = self.read_extended(size, &mut extended)?;
                    if std::mem::replace(&mut extended.pax_seen, true) {
                        return Err(bad("two pax headers for one entry"));
                    }
                    extended.read_pax(&data, self.is_volume).map_err(bad)?;
                }
                EntryType::XGlobalHeader => {
                    // `git archive` stores a comment here. Fields that change entries are rejected, because not all
                    // programs read them.
                    let data = self.read_extended(size, &mut extended)?;
                    let global = pax::records(&data).map_err(bad)?;
                    if global
                        .iter()
                        .any(|r| matches!(r.key, b"path" | b"linkpath" | b"size"))
                    {
                        return Err(bad("a global pax header that renames or resizes entries"));
                    }
                    extended.bytes = 0;
                }
                _ => {
                    let real_size = extended.real_size;
                    let entry = self.entry(&header, size, extended)?;
                    return self.with_pax_map(entry, real_size).map(Some);
                }
            }
        }
    }

    /// Reads the rest of the stream, so that its decoder verifies the checksum.
    pub(crate) fn drain(&mut self) -> Result<()> {
        io::copy(&mut self.inner, &mut io::sink()).map_err(Error::io("cannot read the archive"))?;
        Ok(())
    }

    fn entry(&mut self, header: &Header, header_size: u64, extended: Extended) -> Result<Entry> {
        let kind = header.entry_type();
        let stored = extended.size.unwrap_or(header_size);
        let has_data = matches!(
            kind,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse
        );
        let must_be_empty = matches!(
            kind,
            EntryType::Directory
                | EntryType::Link
                | EntryType::Symlink
                | EntryType::Char
                | EntryType::Block
                | EntryType::Fifo
        );
        if must_be_empty && stored != 0 {
            return Err(bad(format!("a {kind:?} entry with data")));
        }
        let (sparse, size) = if kind == EntryType::GNUSparse {
            let (map, size) = self.sparse_map(header, stored)?;
            (Some(map), size)
        } else {
            (None, if has_data { stored } else { 0 })
        };
        self.data = stored;
        self.padding = stored.wrapping_neg() % BLOCK;
        if extended.path.is_some()
            && extended.long_path.is_some()
            && extended.path != extended.long_path
        {
            return Err(bad("an entry with two different names"));
        }
        let fields = header.as_old();
        let id = |pax: Option<u64>, field: Result<u64>| {
            let id = pax.map_or(field, Ok)?;
            u32::try_from(id)
                .ok()
                .filter(|id| *id != u32::MAX)
                .ok_or_else(|| bad("owner out of range"))
        };
        let seconds = i64::try_from(header.mtime().unwrap_or(0)).unwrap_or(0);
        let path = extended
            .long_path
            .or(extended.path)
            .unwrap_or_else(|| header.path_bytes().into_owned());
        let link = extended.long_link.or(extended.link);
        let mut entry = Entry {
            kind,
            path,
            link: link.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned()),
            size,
            mode: field(&fields.mode, header.mode().map(u64::from))? as u32 & 0o7777,
            uid: id(extended.uid, field(&fields.uid, header.uid()))?,
            gid: id(extended.gid, field(&fields.gid, header.gid()))?,
            device: device(header).unwrap_or(0),
            mtime: extended.mtime.unwrap_or((seconds, 0)),
            xattrs: extended.xattrs,
            sparse,
        };
        // Archives from before 1988 mark directories by a trailing slash.
        if entry.kind == EntryType::Regular && entry.path.ends_with(b"/") && entry.size == 0 {
            entry.kind = EntryType::Directory;
        }
        Ok(entry)
    }

    /// Reads a header block. Returns `None` at the end of the archive.
    fn header(&mut self) -> Result<Option<Header>> {
        let mut header = Header::new_old();
        if !self.block(header.as_mut_bytes())? {
            return Ok(None);
        }
        if header.as_bytes().iter().all(|b| *b == 0) {
            let mut second = [0; BLOCK as usize];
            if self.block(&mut second)? && second.iter().any(|b| *b != 0) {
                return Err(bad("entries after the end of the archive"));
            }
            return Ok(None);
        }
        let bytes = header.as_bytes();
        let sum: u32 = bytes[..148]
            .iter()
            .chain(&bytes[156..])
            .map(|b| u32::from(*b))
            .sum::<u32>()
            + 8 * 32;
        // The error of the parser would quote binary data.
        if header.cksum().map_err(|_| bad("it is not a tar archive"))? != sum {
            return Err(bad("a header with a wrong checksum"));
        }
        Ok(Some(header))
    }

    /// Reads a block. Returns `false` at the end of the stream.
    pub(super) fn block(&mut self, block: &mut [u8; BLOCK as usize]) -> Result<bool> {
        let mut filled = 0;
        while filled < block.len() {
            match self
                .inner
                .read(&mut block[filled..])
                .map_err(Error::io("cannot read the archive"))?
            {
                0 if filled == 0 && !self.is_volume => return Ok(false),
                0 => return Err(bad("the archive is incomplete")),
                count => filled += count,
            }
        }
        Ok(true)
    }

    /// Reads the data of an extended header.
    fn read_extended(&mut self, size: u64, extended: &mut Extended) -> Result<Vec<u8>> {
        extended.bytes = extended.bytes.saturating_add(size).saturating_add(BLOCK);
        check_header_size(extended.bytes)?;
        (self.data, self.padding) = (size, size.wrapping_neg() % BLOCK);
        let mut data = Vec::new();
        self.data()
            .read_to_end(&mut data)
            .map_err(Error::io("cannot read the archive"))?;
        Ok(data)
    }

    fn skip_data(&mut self) -> Result<()> {
        let (data, amount) = (self.data, self.data.saturating_add(self.padding));
        (self.data, self.padding) = (0, 0);
        let copied = io::copy(&mut (&mut self.inner).take(amount), &mut io::sink());
        match copied.map_err(Error::io("cannot read the archive"))? {
            // Docker's client ends a context right after the content of a Dockerfile that it has added.
            copied if copied == amount || copied == data && !self.is_volume => Ok(()),
            _ => Err(bad("the archive is incomplete")),
        }
    }
}

/// A reader of an entry's data.
pub(crate) struct Data<'a, R> {
    reader: &'a mut Reader<R>,
}

impl<R: Read> Read for Data<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.reader.data)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        if most == 0 {
            return Ok(0);
        }
        let count = self.reader.inner.read(&mut buffer[..most])?;
        if count == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the archive is incomplete",
            ));
        }
        self.reader.data -= count as u64;
        Ok(count)
    }
}

/// Returns the value of a numeric field. Empty fields are 0, as in GNU tar and Go.
fn field(raw: &[u8], parsed: io::Result<u64>) -> Result<u64> {
    if raw.iter().all(|b| matches!(b, 0 | b' ')) {
        Ok(0)
    } else {
        parsed.map_err(|e| bad(e.to_string()))
    }
}

/// Refuses an entry whose extended headers or sparse map are too large.
pub(super) fn check_header_size(bytes: u64) -> Result<()> {
    if bytes > limits::ENTRY_HEADER_BYTES {
        return Err(Error::Limit {
            what: "headers of one entry".to_owned(),
            limit: limits::ENTRY_HEADER_BYTES,
        });
    }
    Ok(())
}

pub(super) fn bad(reason: impl Into<String>) -> Error {
    Error::Malformed {
        what: "archive".to_owned(),
        reason: reason.into(),
    }
}

fn device(header: &Header) -> Option<u64> {
    Some(rustix::fs::makedev(
        header.device_major().ok()??,
        header.device_minor().ok()??,
    ))
}
