//! A log in a directory of its own, where it outlives its container.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use futures_util::{Stream, StreamExt};

use super::search::LogSearch;
use super::{file, files, head, parse, read};
use crate::error::{Error, Result};
use crate::status::{LogLine, LogQuery};

/// The directory of a log that gets no further lines.
#[derive(Clone, Debug)]
pub struct LogCopy(pub PathBuf);

impl LogCopy {
    /// Links the files of another log. Readers of that log notice nothing.
    pub(crate) fn link(&self, from: &Path) -> Result<()> {
        files(from)?.into_iter().try_for_each(|(first, path)| {
            fs::hard_link(&path, file(&self.0, first)).map_err(Error::file("cannot link", &path))
        })
    }

    /// Writes lines that another program has stored.
    pub async fn write(
        &self,
        mut lines: impl Stream<Item = Result<LogLine>> + Unpin,
    ) -> Result<()> {
        let path = file(&self.0, 1);
        let failed = |error| Error::file("cannot write", &path)(error);
        let mut file = BufWriter::new(File::create(&path).map_err(failed)?);
        while let Some(line) = lines.next().await.transpose()? {
            let record = [head(&line).as_bytes(), &line.bytes, b"\n"].concat();
            file.write_all(&record).map_err(failed)?;
        }
        file.flush().map_err(failed)
    }

    /// Returns its lines, the oldest first.
    pub fn lines(
        self,
        query: LogQuery,
        search: Option<LogSearch>,
    ) -> impl Stream<Item = Result<LogLine>> + Send + Unpin {
        read::lines(
            self.0,
            LogQuery {
                follow: false,
                ..query
            },
            search,
        )
    }

    /// Returns the time of its first line, or `None` if it is empty.
    #[must_use]
    pub fn first_ms(&self) -> Option<u64> {
        files(&self.0).ok()?.iter().find_map(|(_, path)| {
            let records = BufReader::new(File::open(path).ok()?).split(b'\n');
            records
                .map_while(io::Result::ok)
                .find_map(|record| Some(parse(&record)?.at_ms))
        })
    }

    /// Drops the oldest lines until at most `limit` bytes are left. Returns the size.
    pub fn shorten(&self, limit: u64) -> Result<u64> {
        let (mut kept, mut room) = (0, limit);
        for (_, path) in files(&self.0)?.iter().rev() {
            let mut shorten = || {
                let bytes = path.metadata()?.len();
                let fitting = bytes.min(room);
                room -= fitting;
                match fitting {
                    0 => fs::remove_file(path).map(|()| 0),
                    _ if fitting < bytes => drop_start(path, bytes - fitting),
                    _ => Ok(bytes),
                }
            };
            kept += shorten().map_err(Error::file("cannot shorten", path))?;
        }
        Ok(kept)
    }
}

/// Removes the first bytes of a file, up to the end of a record. Returns the size of the rest.
fn drop_start(path: &Path, bytes: u64) -> io::Result<u64> {
    let (mut old, new) = (
        BufReader::new(File::open(path)?),
        path.with_extension("new"),
    );
    old.seek(SeekFrom::Start(bytes))?;
    old.skip_until(b'\n')?;
    let mut file = File::create(&new)?;
    let size = io::copy(&mut old, &mut file)?;
    file.sync_data()?;
    fs::rename(new, path).map(|()| size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_shortened_copy_keeps_its_last_lines() {
        for (limit, first) in [(100, 1), (39, 2), (20, 3), (15, 4)] {
            let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            fs::write(file(other.path(), 1), "1 1 o F a\n2 2 o F b\n").unwrap();
            fs::write(file(other.path(), 3), "3 3 o F c\n4 4 o F d\n").unwrap();
            let copy = LogCopy(own.path().into());
            copy.link(other.path()).unwrap();
            drop(other);
            assert_eq!(copy.shorten(limit).unwrap(), (5 - first) * 10);
            assert_eq!(copy.first_ms(), Some(first));
            let lines = copy.lines(LogQuery::default(), None);
            let numbers: Vec<_> = lines.map(|line| line.unwrap().seq).collect().await;
            assert_eq!(numbers, Vec::from_iter(first..=4));
        }
    }
}
