//! Writes a container's log: splits output into numbered lines, and rotates the files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::{PREFIX_BYTES, file, files, head, last_sent, parse};
use crate::config::LogConfig;
use crate::error::{Error, Result};
use crate::limits;
use crate::process::now_ms;
use crate::status::{LogLine, Stream};

pub(crate) struct Writer {
    directory: PathBuf,
    limits: LogConfig,
    file: File,
    /// Bytes in `file`.
    length: u64,
    /// Number of the next record.
    next: u64,
    /// Output after the last line feed, by stream.
    pending: [Vec<u8>; 2],
    is_blocked: bool,
}

impl Writer {
    /// Opens the log for appending, and continues the numbers of an earlier shim.
    pub(crate) fn open(directory: &Path, limits: &LogConfig) -> Result<Writer> {
        fs::create_dir_all(directory).map_err(Error::file("cannot create", directory))?;
        let (first, path) = files(directory)?
            .pop()
            .unwrap_or_else(|| (1, file(directory, 1)));
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .read(true)
            .open(&path)
            .map_err(Error::file("cannot open", &path))?;
        let (next, length) = resume(&mut file, first).map_err(Error::file("cannot read", &path))?;
        let (directory, limits, pending) =
            (directory.to_owned(), limits.clone(), Default::default());
        Ok(Writer {
            directory,
            limits,
            file,
            length,
            next,
            pending,
            is_blocked: false,
        })
    }

    /// Writes output to the log. All complete lines are in the file when this returns.
    pub(crate) fn write(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        if self.limits.disabled {
            return Ok(());
        }
        let mut batch = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let complete = piece.last() == Some(&b'\n');
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            let mut pending = std::mem::take(&mut self.pending[stream as usize]);
            for part in text.chunks(limits::LOG_LINE_BYTES) {
                pending.extend_from_slice(part);
                while let Some(end) = end_of_part(&pending) {
                    let rest = pending.split_off(end);
                    self.add(&mut batch, stream, &pending, true)?;
                    pending = rest;
                }
            }
            if complete {
                self.add(&mut batch, stream, &pending, false)?;
                pending.clear();
            }
            self.pending[stream as usize] = pending;
        }
        self.flush(&mut batch)
    }

    /// Writes the rest of the output, which does not end with a line feed.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let rest = std::mem::take(&mut self.pending[stream as usize]);
            if !rest.is_empty() {
                let mut batch = Vec::new();
                self.add(&mut batch, stream, &rest, false)?;
                self.flush(&mut batch)?;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        batch: &mut Vec<u8>,
        stream: Stream,
        bytes: &[u8],
        partial: bool,
    ) -> io::Result<()> {
        let line = LogLine {
            at_ms: now_ms(),
            stream,
            bytes: Vec::new(),
            seq: self.next,
            partial,
        };
        batch.extend_from_slice(head(&line).as_bytes());
        batch.extend_from_slice(bytes);
        batch.push(b'\n');
        self.next += 1;
        if self.length + batch.len() as u64 >= self.limits.max_bytes {
            self.flush(batch)?;
            self.rotate()?;
        }
        Ok(())
    }

    /// Writes all collected records at once.
    fn flush(&mut self, batch: &mut Vec<u8>) -> io::Result<()> {
        // On a full disk, an incomplete record would run into the next one.
        self.file
            .write_all(batch)
            .inspect_err(|_| drop(self.file.set_len(self.length)))?;
        self.length += batch.len() as u64;
        batch.clear();
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let path = file(&self.directory, self.next);
        self.file = OpenOptions::new().create(true).append(true).open(path)?;
        self.length = 0;
        self.remove_surplus();
        Ok(())
    }

    /// Removes the files beyond the limit, except those with lines that a collector must still get.
    pub(crate) fn remove_surplus(&mut self) {
        let all = files(&self.directory).unwrap_or_default();
        let surplus = all.len().saturating_sub(self.limits.files.max(1) as usize);
        let (sent, mut unsent_bytes) = (last_sent(&self.directory), 0);
        for ((_, old), (next, _)) in all.iter().zip(all.iter().skip(1)).take(surplus) {
            match sent.is_some_and(|sent| sent + 1 < *next) {
                true => unsent_bytes += old.metadata().map_or(0, |file| file.len()),
                false => drop(fs::remove_file(old)),
            }
        }
        self.is_blocked = unsent_bytes >= limits::UNSENT_LOG_BYTES
            || unsent_bytes > 0 && host_ops::space::is_full(&self.directory);
    }

    /// Returns whether the container must wait until the collector has more of the log.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }
}

/// Returns where to split a long line. A part never ends within a UTF-8 character, and is never shorter than the limit,
/// because readers recognize it by its size.
fn end_of_part(text: &[u8]) -> Option<usize> {
    let latest = limits::LOG_LINE_BYTES + 3;
    let continues_character = |index: usize| text[index] & 0b1100_0000 == 0b1000_0000;
    (limits::LOG_LINE_BYTES..text.len())
        .find(|&index| index == latest || !continues_character(index))
}

/// Cuts off an incomplete record at the end. Returns the number of the next record and the length of the file.
fn resume(file: &mut File, first: u64) -> io::Result<(u64, u64)> {
    let length = file.metadata()?.len();
    let window = (2 * (limits::LOG_LINE_BYTES + PREFIX_BYTES)) as u64;
    let start = length.saturating_sub(window);
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(start))?;
    file.read_to_end(&mut tail)?;
    let whole = tail
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |at| at + 1);
    let length = start + whole as u64;
    file.set_len(length)?;
    let last = tail[..whole]
        .split(|byte| *byte == b'\n')
        .rev()
        .find_map(parse);
    Ok((last.map_or(first, |line| line.seq + 1), length))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(directory: &Path) -> Vec<LogLine> {
        let files = files(directory).unwrap();
        let text: Vec<u8> = files
            .iter()
            .flat_map(|(_, path)| fs::read(path).unwrap())
            .collect();
        text.split(|byte| *byte == b'\n')
            .filter_map(parse)
            .collect()
    }

    fn small() -> LogConfig {
        LogConfig {
            max_bytes: 200,
            files: 2,
            ..LogConfig::default()
        }
    }

    #[test]
    fn lines_are_joined_per_stream_and_numbered_across_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(directory.path(), &LogConfig::default()).unwrap();
        writer.write(Stream::Stdout, b"one\ntw").unwrap();
        writer.write(Stream::Stderr, b"err\n\n").unwrap();
        writer.write(Stream::Stdout, b"o\nlast").unwrap();
        writer.finish().unwrap();
        let mut again = Writer::open(directory.path(), &LogConfig::default()).unwrap();
        again.write(Stream::Stdout, b"five\n").unwrap();
        let got: Vec<_> = all(directory.path())
            .into_iter()
            .map(|l| (l.seq, String::from_utf8(l.bytes).unwrap()))
            .collect();
        let want = [
            (1, "one"),
            (2, "err"),
            (3, ""),
            (4, "two"),
            (5, "last"),
            (6, "five"),
        ];
        assert_eq!(got, want.map(|(seq, text)| (seq, text.to_owned())));
    }

    #[test]
    fn rotation_removes_old_files_and_skips_no_number() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(directory.path(), &small()).unwrap();
        for line in 0..100 {
            writer
                .write(Stream::Stdout, format!("line {line}\n").as_bytes())
                .unwrap();
        }
        let lines = all(directory.path());
        assert_eq!(files(directory.path()).unwrap().len(), 2);
        assert_eq!(lines.last().unwrap().seq, 100);
        assert!(lines.windows(2).all(|pair| pair[0].seq + 1 == pair[1].seq));
        let bytes: u64 = files(directory.path())
            .unwrap()
            .iter()
            .map(|(_, p)| fs::metadata(p).unwrap().len())
            .sum();
        assert!(bytes <= 400 + 64, "{bytes}");
    }

    #[test]
    fn rotation_keeps_the_lines_that_a_collector_lacks() {
        let directory = tempfile::tempdir().unwrap();
        let (log, cursor) = (
            directory.path().join("log"),
            directory.path().join("cursor"),
        );
        fs::write(&cursor, "50 30\n").unwrap();
        crate::log::keep_unsent(&log, &cursor).unwrap();
        let mut writer = Writer::open(&log, &small()).unwrap();
        (0..100).for_each(|_| writer.write(Stream::Stdout, b"line\n").unwrap());
        assert!((20..=31).contains(&all(&log)[0].seq));
        fs::write(&cursor, "100 100\n").unwrap();
        writer.remove_surplus();
        assert_eq!(files(&log).unwrap().len(), 2);
    }

    #[test]
    fn long_lines_are_split_without_losing_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(directory.path(), &LogConfig::default()).unwrap();
        let long = vec![b'x'; 3 * limits::LOG_LINE_BYTES + 5];
        writer.write(Stream::Stdout, &long[..100]).unwrap();
        writer.write(Stream::Stdout, &long[100..]).unwrap();
        writer.write(Stream::Stdout, b"\n").unwrap();
        let lines = all(directory.path());
        assert_eq!(
            lines.iter().map(|l| l.partial).collect::<Vec<_>>(),
            [true, true, true, false]
        );
        assert_eq!(
            lines.into_iter().flat_map(|l| l.bytes).collect::<Vec<_>>(),
            long
        );
    }

    #[test]
    fn long_lines_are_split_between_characters() {
        let limit = limits::LOG_LINE_BYTES;
        for (line, lengths) in [
            ("€".repeat(6_000).into_bytes(), [limit + 2, 1_614]),
            ("é".repeat(9_000).into_bytes(), [limit, 1_616]),
            (vec![0x80; 18_000], [limit + 3, 1_613]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let mut writer = Writer::open(directory.path(), &LogConfig::default()).unwrap();
            for piece in line.chunks(limit + 1) {
                writer.write(Stream::Stdout, piece).unwrap();
            }
            writer.finish().unwrap();
            let parts = all(directory.path());
            let found = Vec::from_iter(parts.iter().map(|part| part.bytes.len()));
            assert_eq!(found, lengths);
        }
    }

    #[test]
    fn incomplete_records_are_dropped_and_their_number_is_reused() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(directory.path(), &LogConfig::default()).unwrap();
        writer.write(Stream::Stdout, b"one\ntwo\n").unwrap();
        let path = file(directory.path(), 1);
        let text = fs::read(&path).unwrap();
        fs::write(&path, &text[..text.len() - 2]).unwrap();
        let mut again = Writer::open(directory.path(), &LogConfig::default()).unwrap();
        again.write(Stream::Stdout, b"three\n").unwrap();
        let got: Vec<_> = all(directory.path())
            .into_iter()
            .map(|line| (line.seq, line.bytes))
            .collect();
        assert_eq!(got, [(1, b"one".to_vec()), (2, b"three".to_vec())]);
    }
}
