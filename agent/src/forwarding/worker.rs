//! The loop that forwards one container's log.

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::delivery::Delivery;
use super::encode::Batch;
use super::reader::Reader;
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
    pub(super) delivery: Delivery,
    pub(super) flush_to: watch::Receiver<u64>,
}

impl Worker {
    /// Runs until the container is removed and its log is sent, or until the collector has taken nothing for too long.
    pub(super) async fn run(
        mut self,
        mut is_removed: watch::Receiver<bool>,
        mut progress: watch::Receiver<Progress>,
    ) {
        let expiry = async {
            if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
                std::future::pending::<()>().await;
            }
            loop {
                let sent = progress.borrow().sent;
                let advanced = progress.wait_for(|now| now.sent > sent);
                if !matches!(
                    tokio::time::timeout(FORWARDING_AFTER_REMOVAL, advanced).await,
                    Ok(Ok(_))
                ) {
                    return;
                }
            }
        };
        let is_complete = tokio::select! {
            () = self.forward() => true,
            () = expiry => false,
        };
        if !is_complete {
            let unsent = self.delivery.directory.unsent_records().await;
            let address = self.delivery.transport.address();
            let reason = format!("gave up sending the log of a removed container to `{address}`");
            self.delivery.reporter.lose(unsent, reason, "");
        }
        self.delivery.directory.remove();
        self.delivery.transport.close().await;
    }

    async fn forward(&mut self) {
        let mut has_more = true;
        while has_more || self.delivery.awaits_confirmation() {
            let start = self.reader.joiner.cursor();
            let mut batch = Batch::default();
            match has_more {
                true => has_more = self.gather(&mut batch).await,
                false => self.delivery.wait_for_confirmation().await,
            }
            self.delivery.deliver(batch, start).await;
            let joiner = &self.reader.joiner;
            self.delivery.advance(joiner.cursor(), joiner.last()).await;
        }
    }

    /// Waits for records, and encodes them until the batch is full or due, or the connection breaks. Returns false at the end of the log.
    async fn gather(&mut self, batch: &mut Batch) -> bool {
        // The number of the batch's first record, and when the batch must be sent.
        let mut due_at: Option<(u64, Instant)> = None;
        let mut lines: Vec<runtime::LogLine> = Vec::new();
        while batch.bytes < self.delivery.transport.batch_bytes()
            && batch.messages.len() < FORWARDING_BATCH_MESSAGES
        {
            let now = Instant::now();
            let is_urgent = due_at.is_some_and(|(first, _)| first <= *self.flush_to.borrow());
            let needs_idle_timer = self.delivery.transport.is_connected();
            let wake_at = match due_at {
                Some(_) if is_urgent => Some(now),
                Some((_, at)) => Some(at),
                None => needs_idle_timer.then(|| now + FORWARDING_IDLE),
            };
            let record = tokio::select! {
                biased;
                record = self.reader.next() => record,
                Ok(()) = self.flush_to.changed() => continue,
                () = self.delivery.transport.closed() => break,
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {
                    if due_at.is_none() {
                        self.delivery.transport.close().await;
                    }
                    break;
                }
            };
            let has_ended = matches!(record, Ok(None));
            match record {
                Ok(Some(record)) => {
                    due_at.get_or_insert((
                        record.seq,
                        Instant::now() + self.delivery.transport.batch_wait(),
                    ));
                    let missing = self.reader.joiner.take(record, &mut lines);
                    if missing > 0 {
                        let reason =
                            "log rotation removed lines before they were sent; raise `max-size`";
                        self.delivery.reporter.lose(missing, reason.to_owned(), "");
                    }
                }
                Ok(None) => self.reader.joiner.finish(&mut lines),
                Err(error) => {
                    self.delivery.reporter.fail(chain(&error)).await;
                    sleep(FORWARDING_PATIENCE).await;
                }
            }
            for line in lines.drain(..) {
                self.delivery.encoder.encode(&line, batch);
            }
            if has_ended {
                return false;
            }
        }
        true
    }
}
