//! Reads the text files that a command line names.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Returns the text in the first `limit` bytes of a file. `-` means standard input.
pub(crate) fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    match path == Path::new("-") {
        true => io::stdin().take(limit).read_to_end(&mut bytes)?,
        false => File::open(path)?.take(limit).read_to_end(&mut bytes)?,
    };
    units::decode_text(&bytes).map_err(io::Error::other)
}
