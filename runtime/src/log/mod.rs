//! A container's output on disk. The shim writes it, and the engine reads it independently.
//!
//! The directory has files named by the number of their first record (`00000000000000000001.log`). A record is one
//! line: `<number> <milliseconds> <o|e> <F|P> <bytes>`, with `P` if the next record of the same stream continues the
//! line. The writer never renames a file: it starts a new one and removes the oldest. So readers need no lock, and
//! can resume without gap or duplicate if they remember the last number.

pub(crate) mod copy;
mod follow;
pub(crate) mod read;
pub(crate) mod search;
mod tail;
pub(crate) mod write;

use std::path::{Path, PathBuf};

use crate::container_dirs;
use crate::error::Result;
use crate::status::{LogLine, Stream};

/// The link that [`keep_unsent`] creates.
const CURSOR: &str = "sent";

/// Number of bytes per read.
const CHUNK: usize = 64 << 10;

/// Upper limit for the length of everything that precedes a record's text, in bytes.
const PREFIX_BYTES: usize = 64;

/// Returns the log files with the number of their first record, oldest first.
fn files(directory: &Path) -> Result<Vec<(u64, PathBuf)>> {
    let names = container_dirs::names(directory)?;
    let numbered = names.iter().filter_map(|name| {
        Some((
            name.strip_suffix(".log")?.parse().ok()?,
            directory.join(name),
        ))
    });
    let mut files: Vec<(u64, PathBuf)> = numbered.collect();
    files.sort();
    Ok(files)
}

/// Returns the number of the last record that was written, even if rotation has removed it, or 0.
pub(crate) fn last_written(directory: &Path) -> Result<u64> {
    let newest_file = files(directory)?.pop();
    let before = newest_file.map_or(0, |(first, _)| first.saturating_sub(1));
    Ok(tail::last_number(directory)?.max(before))
}

/// Makes rotation keep the records after a cursor: a file with numbers of records, of which the lowest counts.
pub(crate) fn keep_unsent(directory: &Path, cursor: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let _ = std::fs::remove_file(directory.join(CURSOR));
    std::os::unix::fs::symlink(cursor, directory.join(CURSOR))
}

/// Returns the last record that a collector has, if rotation must wait for it.
fn last_sent(directory: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(directory.join(CURSOR)).ok()?;
    let numbers = text
        .split_whitespace()
        .map(|number| number.parse().unwrap_or(0));
    Some(numbers.min().unwrap_or(0))
}

fn file(directory: &Path, first: u64) -> PathBuf {
    directory.join(format!("{first:020}.log"))
}

/// Formats everything that precedes the bytes of a record, including the last space.
fn head(line: &LogLine) -> String {
    let stream = match line.stream {
        Stream::Stdout => 'o',
        Stream::Stderr => 'e',
    };
    let part = if line.partial { 'P' } else { 'F' };
    format!("{} {} {stream} {part} ", line.seq, line.at_ms)
}

/// Parses a record without its line feed. Returns `None` for damaged records, for example after a power failure.
fn parse(record: &[u8]) -> Option<LogLine> {
    let mut fields = record.splitn(5, |byte| *byte == b' ');
    let mut text = || std::str::from_utf8(fields.next()?).ok();
    let seq = text()?.parse().ok()?;
    let at_ms = text()?.parse().ok()?;
    let stream = match text()? {
        "o" => Stream::Stdout,
        "e" => Stream::Stderr,
        _ => return None,
    };
    let partial = match text()? {
        "F" => false,
        "P" => true,
        _ => return None,
    };
    Some(LogLine {
        at_ms,
        stream,
        bytes: fields.next()?.to_vec(),
        seq,
        partial,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_survive_a_round_trip() {
        for (stream, partial, bytes) in [
            (Stream::Stdout, false, &b"hello  world"[..]),
            (Stream::Stderr, true, b"\xff\x00"),
            (Stream::Stdout, false, b""),
        ] {
            let line = LogLine {
                at_ms: 1,
                stream,
                bytes: bytes.to_vec(),
                seq: 7,
                partial,
            };
            let record = [head(&line).as_bytes(), bytes].concat();
            assert!(record.len() - bytes.len() < PREFIX_BYTES);
            assert_eq!(parse(&record), Some(line));
        }
        for broken in ["", "7", "7 1 o", "7 1 x F a", "x 1 o F a", "7 1 o G a"] {
            assert_eq!(parse(broken.as_bytes()), None, "{broken}");
        }
    }
}
