//! Keeps the newest output of runs on the disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use api::node::{ImageBytes, RunOutputRequest};
use cluster::TaskId;
use futures_util::StreamExt;
use runtime::LogQuery;
use tonic::Status;

use super::{Done, Work};
use crate::NodeService;
use crate::limits::{KEPT_RUNS, RUN_OUTPUT_BYTES, RUN_OUTPUT_LINES};

/// The older and the newer part of the output.
const FILES: [&str; 2] = ["output.1", "output"];

impl NodeService {
    /// Returns the directory of a job. Its name comes from a caller, and so is made harmless.
    pub(super) fn job_directory(&self, job: &str) -> PathBuf {
        self.data_dir
            .join("jobs")
            .join(format!("job.{}", job.replace('/', "+")))
    }

    pub(super) fn run_directory(&self, job: &str, run: &str) -> PathBuf {
        self.job_directory(job).join(run.replace(['/', '.'], "+"))
    }

    #[allow(
        clippy::result_large_err,
        reason = "tonic's traits require this error type"
    )]
    pub(crate) fn output_of_run(&self, request: &RunOutputRequest) -> Result<ImageBytes, Status> {
        let directory = self.run_directory(&request.job, &request.run);
        let data = FILES.map(|name| fs::read(directory.join(name)).unwrap_or_default());
        Ok(ImageBytes {
            data: data.concat(),
        })
    }
}

/// Writes the output of a run. A full disk must not fail the run, so it loses only output.
pub(super) struct Output {
    directory: PathBuf,
    file: Option<File>,
    bytes: u64,
}

impl Output {
    pub(super) fn write(&mut self, bytes: &[u8]) {
        let [older, newer] = FILES.map(|name| self.directory.join(name));
        if self.bytes >= RUN_OUTPUT_BYTES {
            let _ = fs::rename(&newer, older);
            (self.file, self.bytes) = (None, 0);
        }
        self.file = self.file.take().or_else(|| File::create(newer).ok());
        let _ = self.file.as_mut().map(|file| file.write_all(bytes));
        self.bytes += bytes.len() as u64;
    }
}

impl Work {
    /// Creates the directory of the run, and removes those of old runs.
    pub(super) fn create_directory(&self) -> io::Result<PathBuf> {
        let directory = self.directory();
        fs::create_dir_all(&directory)?;
        let others = fs::read_dir(self.node.job_directory(&self.job.to_string()))?;
        let mut others = Vec::from_iter(
            others
                .flatten()
                .map(|own| own.path())
                .filter(|own| *own != directory),
        );
        others.sort();
        let mut old = others.iter().rev().skip(KEPT_RUNS);
        old.try_for_each(fs::remove_dir_all).map(|()| directory)
    }

    pub(super) fn output(&self) -> Output {
        let directory = self.create_directory().unwrap_or_else(|_| self.directory());
        Output {
            directory,
            file: None,
            bytes: 0,
        }
    }

    pub(super) async fn keep_output(&self, task: TaskId) -> Done<()> {
        let query = LogQuery {
            tail: Some(RUN_OUTPUT_LINES),
            since_ms: None,
            until_ms: None,
            after_seq: None,
            follow: false,
            marks_gaps: false,
        };
        let (mut lines, mut output) = (
            self.node.runtime.logs(&task.to_string(), query),
            self.output(),
        );
        while let Some(line) = lines.next().await {
            let mut line = line?;
            line.bytes.extend((!line.partial).then_some(b'\n'));
            output.write(&line.bytes);
        }
        Ok(())
    }
}
