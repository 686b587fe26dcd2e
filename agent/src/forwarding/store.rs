//! The files with which forwarding survives a restart of the engine and the removal of the container.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::PathBuf;

use futures_util::StreamExt;
use runtime::{LogCopy, LogQuery, Runtime};

use super::job::Job;
use crate::chain;

/// Written last, so that a directory without it is incomplete.
const JOB: &str = "job.json";
const CURSOR: &str = "cursor";
/// Hard links to the log files of a removed container.
const LOG: &str = "log";
const UNFINISHED_LOG: &str = "log.new";

/// For each stream, the record number up to which the collector has all lines. The two differ while one stream is in the
/// middle of a long line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor(pub(super) [u64; 2]);

impl Cursor {
    pub(super) fn at(number: u64) -> Self {
        Self([number; 2])
    }

    pub(super) fn at_most(self, last: u64) -> Self {
        Self(self.0.map(|number| number.min(last)))
    }

    pub(super) fn oldest(self) -> u64 {
        self.0[0].min(self.0[1])
    }

    pub(super) fn newest(self) -> u64 {
        self.0[0].max(self.0[1])
    }

    fn parse(text: &str) -> Option<Self> {
        let (stdout, stderr) = text.trim().split_once(' ')?;
        Some(Self([stdout.parse().ok()?, stderr.parse().ok()?]))
    }
}

/// The directory of one container's forwarding.
#[derive(Clone)]
pub(super) struct JobDirectory {
    path: PathBuf,
}

impl JobDirectory {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    pub(super) async fn create(&self, job: &Job, cursor: Cursor) -> io::Result<()> {
        let directory = self.clone();
        let json = api::convert::to_json(job);
        let create = move || {
            directory.remove();
            // The options of the job may contain a password.
            let mut builder = DirBuilder::new();
            builder
                .recursive(true)
                .mode(0o700)
                .create(&directory.path)?;
            directory.save(cursor)?;
            host_ops::file::replace(&directory.path.join(JOB), &json)
        };
        let created = host_ops::task::spawn_blocking(create).await?;
        created.inspect_err(|_| self.remove())
    }

    /// Returns `None` if the directory's creation or removal was interrupted.
    pub(super) fn load(&self) -> io::Result<Option<(Job, Cursor)>> {
        let job = match fs::read(self.path.join(JOB)) {
            Ok(json) => serde_json::from_slice(&json)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some((job, self.cursor())))
    }

    /// Returns the number of linked records that follow the cursor.
    pub(super) async fn unsent_records(&self) -> u64 {
        let query = LogQuery {
            tail: Some(1),
            ..LogQuery::default()
        };
        let mut records = self.log().lines(query, None);
        let mut last = 0;
        while let Some(Ok(record)) = records.next().await {
            last = record.seq;
        }
        last.saturating_sub(self.cursor().oldest())
    }

    pub(super) fn cursor_path(&self) -> PathBuf {
        self.path.join(CURSOR)
    }

    fn cursor(&self) -> Cursor {
        // If a power failure has damaged the cursor, duplicates are better than missing lines.
        let text = fs::read_to_string(self.cursor_path()).unwrap_or_default();
        Cursor::parse(&text).unwrap_or_default()
    }

    /// Overwrites the cursor in place, which is atomic for a killed process and also works on a full disk.
    pub(super) fn save(&self, Cursor([stdout, stderr]): Cursor) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let file = options.open(self.cursor_path())?;
        file.write_all_at(format!("{stdout:020} {stderr:020}\n").as_bytes(), 0)
    }

    pub(super) fn log(&self) -> LogCopy {
        LogCopy(self.path.join(LOG))
    }

    /// Returns whether [`JobDirectory::link_log`] has succeeded.
    pub(super) fn has_log(&self) -> bool {
        self.log().0.exists()
    }

    pub(super) async fn link_log(&self, runtime: &Runtime, id: &str) -> Result<(), String> {
        let unfinished = self.path.join(UNFINISHED_LOG);
        let _ = fs::remove_dir_all(&unfinished);
        fs::create_dir(&unfinished).map_err(|error| chain(&error))?;
        let linked = runtime.copy_log(id, LogCopy(unfinished.clone())).await;
        linked.map_err(|error| chain(&error))?;
        fs::rename(unfinished, self.log().0).map_err(|error| chain(&error))
    }

    pub(super) fn remove(&self) {
        let _ = fs::remove_file(self.path.join(JOB));
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!("cannot remove `{}`: {error}", self.path.display());
            }
            _ => {}
        }
    }
}
