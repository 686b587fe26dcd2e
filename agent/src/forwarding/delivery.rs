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
use super::transport::{ConnectionHistory, NO_RESPONSE, SendError, Transport};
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
    /// When the last connection broke if it was short, and its confirmed lines that have not been counted as lost.
    short_connection: Option<(Instant, usize)>,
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
            short_connection: None,
        }
    }

    /// Sends a batch that begins at the cursor `start`, after any earlier lines whose connection has broken.
    pub(super) async fn deliver(&mut self, mut batch: Batch, start: Cursor) {
        self.forget_confirmed();
        if self.transport.is_connected() {
            let history = self.transport.stream_history();
            let Err(error) = self.attempt(&mut batch, Duration::ZERO).await else {
                return self.keep_until_confirmed(batch, start);
            };
            if let Some(mut earlier) = self.take_unconfirmed(&error, history).await {
                earlier.extend(batch.messages);
                return self.deliver_in_parts(earlier).await;
            }
        }
        match self.send(&mut batch, FORWARDING_REFUSAL_WAIT).await {
            Ok(()) => self.keep_until_confirmed(batch, start),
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
        self.transport.stream_history().is_some() && !self.encoder.wants_ack()
    }

    fn keep_until_confirmed(&mut self, batch: Batch, start: Cursor) {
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
    async fn take_unconfirmed(
        &mut self,
        error: &SendError,
        history: Option<ConnectionHistory>,
    ) -> Option<Batch> {
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        let start = unconfirmed.front()?.start;
        if self.has_read_all(error).await {
            return None;
        }
        let _ = self.directory.save(start);
        let mut batch = Batch::default();
        batch.extend(unconfirmed.into_iter().flat_map(|sent| sent.batch.messages));
        if let Some(history) = history {
            self.count_doubtful(history, batch.messages.len()).await;
        }
        Some(batch)
    }

    /// Counts the confirmed lines of a short connection as possibly lost if the one before it was short too. A single one
    /// usually means that the collector has restarted.
    async fn count_doubtful(&mut self, history: ConnectionHistory, resent: usize) {
        let earlier = self.short_connection.take();
        if history.opened_at.elapsed() >= FORWARDING_SHORT_CONNECTION {
            return;
        }
        let mut lines = history.messages.saturating_sub(resent);
        if let Some((ended_at, uncounted)) = earlier
            && history.opened_at < ended_at + FORWARDING_SHORT_CONNECTION
            && lines > 0
        {
            let address = self.transport.address();
            let reason = format!("the connections to `{address}` keep breaking");
            let total = uncounted + std::mem::take(&mut lines);
            self.reporter.lose(total as u64, reason, "").await;
        }
        self.short_connection = Some((Instant::now(), lines));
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
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            let Err(reason) = self.send_and_confirm(&mut part).await else {
                continue;
            };
            let address = self.transport.address().to_string();
            self.reporter.fail(cannot_send(&address, &reason)).await;
            if part.messages.len() > 1 {
                parts.extend(part.split().into_iter().rev());
                continue;
            }
            self.deliver_or_skip(part, reason).await;
            // The cause has been found, so the rest can go together.
            let mut rest = Batch::default();
            rest.extend(parts.drain(..).rev().flat_map(|part| part.messages));
            parts.push(rest);
        }
    }

    /// Sends a line that was just refused and a notice about it in turns, until the collector accepts one of them.
    async fn deliver_or_skip(&mut self, mut line: Batch, mut reason: String) {
        loop {
            let mut notice = self.notice(&line);
            let accepts_others = self.send_and_confirm(&mut notice).await.is_ok();
            if !accepts_others {
                self.back_off(&reason).await;
            }
            match self.send_and_confirm(&mut line).await {
                Ok(()) => return,
                Err(latest) => reason = latest,
            }
            if accepts_others {
                let address = self.transport.address();
                let reason = format!(
                    "`{address}` refuses a message of {} bytes: {reason}",
                    line.bytes
                );
                return self.reporter.lose(1, reason, "").await;
            }
        }
    }

    fn notice(&mut self, line: &Batch) -> Batch {
        let text = format!(
            "orc: the collector has refused a message of {} bytes; see `orc logs`",
            line.bytes
        );
        let notice = LogLine {
            at_ms: line.messages.front().map_or(0, |message| message.at_ms),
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
    async fn send_and_confirm(&mut self, batch: &mut Batch) -> Result<(), String> {
        // A load balancer without a backend closes an empty connection too, so the long wait keeps lines from being blamed.
        self.send(batch, FORWARDING_CONFIRMATION).await?;
        if self.needs_confirmation() && !batch.messages.is_empty() {
            let _ = timeout(FORWARDING_CONFIRMATION, self.transport.closed()).await;
        }
        match self.transport.take_close_error() {
            Err(error) if !self.has_read_all(&error).await => Err(error.into_reason()),
            _ => Ok(()),
        }
    }

    /// Sends a batch as soon as the collector is available. Returns the reason if the collector refuses it.
    async fn send(&mut self, batch: &mut Batch, wait_before_write: Duration) -> Result<(), String> {
        loop {
            match self.attempt(batch, wait_before_write).await {
                Err(SendError::Unavailable(reason)) => self.back_off(&reason).await,
                result => return result.map_err(SendError::into_reason),
            }
        }
    }

    /// Makes one attempt. Lines that the collector has rejected for good count as sent.
    async fn attempt(
        &mut self,
        batch: &mut Batch,
        wait_before_write: Duration,
    ) -> Result<(), SendError> {
        self.transport.take_close_error()?;
        if batch.messages.is_empty() {
            return Ok(());
        }
        let address = self.transport.address().to_string();
        let failures = self.outage.map_or(0, |(_, failures)| failures);
        let mut send =
            std::pin::pin!(
                self.transport
                    .send(batch, &self.encoder, failures, wait_before_write)
            );
        let result = match timeout(wait_before_write + FORWARDING_PATIENCE, &mut send).await {
            Ok(result) => result,
            Err(_) => {
                self.progress
                    .send_modify(|progress| progress.is_failing = true);
                self.reporter.fail(cannot_send(&address, NO_RESPONSE)).await;
                send.await
            }
        };
        let Err(SendError::Rejected {
            lines,
            reason,
            detail,
        }) = result
        else {
            return result;
        };
        self.reporter
            .lose(lines as u64, format!("`{address}` {reason}"), &detail)
            .await;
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
