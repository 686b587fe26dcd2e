//! Writes to a connection, and watches for signs that the bytes have not arrived.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::transport::{Io, NO_RESPONSE};
use crate::limits::{
    FORWARDING_ACK_POLL, FORWARDING_REFUSAL_WAIT, FORWARDING_RESPONSE_BYTES, FORWARDING_SILENCE,
};

/// The key of Fluentd's acknowledgment in MessagePack, and more than the size of a whole one.
const ACK_KEY: &[u8] = b"\xa3ack";
const ACK_BYTES: usize = 64;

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

    /// Fails if [`ByteStream::closed`] has seen a new connection break. A load balancer accepts connections before its
    /// backend does, and a TLS server rejects a client certificate only after the handshake.
    pub(super) async fn check_for_refusal(&mut self) -> io::Result<()> {
        // Simple servers such as `nc` close their own direction, but keep reading. The first write shows that.
        self.is_half_closed = self
            .error
            .take_if(|error| is_orderly_close(error))
            .is_some();
        if self.is_half_closed {
            // A peer that closes both directions may need a moment for the second one, and discards lines until then.
            sleep(FORWARDING_REFUSAL_WAIT).await;
        }
        self.error.take().map_or(Ok(()), Err)
    }

    /// Reads until the response contains `last`, the acknowledgment of the last of so many messages. Returns how many
    /// acknowledgments are missing before it.
    pub(super) async fn read_acks(&mut self, last: &[u8], messages: usize) -> io::Result<usize> {
        let mut response: Vec<u8> = Vec::new();
        let count = |response: &[u8], text: &[u8]| {
            response
                .windows(text.len())
                .filter(|window| *window == text)
                .count()
        };
        while count(&response, last) == 0 {
            if response.len() > FORWARDING_RESPONSE_BYTES + messages * ACK_BYTES {
                return Err(io::Error::other("it did not acknowledge the lines"));
            }
            response.reserve(FORWARDING_RESPONSE_BYTES);
            if self.io.read_buf(&mut response).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(messages.saturating_sub(count(&response, ACK_KEY)))
    }
}

async fn acknowledged(tcp: &std::net::TcpStream) -> io::Result<()> {
    for polls in 0.. {
        let is_acknowledged = !host_ops::socket::has_queued_output(tcp);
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
