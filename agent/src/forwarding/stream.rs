//! Writes to a connection, and watches for signs that the bytes have not arrived.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::transport::{Io, NO_RESPONSE};
use crate::limits::{FORWARDING_ACK_POLL, FORWARDING_RESPONSE_BYTES, FORWARDING_SILENCE};

pub(super) struct ByteStream {
    pub(super) io: Box<dyn Io>,
    /// A second handle of the socket below `io`, if that is TCP.
    tcp: Option<std::net::TcpStream>,
    /// The error that [`ByteStream::closed`] has seen.
    pub(super) error: Option<io::Error>,
    /// Whether the peer had closed its direction before anything was sent.
    pub(super) is_half_closed: bool,
}

/// Returns whether an error shows that the peer closed the connection without leaving any data unread.
pub(super) fn is_orderly_close(error: &io::Error) -> bool {
    // Linux reports a reset that follows an orderly close as a broken pipe.
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof
    )
}

impl ByteStream {
    pub(super) fn new(io: Box<dyn Io>, tcp: Option<std::net::TcpStream>) -> Self {
        Self {
            io,
            tcp,
            error: None,
            is_half_closed: false,
        }
    }

    /// Returns when the collector's host has acknowledged the bytes. A write alone also succeeds if the collector is gone.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Self { io, tcp, .. } = self;
        let writing = async {
            io.write_all(bytes).await?;
            io.flush().await
        };
        let Some(tcp) = &*tcp else {
            return writing.await;
        };
        let sending = async {
            writing.await?;
            acknowledged(tcp).await
        };
        tokio::select! {
            result = sending => result,
            () = host_is_gone(tcp) => Err(io::Error::other(NO_RESPONSE)),
        }
    }

    /// Returns when the peer has closed the connection. Cancel safe.
    pub(super) async fn closed(&mut self) {
        if self.is_half_closed {
            return std::future::pending().await;
        }
        while self.error.is_none() {
            self.error = match self.io.read(&mut [0; 256]).await {
                Ok(0) => Some(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => None,
                Err(error) => Some(error),
            };
        }
    }

    /// Fails if a new connection breaks within `time`. A load balancer accepts connections before its backend does, and a
    /// TLS server rejects a client certificate only after the handshake.
    pub(super) async fn wait_for_refusal(&mut self, time: Duration) -> io::Result<()> {
        let _ = timeout(time, self.closed()).await;
        // Simple servers such as `nc` close their own direction, but keep reading. The first write shows that.
        self.is_half_closed = self
            .error
            .take_if(|error| is_orderly_close(error))
            .is_some();
        self.error.take().map_or(Ok(()), Err)
    }

    /// Reads until the response contains `ack`.
    pub(super) async fn expect(&mut self, ack: &[u8]) -> io::Result<()> {
        let mut response: Vec<u8> = Vec::new();
        while !response.windows(ack.len()).any(|window| window == ack) {
            if response.len() > FORWARDING_RESPONSE_BYTES {
                return Err(io::Error::other("it did not acknowledge the lines"));
            }
            if self.io.read_buf(&mut response).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

async fn acknowledged(tcp: &std::net::TcpStream) -> io::Result<()> {
    for polls in 0.. {
        let is_acknowledged = !host_ops::peer::has_queued_output(tcp);
        tcp.take_error()?.map_or(Ok(()), Err)?;
        if is_acknowledged {
            break;
        }
        sleep(FORWARDING_ACK_POLL.delay(polls)).await;
    }
    Ok(())
}

/// Returns once the collector's host has stopped answering. The kernel would retry for a quarter of an hour, and its
/// `TCP_USER_TIMEOUT` would also drop a collector that is only busy, along with the lines in its buffer.
async fn host_is_gone(tcp: &std::net::TcpStream) {
    let mut silence = Duration::ZERO;
    while silence < FORWARDING_SILENCE {
        sleep(FORWARDING_SILENCE.saturating_sub(silence)).await;
        silence = host_ops::peer::unanswered_for(tcp).unwrap_or_default();
    }
}
