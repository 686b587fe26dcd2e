//! The commands that clients have created in containers, and the form of their output.

use std::collections::VecDeque;

use api::node::exec_output::Kind as Output;
use api::node::{ExecInput, ExecOutput, ExecStart};
use bytes::{BufMut, Bytes};
use cluster::TaskId;
use tokio::sync::mpsc;

use crate::error::{Error, Result};
use crate::limits::EXECS;

/// The commands, the oldest first.
#[derive(Default)]
pub(crate) struct Execs(VecDeque<Exec>);

#[derive(Clone)]
pub(crate) struct Exec {
    pub(crate) id: String,
    pub(crate) task: TaskId,
    pub(crate) start: ExecStart,
    pub(crate) streams: Streams,
    pub(crate) escape: Vec<u8>,
    /// Leads to the process while it runs.
    pub(crate) input: Option<mpsc::Sender<ExecInput>>,
    pub(crate) exit_code: Option<i32>,
}

impl Execs {
    pub(crate) fn get(&mut self, id: &str) -> Result<&mut Exec> {
        let found = self.0.iter_mut().rfind(|exec| exec.id == id);
        found.ok_or_else(|| Error::not_found(format!("No such exec instance: {id}")))
    }

    pub(crate) fn add(&mut self, exec: Exec) -> Result {
        if self.0.len() >= EXECS {
            let oldest = self.0.iter().position(|exec| exec.input.is_none());
            self.0.remove(oldest.ok_or_else(|| {
                Error::conflict(format!(
                    "{EXECS} commands are running already, which is the limit"
                ))
            })?);
        }
        self.0.push_back(exec);
        Ok(())
    }

    pub(crate) fn running_in(&self, task: TaskId) -> Option<Vec<String>> {
        let running = self
            .0
            .iter()
            .filter(|exec| exec.task == task && exec.input.is_some());
        Some(Vec::from_iter(running.map(|exec| exec.id.clone()))).filter(|ids| !ids.is_empty())
    }
}

/// The output that a client wants, and its form.
#[derive(Clone, Copy)]
pub(crate) struct Streams {
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
    /// The output of a terminal is raw. Other output is in frames, which name their stream.
    pub(crate) tty: bool,
}

impl Streams {
    /// Returns the bytes to send, if the client wants this stream.
    pub(crate) fn frame(self, is_stderr: bool, bytes: &[u8]) -> Option<Bytes> {
        let mut frame = Vec::with_capacity(bytes.len() + 8);
        if !self.tty {
            frame.put_slice(&[1 + u8::from(is_stderr), 0, 0, 0]);
            frame.put_u32(bytes.len().try_into().ok()?);
        }
        frame.put_slice(bytes);
        if is_stderr { self.stderr } else { self.stdout }.then(|| frame.into())
    }

    pub(crate) fn frame_of(self, output: &ExecOutput) -> Option<Bytes> {
        match output.kind.as_ref()? {
            Output::Stdout(bytes) => self.frame(false, bytes),
            Output::Stderr(bytes) => self.frame(true, bytes),
            _ => None,
        }
    }

    /// Returns the type for version `1.MINOR` of the API.
    pub(crate) fn content_type(self, minor: u32) -> &'static str {
        match self.tty || minor < 42 {
            true => "application/vnd.docker.raw-stream",
            false => "application/vnd.docker.multiplexed-stream",
        }
    }
}
