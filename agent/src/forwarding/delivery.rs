//! Decides when lines count as delivered, and what to do with lines that the collector refuses.
//!
//! Most protocols have no acknowledgments, and a load balancer accepts lines even if its backend is down. Lines on such a
//! connection are therefore kept until it is too old for that, and are sent again if it breaks earlier. The next connection
//! first stays unused. If that one is closed too, the lines are not the reason, and `timing` tells an outage from an idle
//! timeout.
//!
//! If a batch keeps being refused, it is split until one line remains. That line is skipped only if the
//! collector refuses it right after it has accepted another one, so an outage never causes a skip.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::compose_spec::log_forwarding::Forwarding;
use runtime::{LogLine, Stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::encode::{Batch, Encoder};
use super::reporter::Reporter;
use super::store::{Cursor, JobDirectory};
use super::timing::{PeerTimeout, Timing};
use super::transport::{NO_RESPONSE, SendError, Transport};
use super::worker::Progress;
use crate::limits::{
    FORWARDING_ATTEMPTS, FORWARDING_CONFIRMATION, FORWARDING_NEW_CONNECTION, FORWARDING_PATIENCE,
    FORWARDING_REACTION, FORWARDING_REFUSAL_WAIT, FORWARDING_UNCONFIRMED_BYTES,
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
    /// Set once the peer has shown that it closes idle connections.
    idle_timeout: Option<PeerTimeout>,
}

/// A batch that may still have to be sent again.
struct Sent {
    batch: Batch,
    /// The cursor before its first line.
    start: Cursor,
    /// When it counts as delivered if its connection is still open.
    confirmed_at: Instant,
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
            idle_timeout: None,
        }
    }

    /// Sends a batch that begins at the cursor `start`, after any earlier lines whose connection has broken.
    pub(super) async fn deliver(&mut self, mut batch: Batch, start: Cursor) {
        self.forget_confirmed();
        if self.transport.is_connected() {
            let Err(error) = self.attempt(&mut batch, Duration::ZERO).await else {
                return self.keep_until_confirmed(batch, start);
            };
            let timing = self.transport.timing();
            let unconfirmed = std::mem::take(&mut self.unconfirmed);
            if let Some(start) = unconfirmed.front().map(|sent| sent.start)
                && !self.has_read_all(&error, timing).await
            {
                let _ = self.directory.save(start);
                let mut all = Batch::default();
                all.extend(unconfirmed.into_iter().flat_map(|sent| sent.batch.messages));
                all.extend(batch.messages);
                return self
                    .send_again(all, start, probe_time(&error, timing))
                    .await;
            }
        }
        let sending = self.send(&mut batch, FORWARDING_REFUSAL_WAIT, FORWARDING_ATTEMPTS);
        match sending.await {
            Ok(()) => self.keep_until_confirmed(batch, start),
            Err(error) => {
                let wait = probe_time(&error, self.transport.timing());
                self.send_again(batch, start, wait).await;
            }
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
            let _ = timeout_at(newest.confirmed_at, self.transport.closed()).await;
        }
    }

    fn needs_confirmation(&self) -> bool {
        self.transport.is_stream() && !self.encoder.wants_ack()
    }

    fn keep_until_confirmed(&mut self, batch: Batch, start: Cursor) {
        if self.needs_confirmation() && !batch.messages.is_empty() {
            let rest = FORWARDING_NEW_CONNECTION.saturating_sub(self.transport.timing().age);
            self.unconfirmed.push_back(Sent {
                batch,
                start,
                confirmed_at: Instant::now() + rest.max(FORWARDING_CONFIRMATION),
            });
        }
    }

    fn forget_confirmed(&mut self) {
        let mut newer_bytes: usize = self.unconfirmed.iter().map(|sent| sent.batch.bytes).sum();
        while let Some(oldest) = self.unconfirmed.front() {
            newer_bytes -= oldest.batch.bytes;
            if Instant::now() < oldest.confirmed_at && newer_bytes < FORWARDING_UNCONFIRMED_BYTES {
                break;
            }
            self.unconfirmed.pop_front();
        }
    }

    /// Returns whether the collector had read all lines when it closed a connection, because it was idle or has stopped.
    async fn has_read_all(&self, error: &SendError, timing: Timing) -> bool {
        let SendError::Refused { is_orderly, .. } = *error else {
            return false;
        };
        self.idle_timeout
            .is_some_and(|timeout| timeout.matches(timing.idle))
            || is_orderly && self.transport.has_stopped().await
    }

    /// Sends lines that have failed once, and returns when each has been accepted or skipped.
    async fn send_again(&mut self, batch: Batch, start: Cursor, mut wait: Duration) {
        self.progress
            .send_modify(|progress| progress.is_failing = true);
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            if part.messages.is_empty() {
                continue;
            }
            let sent = self
                .send_and_watch(&mut part, wait, FORWARDING_ATTEMPTS)
                .await;
            wait = FORWARDING_CONFIRMATION;
            let Err(reason) = sent else {
                self.keep_until_confirmed(part, start);
                continue;
            };
            let address = self.transport.address().to_string();
            self.reporter.fail(cannot_send(&address, &reason)).await;
            if part.messages.len() > 1 {
                parts.extend(part.split().into_iter().rev());
                continue;
            }
            self.deliver_or_skip(part, start, reason).await;
            // The cause has been found, so the rest can go together.
            let mut rest = Batch::default();
            rest.extend(parts.drain(..).rev().flat_map(|part| part.messages));
            parts.push(rest);
        }
    }

    /// Sends a line that was just refused and a notice about it in turns, until the collector accepts one of them.
    async fn deliver_or_skip(&mut self, mut line: Batch, start: Cursor, mut reason: String) {
        let wait = FORWARDING_CONFIRMATION;
        loop {
            let mut notice = self.notice(&line);
            let accepts_others = self.send_and_watch(&mut notice, wait, 1).await.is_ok();
            if !accepts_others {
                self.back_off(&reason).await;
            }
            match self
                .send_and_watch(&mut line, wait, FORWARDING_ATTEMPTS)
                .await
            {
                Ok(()) => return self.keep_until_confirmed(line, start),
                Err(latest) => reason = latest,
            }
            if accepts_others {
                let address = self.transport.address();
                let reason = format!(
                    "`{address}` refuses a message of {} bytes: {reason}",
                    line.bytes
                );
                return self.reporter.lose(1, reason, "");
            }
        }
    }

    fn notice(&mut self, line: &Batch) -> Batch {
        let text = format!(
            "orc: the collector has refused a message of {} bytes; see `orc logs`",
            line.bytes
        );
        let message = line.messages.front();
        let notice = LogLine {
            at_ms: message.map_or(0, |message| message.at_ms),
            // Loki can fail for one stream only.
            stream: message.map_or(Stream::Stderr, |message| message.stream),
            bytes: text.into_bytes(),
            seq: 0,
            partial: false,
        };
        let mut batch = Batch::default();
        self.encoder.encode(&notice, &mut batch);
        batch
    }

    /// Like [`Delivery::send`], but also watches whether the connection survives the lines. Returns the reason if the lines
    /// may have caused a failure.
    async fn send_and_watch(
        &mut self,
        batch: &mut Batch,
        mut wait: Duration,
        attempts: u32,
    ) -> Result<(), String> {
        let mut peer_timeout: Option<PeerTimeout> = None;
        loop {
            let sent = self.send(batch, wait, attempts).await;
            let is_sent = sent.is_ok();
            if is_sent && self.needs_confirmation() {
                let time = peer_timeout.map_or(Duration::ZERO, PeerTimeout::latest);
                let _ = timeout(time.max(FORWARDING_CONFIRMATION), self.transport.closed()).await;
            }
            let Err(error) = sent.and_then(|()| self.transport.take_close_error()) else {
                return Ok(());
            };
            let timing = self.transport.timing();
            if let SendError::ClosedUnused(_) = error {
                wait = peer_timeout.insert(PeerTimeout(timing.age)).write_delay();
            }
            let is_outage = peer_timeout.is_some_and(|timeout| timeout.matches(timing.age));
            if is_sent && !is_outage {
                let idle_timeout = peer_timeout.filter(|timeout| timeout.matches(timing.idle));
                self.idle_timeout = idle_timeout.or(self.idle_timeout);
                if self.has_read_all(&error, timing).await {
                    self.unconfirmed.clear();
                    return Ok(());
                }
            }
            self.give_up_earlier_parts(timing);
            match is_outage {
                true => self.back_off(&error.into_reason()).await,
                false => return Err(error.into_reason()),
            }
        }
    }

    /// Drops the accepted parts of a split batch after their connection has broken, because sending them again might never
    /// end. They have arrived if the peer was reacting to a later line.
    fn give_up_earlier_parts(&mut self, timing: Timing) {
        self.forget_confirmed();
        let parts = self.unconfirmed.drain(..);
        let lines: usize = parts.map(|sent| sent.batch.messages.len()).sum();
        if timing.idle >= FORWARDING_REACTION {
            let address = self.transport.address();
            let reason = format!("the connections to `{address}` keep breaking");
            self.reporter.lose(lines as u64, reason, "");
        }
    }

    /// Sends a batch as soon as the collector is available. A new stream must first stay open for `wait`, and an HTTP request
    /// gets so many `attempts`.
    async fn send(
        &mut self,
        batch: &mut Batch,
        mut wait: Duration,
        mut attempts: u32,
    ) -> Result<(), SendError> {
        loop {
            let reason = match self.attempt(batch, wait).await {
                Err(SendError::Unavailable(reason)) => reason,
                Err(SendError::Failed(reason)) if attempts > 1 => {
                    attempts -= 1;
                    reason
                }
                result => return result,
            };
            self.back_off(&reason).await;
            // A long wait is only needed to find an outage that the peer hides.
            wait = wait.min(FORWARDING_CONFIRMATION);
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
            .lose(lines as u64, format!("`{address}` {reason}"), &detail);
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

/// Returns how long the connection after a failed one stays unused.
fn probe_time(error: &SendError, timing: Timing) -> Duration {
    match error {
        SendError::Refused { .. } => timing.probe_time(),
        _ => FORWARDING_CONFIRMATION,
    }
}

fn cannot_send(address: &str, reason: &str) -> String {
    format!("cannot send to `{address}`: {reason}")
}
