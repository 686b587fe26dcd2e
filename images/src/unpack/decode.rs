//! Decompresses archives, and limits the size of the result. The format is detected from the first bytes, not from
//! the media type.

use std::io::{self, BufRead, Read};

use super::holes::HOLE;
use crate::{Error, limits};

const GZIP: [u8; 2] = [0x1f, 0x8b];
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Maximum window size of a zstd frame, as a power of two. `zstd --long` uses 128 MiB by default.
const ZSTD_WINDOW_LOG: u32 = 27;

/// Returns a reader of the uncompressed data. The input may be compressed with gzip or zstd, or uncompressed.
pub(crate) fn decoder<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    input
        .by_ref()
        .take(ZSTD.len() as u64)
        .read_to_end(&mut start)?;
    let kind = start.clone();
    let input = io::Cursor::new(start).chain(input);
    if kind.starts_with(&ZSTD) {
        let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
        decoder.window_log_max(ZSTD_WINDOW_LOG)?;
        Ok(Box::new(decoder))
    } else if kind.starts_with(&GZIP) {
        Ok(Box::new(flate2::bufread::MultiGzDecoder::new(input)))
    } else {
        Ok(Box::new(input))
    }
}

/// A reader that fails if a layer exceeds the limits of its size or compression ratio.
pub(super) struct Meter<'a, R> {
    inner: R,
    seen: u64,
    /// The bytes that may take space on the disk.
    stored: u64,
    /// The number of zeros since the last other byte, or less.
    zeros: usize,
    compressed: &'a dyn Fn() -> u64,
    exceeded: Option<Error>,
}

impl<'a, R: Read> Meter<'a, R> {
    pub(super) fn new(inner: R, compressed: &'a dyn Fn() -> u64) -> Self {
        Meter {
            inner,
            seen: 0,
            stored: 0,
            zeros: 0,
            compressed,
            exceeded: None,
        }
    }

    /// Returns the exceeded limit, if any. Readers only get an unspecific I/O error.
    pub(super) fn take_limit_error(&mut self) -> Option<Error> {
        self.exceeded.take()
    }
}

impl<R: Read> Read for Meter<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.seen += count as u64;
        for part in buffer[..count].chunks(HOLE) {
            let is_zeros = *part == [0; HOLE][..part.len()];
            self.zeros = if is_zeros {
                self.zeros.saturating_add(part.len())
            } else {
                0
            };
            // A run of zeros becomes a hole, except for a block at each end.
            if self.zeros <= 3 * HOLE {
                self.stored += part.len() as u64;
            }
        }
        let ratio_limit = (self.compressed)().saturating_mul(limits::LAYER_RATIO);
        if self.seen > limits::LAYER_BYTES {
            self.exceeded = Some(Error::Limit {
                what: "unpacked size of the layer".into(),
                limit: limits::LAYER_BYTES,
            });
        } else if self.stored > ratio_limit.max(limits::LAYER_RATIO_FROM) {
            let what = format!(
                "compression ratio of the layer ({} bytes and counting)",
                self.stored
            );
            self.exceeded = Some(Error::Limit {
                what,
                limit: limits::LAYER_RATIO,
            });
        }
        match self.exceeded {
            Some(_) => Err(io::Error::from(io::ErrorKind::FileTooLarge)),
            None => Ok(count),
        }
    }
}
