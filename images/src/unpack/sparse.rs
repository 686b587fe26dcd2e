//! Reads the maps of sparse files: the offset and the length of each part that the archive contains.

use std::io::Read;

use tar::Header;

use super::pax;
use super::tarball::{BLOCK, Entry, Reader, bad, check_header_size};
use crate::{Error, Result};

impl<R: Read> Reader<R> {
    /// Reads the list of parts of a sparse file in GNU's old format, which is in the header and in the blocks after
    /// it.
    pub(super) fn sparse_map(
        &mut self,
        header: &Header,
        stored: u64,
    ) -> Result<(Vec<(u64, u64)>, u64)> {
        let gnu = header
            .as_gnu()
            .ok_or_else(|| bad("a sparse file in an archive that is not GNU's"))?;
        let mut map = SparseMap::default();
        for part in gnu.sparse.iter().filter(|part| !part.is_empty()) {
            map.add(part)?;
        }
        let mut more = gnu.is_extended();
        let mut blocks = 0;
        while more {
            blocks += BLOCK;
            check_header_size(blocks)?;
            let mut read_extended = tar::GnuExtSparseHeader::new();
            if !self.block(read_extended.as_mut_bytes())? {
                return Err(bad("the archive is incomplete"));
            }
            for part in read_extended
                .sparse()
                .iter()
                .filter(|part| !part.is_empty())
            {
                map.add(part)?;
            }
            more = read_extended.is_extended();
        }
        let size = gnu.real_size().map_err(|e| bad(e.to_string()))?;
        Ok((map.check(stored, size)?, size))
    }

    /// Reads the map at the start of an entry's data, if it has a real size (GNU's format 1.0). The first line has the number of
    /// parts, and two lines follow for each.
    pub(super) fn with_pax_map(&mut self, entry: Entry, real_size: Option<u64>) -> Result<Entry> {
        let Some(size) = real_size else {
            return Ok(entry);
        };
        let (mut numbers, mut line, mut read) = (Vec::<u64>::new(), Vec::new(), 0);
        while numbers
            .first()
            .is_none_or(|count| (numbers.len() as u64 - 1) / 2 < *count)
        {
            let mut block = [0; BLOCK as usize];
            self.data()
                .read_exact(&mut block)
                .map_err(Error::io("cannot read the archive"))?;
            read += BLOCK;
            check_header_size(read)?;
            for byte in block {
                match byte {
                    b'\n' => numbers.push(pax::number(&std::mem::take(&mut line)).map_err(bad)?),
                    byte => line.push(byte),
                }
            }
        }
        let mut map = SparseMap::default();
        numbers[1..]
            .as_chunks::<2>()
            .0
            .iter()
            .try_for_each(|part| map.add_part(part[0], part[1]))?;
        Ok(Entry {
            sparse: Some(map.check(entry.size.saturating_sub(read), size)?),
            size,
            ..entry
        })
    }
}

#[derive(Default)]
struct SparseMap {
    parts: Vec<(u64, u64)>,
    end: u64,
    stored: u64,
}

impl SparseMap {
    fn add(&mut self, part: &tar::GnuSparseHeader) -> Result<()> {
        let offset = part.offset().map_err(|e| bad(e.to_string()))?;
        let length = part.length().map_err(|e| bad(e.to_string()))?;
        self.add_part(offset, length)
    }

    fn check(self, stored: u64, size: u64) -> Result<Vec<(u64, u64)>> {
        match self.stored == stored && self.end <= size {
            true => Ok(self.parts),
            false => Err(bad("a sparse file whose parts do not add up")),
        }
    }

    fn add_part(&mut self, offset: u64, length: u64) -> Result<()> {
        let end = offset.checked_add(length).filter(|_| offset >= self.end);
        self.end = end.ok_or_else(|| bad("a sparse file whose parts overlap"))?;
        self.stored += length;
        self.parts.push((offset, length));
        Ok(())
    }
}
