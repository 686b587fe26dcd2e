//! Finds the last lines of a log without reading what precedes them.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use super::{CHUNK, files, parse};
use crate::error::{Error, Result};
use crate::status::LogLine;

/// Opens a log file. Returns `None` if the writer has removed it, which means that newer files exist.
pub(super) fn open(first: u64, path: &Path) -> Result<Option<(u64, File)>> {
    match File::open(path) {
        Ok(file) => Ok(Some((first, file))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::file("cannot open", path)(error)),
    }
}

/// Returns the number of the record before the last `count` lines.
pub(super) fn number_before_tail(directory: &Path, count: usize) -> Result<u64> {
    let mut lines = 0;
    find_last(directory, |record| {
        lines += usize::from(!record.partial);
        count == 0 || lines > count
    })
}

/// Returns the number of the last record, or 0 if there is none.
pub(super) fn last_number(directory: &Path) -> Result<u64> {
    find_last(directory, |_| true)
}

/// Tests the records from last to first. Returns the number of the first match, or 0.
fn find_last(directory: &Path, mut matches: impl FnMut(&LogLine) -> bool) -> Result<u64> {
    for (first, path) in files(directory)?.into_iter().rev() {
        let Some((_, mut file)) = open(first, &path)? else {
            continue;
        };
        let found = find_last_in(&mut file, &mut matches);
        if let Some(number) = found.map_err(Error::file("cannot read", &path))? {
            return Ok(number);
        }
    }
    Ok(0)
}

fn find_last_in(
    file: &mut File,
    mut matches: impl FnMut(&LogLine) -> bool,
) -> io::Result<Option<u64>> {
    let (mut start, mut rest) = (file.seek(SeekFrom::End(0))?, Vec::new());
    while start > 0 {
        let size = start.min(CHUNK as u64);
        start -= size;
        file.seek(SeekFrom::Start(start))?;
        let mut text = vec![0; usize::try_from(size).unwrap_or(CHUNK)];
        file.read_exact(&mut text)?;
        text.append(&mut rest);
        let mut records = text.split(|byte| *byte == b'\n');
        // The first record may begin in the previous chunk.
        if start > 0 {
            rest = records.next().unwrap_or_default().to_vec();
        }
        if let Some(found) = records.rev().filter_map(parse).find(&mut matches) {
            return Ok(Some(found.seq));
        }
    }
    Ok(None)
}
