//! Makes single attempts to send a batch, and classifies their failures.

use std::io;
use std::time::Duration;

use cluster::compose_spec::log_forwarding::{Address, Forwarding, Protocol};
use outbound::CONNECT_TIMEOUT;
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{UdpSocket, UnixDatagram};
use tokio::time::{Instant, sleep, timeout};
use units::Backoff;

use super::connect::connect;
use super::encode::{Batch, Encoder};
use super::http;
use super::stream::{ByteStream, is_orderly_close};
use super::timing::Timing;
use crate::limits::{
    FORWARDING_BATCH_BYTES, FORWARDING_CONFIRMATION, FORWARDING_DATAGRAM_BURST, FORWARDING_FLUSH,
    FORWARDING_IDLE, FORWARDING_LOKI_BATCH_BYTES, FORWARDING_LOKI_BATCH_WAIT,
    FORWARDING_NEW_CONNECTION, FORWARDING_REACTION, FORWARDING_REFUSAL_WAIT, FORWARDING_RETRY,
    FORWARDING_TIMEOUT,
};

pub(super) const NO_RESPONSE: &str = "it does not respond";

pub(super) enum SendError {
    /// The collector takes no lines at the moment.
    Unavailable(String),
    /// The peer has closed a new connection after a timeout, before anything was sent.
    ClosedUnused(String),
    /// An HTTP request has failed. Usually the collector is unavailable, but one of the lines may be the reason.
    Failed(String),
    /// The collector has closed the connection, or has refused the batch. One of the lines may be the reason.
    Refused {
        reason: String,
        /// Whether the peer had read all earlier lines.
        is_orderly: bool,
    },
    /// The collector has dropped some of the lines for good.
    Rejected {
        lines: usize,
        /// The rest of a sentence about the collector.
        reason: String,
        /// The collector's own words, which may quote a line.
        detail: String,
    },
}

impl From<io::Error> for SendError {
    fn from(error: io::Error) -> Self {
        Self::Unavailable(reason_of(&error))
    }
}

impl SendError {
    pub(super) fn into_reason(self) -> String {
        match self {
            Self::Unavailable(reason)
            | Self::ClosedUnused(reason)
            | Self::Failed(reason)
            | Self::Refused { reason, .. }
            | Self::Rejected { reason, .. } => reason,
        }
    }

    pub(super) fn failed(error: &io::Error) -> Self {
        Self::Failed(reason_of(error))
    }

    /// Classifies an error that has followed a write.
    fn after_write(error: io::Error) -> Self {
        let is_orderly = is_orderly_close(&error);
        let is_refused = is_orderly
            || error.kind() == io::ErrorKind::ConnectionReset
            || Errno::from_io_error(&error) == Some(Errno::MSGSIZE);
        let reason = reason_of(&error);
        match is_refused {
            true => Self::Refused { reason, is_orderly },
            false => Self::Unavailable(reason),
        }
    }
}

fn reason_of(error: &io::Error) -> String {
    match is_orderly_close(error) {
        true => "it closed the connection".to_owned(),
        false => outbound::Failure::of(error, "the collector").reason,
    }
}

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Io for T {}

pub(super) enum Connection {
    Datagrams(Datagrams),
    Stream(ByteStream),
    Http(http::Connection),
}

pub(super) enum Datagrams {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

pub(super) struct Transport {
    settings: Forwarding,
    connection: Option<Connection>,
    /// When the latest connection was opened, even if it has been closed since.
    opened_at: Instant,
    /// When the latest write has ended or failed.
    written_at: Instant,
}

impl Transport {
    pub(super) fn new(settings: Forwarding) -> Self {
        Self {
            settings,
            connection: None,
            opened_at: Instant::now(),
            written_at: Instant::now(),
        }
    }

    pub(super) fn address(&self) -> &Address {
        &self.settings.address
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Returns whether the connection is a stream, on which a write does not show that lines have arrived.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.connection, Some(Connection::Stream(_)))
    }

    /// Returns the times of the latest connection.
    pub(super) fn timing(&self) -> Timing {
        Timing {
            age: self.opened_at.elapsed(),
            idle: self.written_at.elapsed(),
        }
    }

    pub(super) fn batch_bytes(&self) -> usize {
        let most = match self.settings.protocol {
            Protocol::Loki(_) => FORWARDING_LOKI_BATCH_BYTES,
            _ => FORWARDING_BATCH_BYTES,
        };
        self.settings
            .tuning
            .batch_bytes
            .unwrap_or(most)
            .clamp(1, most)
    }

    pub(super) fn batch_wait(&self) -> Duration {
        let default = match self.settings.protocol {
            Protocol::Loki(_) => FORWARDING_LOKI_BATCH_WAIT,
            _ => Duration::ZERO,
        };
        self.settings.tuning.batch_wait.unwrap_or(default)
    }

    pub(super) fn retry_delay(&self, failures: u32) -> Duration {
        let tuning = &self.settings.tuning;
        let ms = |time: Option<Duration>| u64::try_from(time?.as_millis()).ok();
        let first_ms = ms(tuning.first_retry)
            .unwrap_or(0)
            .max(FORWARDING_RETRY.first_ms);
        let longest_ms = ms(tuning.longest_retry).unwrap_or(FORWARDING_RETRY.longest_ms);
        let backoff = Backoff {
            first_ms,
            longest_ms: longest_ms.max(first_ms),
        };
        backoff.delay(failures)
    }

    fn take_young_connection(&mut self) -> Option<Connection> {
        let settings = &self.settings;
        // Nothing else would show that a name has a new address, or that a port leads to a new container.
        let udp_max_age = matches!(settings.address, Address::Udp(_)).then_some(FORWARDING_IDLE);
        let longest_age = settings.tuning.connection_age.or(udp_max_age);
        // A younger connection could not show that a load balancer has no backend.
        let longest_age = longest_age.map(|age| age.max(FORWARDING_NEW_CONNECTION));
        let is_young = longest_age.is_none_or(|age| self.opened_at.elapsed() < age);
        self.connection.take().filter(|_| is_young)
    }

    /// Makes one attempt, after which `batch` has the messages that must be sent again. A failure closes the connection.
    /// A new stream must stay open for `wait_before_write` before it gets the batch.
    pub(super) async fn send(
        &mut self,
        batch: &mut Batch,
        encoder: &Encoder,
        failures: u32,
        wait_before_write: Duration,
    ) -> Result<(), SendError> {
        let kept = self.take_young_connection();
        let is_new = kept.is_none();
        let mut connection = match kept {
            Some(kept) => kept,
            None => self.open(failures, wait_before_write).await?,
        };
        let settings = &self.settings;
        // A stream to a slow collector is not given up, because each new connection would repeat the batch's beginning.
        let default_limit = match connection {
            Connection::Stream(_) => Duration::MAX,
            _ => FORWARDING_TIMEOUT,
        };
        let mut missing = 0;
        let sending = async {
            match &mut connection {
                Connection::Datagrams(socket) => socket
                    .send(batch, is_new)
                    .await
                    .map_err(SendError::after_write),
                Connection::Http(client) => {
                    client
                        .post(encoder.loki_request(batch), batch.messages.len())
                        .await
                }
                Connection::Stream(stream) => {
                    // The lines cannot be the reason if the peer had closed the connection before it got any.
                    let classify = match is_new && stream.is_half_closed {
                        true => SendError::from,
                        false => SendError::after_write,
                    };
                    let (bytes, ack) = encoder.stream_bytes(batch);
                    stream.send(&bytes).await.map_err(classify)?;
                    let Some(ack) = ack else { return Ok(()) };
                    let limit = settings.tuning.ack_timeout.unwrap_or(FORWARDING_TIMEOUT);
                    let acks = timeout(limit, stream.read_acks(&ack, batch.messages.len())).await;
                    missing = acks.map_err(no_ack)?.map_err(classify)?;
                    Ok(())
                }
            }
        };
        let limit = settings.tuning.timeout.unwrap_or(default_limit);
        let sent = timeout(limit, sending).await;
        self.written_at = Instant::now();
        sent.map_err(no_response)??;
        self.connection = Some(connection);
        match missing {
            0 => Ok(()),
            lines => Err(SendError::Rejected {
                lines,
                reason: "did not acknowledge lines".to_owned(),
                detail: String::new(),
            }),
        }
    }

    /// Returns when the collector has closed a stream. Cancel safe.
    pub(super) async fn closed(&mut self) {
        match &mut self.connection {
            Some(Connection::Stream(stream)) => stream.closed().await,
            _ => std::future::pending().await,
        }
    }

    /// Fails, and drops the connection, if [`Transport::closed`] has returned.
    pub(super) fn take_close_error(&mut self) -> Result<(), SendError> {
        if let Some(Connection::Stream(stream)) = &mut self.connection
            && let Some(error) = stream.error.take()
        {
            self.connection = None;
            return Err(SendError::after_write(error));
        }
        Ok(())
    }

    /// Returns whether the collector's port is closed. A load balancer's stays open when its backend is gone.
    pub(super) async fn has_stopped(&self) -> bool {
        // A server that stops may close its connections before its port.
        sleep(FORWARDING_REFUSAL_WAIT).await;
        let attempt = timeout(FORWARDING_CONFIRMATION, connect(&self.settings, 0)).await;
        let closed = [io::ErrorKind::ConnectionRefused, io::ErrorKind::NotFound];
        matches!(attempt, Ok(Err(error)) if closed.contains(&error.kind()))
    }

    /// Connects, and fails if the peer closes a stream within `wait`.
    async fn open(&mut self, failures: u32, wait: Duration) -> Result<Connection, SendError> {
        let connecting = timeout(CONNECT_TIMEOUT, connect(&self.settings, failures));
        let mut connection = connecting.await.map_err(no_response)??;
        self.opened_at = Instant::now();
        if let Connection::Stream(stream) = &mut connection {
            let _ = timeout(wait, stream.closed()).await;
            let is_timeout = self.opened_at.elapsed() >= FORWARDING_REACTION;
            if let Some(error) = stream.error.take_if(|_| is_timeout) {
                return Err(SendError::ClosedUnused(reason_of(&error)));
            }
            stream.check_for_refusal().await?;
        }
        Ok(connection)
    }

    pub(super) async fn close(&mut self) {
        if let Some(Connection::Stream(mut stream)) = self.connection.take() {
            // Servers log an error if TLS ends without a notice.
            let _ = timeout(FORWARDING_FLUSH, stream.io.shutdown()).await;
        }
    }
}

/// Fluentd drops a message that is too large without any answer.
fn no_ack(_: tokio::time::error::Elapsed) -> SendError {
    SendError::Refused {
        reason: "it does not acknowledge the lines".to_owned(),
        is_orderly: false,
    }
}

fn no_response(_: tokio::time::error::Elapsed) -> SendError {
    SendError::Unavailable(NO_RESPONSE.to_owned())
}

impl Datagrams {
    async fn send(&self, batch: &mut Batch, mut is_new: bool) -> io::Result<()> {
        let mut burst = 0;
        while let Some(message) = batch.messages.front() {
            match self {
                Self::Unix(socket) => _ = socket.send(&message.bytes).await?,
                Self::Udp(socket) => {
                    socket.send(&message.bytes).await?;
                    // UDP has no flow control, so a backlog would overflow the collector's receive buffer.
                    burst += message.bytes.len().max(1 << 10);
                    if std::mem::take(&mut is_new) {
                        sleep(FORWARDING_REFUSAL_WAIT).await;
                    } else if burst >= FORWARDING_DATAGRAM_BURST {
                        burst = 0;
                        sleep(Duration::from_millis(1)).await;
                    }
                    // A host answers with an ICMP error if nothing listens on the port.
                    socket.take_error()?.map_or(Ok(()), Err)?;
                }
            }
            batch.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
