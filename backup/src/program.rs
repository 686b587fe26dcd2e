//! Calls `restic` with a cleared environment, and reads its answers. The program never outlives its caller.
#![allow(unsafe_code)] // A signal at the death of the parent can be requested only between fork and exec.

mod complaints;

use std::ffi::OsStr;
use std::process::Stdio;
use std::sync::mpsc;
use std::{fmt, io};

use cluster::step::Transfer;
use rustix::process::{Pid, Signal, kill_process_group, set_parent_process_death_signal};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;

use self::complaints::Complaints;
use crate::limits::{LINE_BYTES, REPLIES};
use crate::{Restic, Result, View, Written};

/// restic has no time limit for SFTP. Those of `ssh` are generous, because restic does not reconnect.
const SSH_OPTIONS: &str =
    "--option=sftp.args=-oBatchMode=yes -oConnectTimeout=60 -oServerAliveInterval=60";
const UNREAD_FILES: i32 = 3;
const NO_REPOSITORY: i32 = 10;
const LOCKED: i32 = 11;
const WRONG_KEY: i32 = 12;
const DAMAGED: &str = "the repository is damaged";

/// A call that has ended.
pub(crate) struct Ended {
    pub(crate) replies: Vec<Value>,
    pub(crate) complaints: Complaints,
    pub(crate) failure: Option<Error>,
}

/// A failed call.
#[derive(Debug)]
pub struct Error {
    code: Option<i32>,
    text: String,
}

impl Error {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self {
            code: None,
            text: text.into(),
        }
    }

    /// Returns whether the server has answered that it has no such repository.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.code == Some(NO_REPOSITORY)
    }

    /// Returns whether the repository has another key.
    #[must_use]
    pub fn is_wrong_key(&self) -> bool {
        self.code == Some(WRONG_KEY)
    }

    /// Returns whether a check has found that data is missing or corrupt.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.text.starts_with(DAMAGED)
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.code == Some(LOCKED)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.code {
            Some(NO_REPOSITORY) => "the target does not exist, or has lost its `config` file; a directory target must be mounted at the same path on every node",
            Some(LOCKED) => "another process has locked the repository; a lock held by a lost node expires after 30 minutes",
            Some(WRONG_KEY) => "the key does not match the backups in the target",
            _ => &self.text,
        })
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(format!("cannot run `restic`: {error}"))
    }
}

/// A call that has begun. Dropping it kills the program, and its `ssh`.
pub struct Running {
    child: Child,
    restic: Restic,
    /// Keeps the thread alive that started the program.
    _parent: mpsc::Sender<()>,
}

impl Restic {
    pub(crate) async fn start(
        &self,
        args: &[impl AsRef<OsStr>],
        view: Option<&View>,
    ) -> Result<Running> {
        let mut command = Command::new("restic");
        command
            .args(["--json", "--cleanup-cache", SSH_OPTIONS])
            .args(args);
        let is_inherited = |name: &OsStr| {
            name == "HOME" || host_ops::git::INHERITED.iter().any(|own| name == *own)
        };
        (command
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| is_inherited(name))))
        .envs(&self.repository.variables)
        .env("RESTIC_REPOSITORY", &self.repository.location)
        .env("RESTIC_PASSWORD", &self.repository.key)
        .env("RESTIC_CACHE_DIR", &self.cache)
        .env("RESTIC_PROGRESS_FPS", "2");
        // `repair packs` writes copies of the damaged files to its working directory.
        let scratch = Some(self.cache.as_path()).filter(|cache| cache.is_dir());
        let directory = view.map(|view| view.directory.as_path()).or(scratch);
        command.current_dir(directory.unwrap_or("/".as_ref()));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        // SAFETY: the closure makes one system call, and touches no memory.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        let ((started, child), (parent, released)) = (oneshot::channel(), mpsc::channel());
        let (view, runtime) = (view.cloned(), tokio::runtime::Handle::current());
        // That signal follows the end of a thread, and the threads of tokio come and go.
        std::thread::Builder::new().spawn(move || {
            let _context = runtime.enter();
            let entered = view.as_ref().map_or(Ok(()), View::enter);
            let entered =
                entered.map_err(|error| Error::new(format!("cannot open the data: {error}")));
            drop(started.send(entered.and_then(|()| command.spawn().map_err(spawn_error))));
            // Nothing is ever sent.
            let _ = released.recv();
        })?;
        let child = child.await.map_err(io::Error::other)??;
        Ok(Running {
            child,
            restic: self.clone(),
            _parent: parent,
        })
    }
}

fn spawn_error(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound => {
            Error::new("`restic` is missing; install version 0.17 or later in the engine's `PATH`")
        }
        _ => error.into(),
    }
}

impl Running {
    /// Returns the input of [`Restic::save_input`].
    pub fn input(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Returns the output of [`Restic::read`].
    pub fn output(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Waits for the end of the call. Returns its answers.
    pub async fn finish(self) -> Result<Vec<Value>> {
        let Ended {
            replies, failure, ..
        } = self.end().await?;
        failure.map_or(Ok(replies), Err)
    }

    /// Waits for the end of a backup. It has a snapshot even if some files could not be read.
    pub async fn written(self) -> Result<Written> {
        let ended = self.end().await?;
        let mut replies = ended.replies.into_iter();
        let summary = replies.rfind(|reply| reply["snapshot_id"].is_string());
        let written = summary.and_then(|summary| serde_json::from_value(summary).ok());
        match (written, ended.failure) {
            (Some(written), None) => Ok(written),
            (Some(written), Some(failure)) if failure.code == Some(UNREAD_FILES) => Ok(Written {
                unread: ended.complaints.unread_file(failure.text),
                ..written
            }),
            (_, failure) => {
                Err(failure.unwrap_or_else(|| Error::new("`restic` has written no snapshot")))
            }
        }
    }

    pub(crate) async fn end(mut self) -> Result<Ended> {
        self.child.stdin = None;
        let restic = &self.restic;
        let mut replies = Vec::new();
        let mut complaints = Complaints::default();
        let answers = each_line(self.child.stdout.take(), |line| {
            let reply: Value = serde_json::from_str(line).unwrap_or_default();
            let number = |key: &str| reply[key].as_u64().unwrap_or_default();
            if reply["message_type"] == "status" {
                let done_bytes = number("bytes_done") + number("bytes_restored");
                (restic.progress)(Transfer {
                    done_bytes,
                    total_bytes: number("total_bytes"),
                });
            } else if !reply.is_null() && replies.len() < REPLIES {
                replies.push(reply);
            }
            Ok(())
        });
        let messages = each_line(self.child.stderr.take(), |line| {
            complaints.read(line, restic)
        });
        tokio::try_join!(answers, messages)?;
        let status = self.child.wait().await?;
        let text = complaints
            .cause(restic)
            .unwrap_or_else(|| format!("`restic` has ended with {status}"));
        let failure = (!status.success() && !complaints.is_rest_intact).then_some(Error {
            code: status.code(),
            text,
        });
        Ok(Ended {
            replies,
            complaints,
            failure,
        })
    }
}

pub(crate) async fn each_line(
    pipe: Option<impl AsyncRead + Unpin>,
    mut read: impl FnMut(&str) -> Result,
) -> Result {
    let (Some(mut pipe), mut line) = (pipe.map(BufReader::new), Vec::new()) else {
        return Ok(());
    };
    while (&mut pipe)
        .take(LINE_BYTES)
        .read_until(b'\n', &mut line)
        .await?
        > 0
    {
        if line.len() as u64 == LINE_BYTES {
            return Err(Error::new(format!(
                "a line in the output of `restic` reaches the limit of {} MiB",
                LINE_BYTES >> 20
            )));
        }
        read(&String::from_utf8_lossy(&line))?;
        line.clear();
    }
    Ok(())
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self
            .child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
        {
            // The processes may have exited by themselves.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests;
