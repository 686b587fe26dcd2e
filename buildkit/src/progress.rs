//! Reports the progress of a job. It never waits for its reader, because other builds may wait for the same steps.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::mpsc;

use crate::limits::{UPDATE_PAUSE, UPDATES};
use crate::proto::{Counter, Log, Time, Update, Vertex, Warning};
use crate::{Result, sha256};

/// Clients show a step with this error as cancelled.
const CANCELLED: &str = "context canceled";

pub(crate) struct Progress {
    job: String,
    count: AtomicU64,
    updates: mpsc::Sender<Update>,
}

/// A running line of the progress. Dropping it marks it as cancelled.
pub(crate) struct Step<'a> {
    progress: &'a Progress,
    vertex: Vertex,
    counter: Option<(Counter, Instant)>,
}

fn now() -> Option<Time> {
    let now = jiff::Timestamp::now();
    Some(Time {
        seconds: now.as_second(),
        nanoseconds: now.subsec_nanosecond(),
    })
}

impl Progress {
    pub(crate) fn new(job: &str) -> (Self, mpsc::Receiver<Update>) {
        let (updates, reader) = mpsc::channel(UPDATES);
        let (job, count) = (job.to_owned(), AtomicU64::default());
        (
            Self {
                job,
                count,
                updates,
            },
            reader,
        )
    }

    fn step(&self, name: &str) -> Step<'_> {
        let number = self.count.fetch_add(1, Ordering::Relaxed);
        let vertex = Vertex {
            digest: format!("sha256:{}", sha256(format!("{} {number}", self.job))),
            name: name.to_owned(),
            started: now(),
            error: CANCELLED.to_owned(),
            ..Vertex::default()
        };
        Step {
            progress: self,
            vertex,
            counter: None,
        }
    }

    pub(crate) fn begin(&self, name: &str) -> Step<'_> {
        let step = self.step(name);
        let vertexes = vec![Vertex {
            error: String::new(),
            ..step.vertex.clone()
        }];
        self.send(Update {
            vertexes,
            ..Update::default()
        });
        step
    }

    /// Reports a step that was taken from the cache.
    pub(crate) fn cached(&self, name: &str) {
        let mut step = self.step(name);
        step.vertex.cached = true;
        step.end();
    }

    /// Reports warnings, which the client lists at the end.
    pub(crate) fn warn(&self, texts: Vec<String>) {
        if texts.is_empty() {
            return;
        }
        let step = self.begin("[internal] check the Dockerfile");
        let warning = |text| Warning {
            vertex: step.vertex.digest.clone(),
            level: 1,
            text,
        };
        let warnings = texts.into_iter().map(warning).collect();
        self.send(Update {
            warnings,
            ..Update::default()
        });
        step.end();
    }

    fn send(&self, update: Update) {
        let _ = self.updates.try_send(update);
    }

    /// Sends an update that may be lost, and so leaves room for the ends of steps.
    fn offer(&self, update: Update) {
        if self.updates.capacity() > UPDATES / 2 {
            self.send(update);
        }
    }
}

impl Step<'_> {
    pub(crate) fn output(&self, data: Vec<u8>) {
        let vertex = self.vertex.digest.clone();
        let logs = vec![Log {
            vertex,
            time: now(),
            stream: 1,
            data,
        }];
        self.progress.offer(Update {
            logs,
            ..Update::default()
        });
    }

    fn counter(&self, id: &str) -> Counter {
        Counter {
            id: id.to_owned(),
            vertex: self.vertex.digest.clone(),
            time: now(),
            started: self.vertex.started.clone(),
            ..Counter::default()
        }
    }

    /// Adds a finished line below the step.
    pub(crate) fn note(&self, text: &str) {
        let counters = vec![Counter {
            completed: now(),
            ..self.counter(text)
        }];
        self.progress.send(Update {
            counters,
            ..Update::default()
        });
    }

    /// Shows the bytes of a transfer. A total of 0 is unknown.
    pub(crate) fn count(&mut self, text: &str, bytes: u64, total: u64) {
        let (current, total) = (bytes.cast_signed(), total.cast_signed());
        let counter = Counter {
            current,
            total,
            ..self.counter(text)
        };
        let mut shown = self
            .counter
            .take()
            .map_or_else(Instant::now, |(_, shown)| shown);
        if shown.elapsed() >= UPDATE_PAUSE {
            shown = Instant::now();
            self.progress.offer(Update {
                counters: vec![counter.clone()],
                ..Update::default()
            });
        }
        self.counter = Some((counter, shown));
    }

    pub(crate) fn end(self) {
        self.fail("");
    }

    pub(crate) fn fail(mut self, message: &str) {
        message.clone_into(&mut self.vertex.error);
    }

    /// Ends the step with the result of its work.
    pub(crate) fn end_with<T>(self, result: Result<T>) -> Result<T> {
        self.fail(result.as_ref().err().map_or("", tonic::Status::message));
        result
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        let completed = |(counter, _)| Counter {
            completed: now(),
            ..counter
        };
        self.vertex.completed = now();
        self.progress.send(Update {
            counters: Vec::from_iter(self.counter.take().map(completed)),
            vertexes: vec![std::mem::take(&mut self.vertex)],
            ..Update::default()
        });
    }
}
