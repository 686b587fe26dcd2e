//! Decides when lines count as delivered, and what to do with lines that the collector refuses.
//!
//! Most protocols have no acknowledgments, and a load balancer accepts lines even if its backend is down. Lines on such a
//! connection are therefore kept until it has stayed open for a few seconds, and are sent again if it breaks earlier.
//!
//! If a batch keeps breaking new connections, it is split until one line remains. That line is skipped only if the
//! collector refuses it right after it has accepted another one, so an outage never causes a skip.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::compose_spec::log_forwarding::Forwarding;
use runtime::{LogLine, Stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::encode::{Batch, Encoder};
use super::reporter::Reporter;
use super::store::{Cursor, JobDirectory};
use super::transport::{NO_RESPONSE, SendError, Transport, Usage};
use super::worker::Progress;
use crate::limits::{
    FORWARDING_CONFIRMATION, FORWARDING_PATIENCE, FORWARDING_REFUSAL_WAIT,
    FORWARDING_SHORT_CONNECTION, FORWARDING_UNCONFIRMED_BYTES,
};

pub(super) struct Delivery {
    pub(super) transport: Transport,
    pub(super) encoder: Encoder,
    pub(super) reporter: Reporter,
    pub(super) directory: JobDirectory,
    progress: watch::Sender<Progress>,
    /// The oldest comes first.
    unconfirmed: VecDeque<Sent>,
    /// When lines were first held up, and the number of failed attempts since then.
    outage: Option<(Instant, u32)>,
}

/// A batch that may still have to be sent again.
struct Sent {
    batch: Batch,
    /// The cursor before its first line.
    start: Cursor,
    at: Instant,
}

impl Delivery {
    pub(super) fn new(
        settings: Forwarding,
        encoder: Encoder,
        reporter: Reporter,
        directory: JobDirectory,
        progress: watch::Sender<Progress>,
    ) -> Self {
        Self {
            transport: Transport::new(settings),
            encoder,
            reporter,
            directory,
            progress,
            unconfirmed: VecDeque::new(),
            outage: None,
        }
    }

    /// Sends a batch that begins at the cursor `start`, after any earlier lines whose connection has broken.
    pub(super) async fn deliver(&mut self, mut batch: Batch, start: Cursor) {
        self.forget_confirmed();
        if self.transport.is_connected() {
            let usage = self.transport.stream_usage();
            let Err(error) = self.attempt(&mut batch, Duration::ZERO).await else {
                return self.keep(batch, start);
            };
            if let Some(mut earlier) = self.take_unconfirmed(&error, usage).await {
                earlier.extend(batch.messages);
                return self.deliver_in_parts(earlier).await;
            }
        }
        match self.send(&mut batch, FORWARDING_REFUSAL_WAIT).await {
            Ok(()) => self.keep(batch, start),
            Err(_) => self.deliver_in_parts(batch).await,
        }
    }

    /// Records that the lines before a cursor have been sent. `last` is the number of the last record.
    pub(super) async fn advance(&mut self, cursor: Cursor, last: u64) {
        // The cursor includes unconfirmed lines, so that a restart of the engine repeats nothing. If it cannot be saved,
        // the next engine only repeats some lines.
        let _ = self.directory.save(cursor);
        self.progress.send_replace(Progress {
            sent: last,
            is_failing: false,
        });
        self.outage = None;
        self.reporter.recover().await;
    }

    pub(super) fn awaits_confirmation(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Returns when all lines so far count as delivered, or when their connection has broken.
    pub(super) async fn wait_for_confirmation(&mut self) {
        if let Some(newest) = self.unconfirmed.back() {
            let rest = FORWARDING_CONFIRMATION.saturating_sub(newest.at.elapsed());
            let _ = timeout(rest, self.transport.closed()).await;
        }
    }

    fn needs_confirmation(&self) -> bool {
        self.transport.stream_usage().is_some() && !self.encoder.wants_ack()
    }

    fn keep(&mut self, batch: Batch, start: Cursor) {
        if self.needs_confirmation() && !batch.messages.is_empty() {
            let at = Instant::now();
            self.unconfirmed.push_back(Sent { batch, start, at });
        }
    }

    fn forget_confirmed(&mut self) {
        let mut newer_bytes: usize = self.unconfirmed.iter().map(|sent| sent.batch.bytes).sum();
        while let Some(oldest) = self.unconfirmed.front() {
            newer_bytes -= oldest.batch.bytes;
            if oldest.at.elapsed() < FORWARDING_CONFIRMATION
                && newer_bytes < FORWARDING_UNCONFIRMED_BYTES
            {
                break;
            }
            self.unconfirmed.pop_front();
        }
    }

    /// Returns the lines that must be sent again after their connection has failed, and moves the cursor back to them.
    async fn take_unconfirmed(&mut self, error: &SendError, usage: Option<Usage>) -> Option<Batch> {
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        let start = unconfirmed.front()?.start;
        if self.has_read_all(error).await {
            return None;
        }
        let _ = self.directory.save(start);
        let mut batch = Batch::default();
        batch.extend(unconfirmed.into_iter().flat_map(|sent| sent.batch.messages));
        let doubtful = usage
            .filter(|usage| usage.opened_at.elapsed() < FORWARDING_SHORT_CONNECTION)
            .map_or(0, |usage| {
                usage.messages.saturating_sub(batch.messages.len())
            });
        if doubtful > 0 {
            let address = self.transport.address();
            let reason = format!("the connection to `{address}` broke soon after it was opened");
            self.reporter.lose(doubtful as u64, reason, "").await;
        }
        Some(batch)
    }

    /// Returns whether a connection has failed only because the collector has stopped, after it had read all lines.
    async fn has_read_all(&self, error: &SendError) -> bool {
        matches!(
            error,
            SendError::Refused {
                is_orderly: true,
                ..
            }
        ) && self.transport.has_stopped().await
    }

    /// Sends lines that have been refused once, and returns when each has been delivered or skipped.
    async fn deliver_in_parts(&mut self, batch: Batch) {
        self.progress
            .send_modify(|progress| progress.is_failing = true);
        // A load balancer without a backend also closes a connection that has no lines on it.
        let mut trial = FORWARDING_CONFIRMATION;
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            if self.send_and_confirm(&mut part, trial).await.is_ok() {
                continue;
            }
            trial = FORWARDING_REFUSAL_WAIT;
            match part.messages.len() {
                1 => self.deliver_or_skip(part).await,
                _ => parts.extend(part.split().into_iter().rev()),
            }
        }
    }

    /// Sends a refused line and a notice about it in turns, until the collector accepts one of them.
    async fn deliver_or_skip(&mut self, mut line: Batch) {
        let trial = FORWARDING_REFUSAL_WAIT;
        loop {
            let mut notice = self.notice(&line);
            let accepts_others = self.send_and_confirm(&mut notice, trial).await.is_ok();
            let Err(reason) = self.send_and_confirm(&mut line, trial).await else {
                return;
            };
            if accepts_others {
                let address = self.transport.address();
                let reason = format!(
                    "`{address}` refuses a message of {} bytes: {reason}",
                    line.bytes
                );
                return self.reporter.lose(1, reason, "").await;
            }
            self.back_off(&reason).await;
        }
    }

    fn notice(&mut self, line: &Batch) -> Batch {
        let text = format!(
            "orc: the collector has refused a message of {} bytes; see `orc logs`",
            line.bytes
        );
        let notice = LogLine {
            at_ms: api::now_ms(),
            stream: Stream::Stderr,
            bytes: text.into_bytes(),
            seq: 0,
            partial: false,
        };
        let mut batch = Batch::default();
        self.encoder.encode(&notice, &mut batch);
        batch
    }

    /// Like [`Delivery::send`], but also waits until the lines count as delivered.
    async fn send_and_confirm(&mut self, batch: &mut Batch, trial: Duration) -> Result<(), String> {
        self.send(batch, trial).await?;
        if self.needs_confirmation() && !batch.messages.is_empty() {
            let _ = timeout(FORWARDING_CONFIRMATION, self.transport.closed()).await;
        }
        match self.transport.check() {
            Err(error) if !self.has_read_all(&error).await => Err(error.into_reason()),
            _ => Ok(()),
        }
    }

    /// Sends a batch as soon as the collector is available. Returns the reason if the collector refuses it.
    async fn send(&mut self, batch: &mut Batch, trial: Duration) -> Result<(), String> {
        loop {
            match self.attempt(batch, trial).await {
                Err(SendError::Unavailable(reason)) => self.back_off(&reason).await,
                result => return result.map_err(SendError::into_reason),
            }
        }
    }

    /// Makes one attempt. Lines that the collector has rejected for good count as sent.
    async fn attempt(&mut self, batch: &mut Batch, trial: Duration) -> Result<(), SendError> {
        self.transport.check()?;
        let lines = batch.messages.len() as u64;
        if lines == 0 {
            return Ok(());
        }
        let address = self.transport.address().to_string();
        let failures = self.outage.map_or(0, |(_, failures)| failures);
        let mut send = std::pin::pin!(self.transport.send(batch, &self.encoder, failures, trial));
        let result = match timeout(trial + FORWARDING_PATIENCE, &mut send).await {
            Ok(result) => result,
            Err(_) => {
                self.progress
                    .send_modify(|progress| progress.is_failing = true);
                self.reporter.fail(cannot_send(&address, NO_RESPONSE)).await;
                send.await
            }
        };
        let Err(SendError::Rejected { status, body }) = result else {
            return result;
        };
        let reason = format!("`{address}` rejected lines with {status}");
        self.reporter.lose(lines, reason, &body).await;
        Ok(())
    }

    /// Waits before the next attempt, and reports an outage that lasts.
    async fn back_off(&mut self, reason: &str) {
        self.progress
            .send_modify(|progress| progress.is_failing = true);
        let (began, failures) = self.outage.unwrap_or((Instant::now(), 0));
        self.outage = Some((began, failures.saturating_add(1)));
        let delay = self.transport.retry_delay(failures);
        if began.elapsed() + delay >= FORWARDING_PATIENCE {
            let address = self.transport.address().to_string();
            self.reporter.fail(cannot_send(&address, reason)).await;
        }
        sleep(delay).await;
    }
}

fn cannot_send(address: &str, reason: &str) -> String {
    format!("cannot send to `{address}`: {reason}")
}
