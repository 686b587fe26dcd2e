//! Reads the files that a command line names.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Returns the first `limit` bytes of a file. `-` means standard input.
pub(crate) fn read(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match path == Path::new("-") {
        true => io::stdin().take(limit).read_to_end(&mut bytes)?,
        false => File::open(path)?.take(limit).read_to_end(&mut bytes)?,
    };
    Ok(bytes)
}

/// Like [`read`], but returns the text in those bytes.
pub(crate) fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    units::decode_text(&read(path, limit)?).map_err(io::Error::other)
}
