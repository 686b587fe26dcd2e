//! Compresses a layer on several processors. Each part becomes a member of the gzip file, and readers join the members.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::panic::resume_unwind;
use std::thread::{self, JoinHandle};

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};

use crate::Digest;
use crate::digest::Hasher;
use crate::limits::{GZIP_PART_BYTES, GZIP_THREADS};

/// The samples of a part are the first KiB of each 31. With a power of two, they would see only the headers of a file in pages.
const SAMPLE_BYTES: usize = 1024;
const SAMPLE_STEP: usize = 31;

/// Compresses a short message in the gzip format, at a level from 0 to 9.
#[must_use]
pub fn gzip_message(message: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(level));
    // Writing to a vector cannot fail.
    let _ = encoder.write_all(message);
    encoder.finish().unwrap_or_default()
}

/// Does the same as [`gzip_message`] in the zlib format.
#[must_use]
pub fn zlib_message(message: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(level));
    let _ = encoder.write_all(message);
    encoder.finish().unwrap_or_default()
}

/// Compresses an archive, and computes the digest of its uncompressed content.
pub(crate) struct Compressor<'a> {
    to: &'a mut dyn Write,
    part: Vec<u8>,
    running: VecDeque<JoinHandle<io::Result<Vec<u8>>>>,
    hasher: Hasher,
}

impl<'a> Compressor<'a> {
    pub(crate) fn new(to: &'a mut dyn Write) -> Compressor<'a> {
        Compressor {
            to,
            part: Vec::new(),
            running: VecDeque::new(),
            hasher: Hasher::default(),
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<Digest> {
        self.end_part(0).map(|()| self.hasher.finish())
    }

    /// Hands the current part to a thread, and writes earlier ones until only so many are left.
    fn end_part(&mut self, left: usize) -> io::Result<()> {
        let part = std::mem::take(&mut self.part);
        self.hasher.update(&part);
        self.running
            .push_back(thread::Builder::new().spawn(move || gzip(&part, level_for(&part)?))?);
        for oldest in self
            .running
            .drain(..self.running.len().saturating_sub(left))
        {
            self.to
                .write_all(&oldest.join().unwrap_or_else(|panic| resume_unwind(panic))?)?;
        }
        Ok(())
    }
}

/// Chooses no compression for a part whose samples do not shrink. Archives and pictures would take the most time, for no gain.
fn level_for(part: &[u8]) -> io::Result<Compression> {
    // Level 1 of this library uses fixed codes, which make layers much larger.
    let fast = Compression::new(2);
    let samples = Vec::from_iter(part.chunks(SAMPLE_BYTES).step_by(SAMPLE_STEP)).concat();
    let shrinks = part.len() < GZIP_PART_BYTES || gzip(&samples, fast)?.len() < samples.len();
    Ok(if shrinks { fast } else { Compression::none() })
}

fn gzip(bytes: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes)?;
    encoder.finish()
}

impl Write for Compressor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == GZIP_PART_BYTES {
            self.end_part(GZIP_THREADS - 1)?;
        }
        let room = GZIP_PART_BYTES - self.part.len();
        self.part.reserve_exact(room);
        self.part.write(&bytes[..bytes.len().min(room)])
    }

    /// Ends no part, so that the blob depends only on the content.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_is_not_deflated_unless_it_repeats_or_has_gaps() {
        let is_deflated = |part: &[u8]| level_for(part).unwrap() != Compression::none();
        let blocks = (0..GZIP_PART_BYTES / 32).map(usize::to_le_bytes);
        let noise = Vec::from_iter(blocks.flat_map(|block| *blake3::hash(&block).as_bytes()));
        assert!(!is_deflated(&noise));
        assert!(is_deflated(&noise[..8192].repeat(GZIP_PART_BYTES / 8192)));
        for at in [0, 100_000, noise.len() - 40_000] {
            let mut part = noise.clone();
            part[at..][..40_000].fill(0);
            assert!(is_deflated(&part), "a gap at {at}");
        }
        for size in [4096, 8192, 16_384, 32_768, 65_536] {
            let mut part = noise.clone();
            for page in part.chunks_mut(size) {
                page[size / 2..].fill(0);
            }
            assert!(is_deflated(&part), "half-filled pages of {size} bytes");
        }
    }

    #[test]
    fn content_of_any_length_returns_whole_and_in_order() {
        for length in [
            0,
            1,
            GZIP_PART_BYTES,
            (GZIP_THREADS + 1) * GZIP_PART_BYTES + 1,
        ] {
            let content = Vec::from_iter((0..length).map(|at| (at % 251) as u8));
            let (mut blob, mut plain) = (Vec::new(), Vec::new());
            let mut compressor = Compressor::new(&mut blob);
            compressor.write_all(&content).unwrap();
            assert_eq!(compressor.finish().unwrap(), Digest::of(&content));
            io::copy(&mut crate::unpack::decoder(&blob[..]).unwrap(), &mut plain).unwrap();
            assert!(plain == content, "{length}");
        }
    }
}
