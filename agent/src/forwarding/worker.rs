//! The loop that forwards one container's log.

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::encode::{Batch, Encoder};
use super::reader::Reader;
use super::reporter::Reporter;
use super::store::JobDirectory;
use super::transport::{NO_RESPONSE, SendError, Transport};
use crate::chain;
use crate::limits::{
    FORWARDING_AFTER_REMOVAL, FORWARDING_BATCH_MESSAGES, FORWARDING_IDLE, FORWARDING_PATIENCE,
};

/// How far a worker has come.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// The number of the last record that needs no further work.
    pub(super) sent: u64,
    /// Whether the collector is known to be unavailable.
    pub(super) is_failing: bool,
}

pub(super) struct Worker {
    pub(super) reader: Reader,
    pub(super) encoder: Encoder,
    pub(super) transport: Transport,
    pub(super) reporter: Reporter,
    pub(super) directory: JobDirectory,
    pub(super) flush_to: watch::Receiver<u64>,
    pub(super) progress: watch::Sender<Progress>,
}

impl Worker {
    /// Runs until the container is removed and its log is sent, or until the time for that is over.
    pub(super) async fn run(mut self, mut is_removed: watch::Receiver<bool>) {
        let expiry = async {
            if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
                std::future::pending::<()>().await;
            }
            sleep(FORWARDING_AFTER_REMOVAL).await;
        };
        let is_complete = tokio::select! {
            () = self.forward() => true,
            () = expiry => false,
        };
        if !is_complete {
            tracing::warn!(
                "gave up forwarding the rest of the log of the removed container {} to `{}`",
                self.reporter.container,
                self.transport.address()
            );
        }
        self.directory.remove();
        self.transport.close().await;
    }

    async fn forward(&mut self) {
        loop {
            let mut batch = Batch::default();
            let has_more = self.gather(&mut batch).await;
            self.deliver(&mut batch).await;
            // Without a new cursor, the next engine only repeats some lines.
            let _ = self.directory.save(self.reader.joiner.cursor());
            self.progress.send_replace(Progress {
                sent: self.reader.joiner.last(),
                is_failing: false,
            });
            self.reporter.recover().await;
            if !has_more {
                return;
            }
        }
    }

    /// Waits for records, and encodes them until the batch is full or due. Returns false at the end of the log.
    async fn gather(&mut self, batch: &mut Batch) -> bool {
        // The number of the batch's first record, and when the batch must be sent.
        let mut due_at: Option<(u64, Instant)> = None;
        let mut lines: Vec<runtime::LogLine> = Vec::new();
        while batch.bytes < self.transport.batch_bytes()
            && batch.messages.len() < FORWARDING_BATCH_MESSAGES
        {
            let now = Instant::now();
            let is_urgent = due_at.is_some_and(|(first, _)| first <= *self.flush_to.borrow());
            let needs_idle_timer = self.transport.is_connected() || self.reporter.loss.is_some();
            let wake_at = match due_at {
                Some(_) if is_urgent => Some(now),
                Some((_, at)) => Some(at),
                None => needs_idle_timer.then(|| now + FORWARDING_IDLE),
            };
            let record = tokio::select! {
                biased;
                record = self.reader.next() => record,
                Ok(()) = self.flush_to.changed() => continue,
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {
                    if due_at.is_none() {
                        self.transport.close().await;
                    }
                    break;
                }
            };
            let has_ended = matches!(record, Ok(None));
            match record {
                Ok(Some(record)) => {
                    due_at
                        .get_or_insert((record.seq, Instant::now() + self.transport.batch_wait()));
                    if self.reader.joiner.take(record, &mut lines) > 0 {
                        let reason =
                            "log rotation removed lines before they were sent; raise `max-size`";
                        self.reporter.lose(reason.to_owned(), "").await;
                    }
                }
                Ok(None) => self.reader.joiner.finish(&mut lines),
                Err(error) => {
                    self.reporter.fail(chain(&error)).await;
                    sleep(FORWARDING_PATIENCE).await;
                }
            }
            for line in lines.drain(..) {
                self.encoder.encode(&line, batch);
            }
            if has_ended {
                return false;
            }
        }
        true
    }

    /// Sends a batch until the collector has accepted it, or has rejected it for good.
    async fn deliver(&mut self, batch: &mut Batch) {
        let began = Instant::now();
        let address = self.transport.address().to_string();
        let failure = |reason: &str| format!("cannot send to `{address}`: {reason}");
        let mut failures = 0_u32;
        while !batch.messages.is_empty() {
            let was_connected = self.transport.is_connected();
            let delay = self.transport.retry_delay(failures);
            let mut send = std::pin::pin!(self.transport.send(batch, &self.encoder, failures));
            let result = match timeout(FORWARDING_PATIENCE, &mut send).await {
                Ok(result) => result,
                Err(_) => {
                    self.progress
                        .send_modify(|progress| progress.is_failing = true);
                    self.reporter.fail(failure(NO_RESPONSE)).await;
                    send.await
                }
            };
            match result {
                Ok(()) => return,
                Err(SendError::Rejected { status, body }) => {
                    let reason = format!("`{address}` rejected lines with {status}");
                    return self.reporter.lose(reason, &body).await;
                }
                // The collector may just have restarted, or closed an idle connection.
                Err(SendError::Failed(_)) if was_connected => continue,
                Err(SendError::Failed(reason)) => {
                    self.progress
                        .send_modify(|progress| progress.is_failing = true);
                    if began.elapsed() + delay >= FORWARDING_PATIENCE {
                        self.reporter.fail(failure(&reason)).await;
                    }
                }
            }
            sleep(delay).await;
            failures = failures.saturating_add(1);
        }
    }
}
