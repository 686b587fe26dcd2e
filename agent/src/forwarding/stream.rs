//! Writes to a connection, and watches for signs that the bytes have not arrived.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::transport::{Io, NO_RESPONSE};
use crate::limits::{
    FORWARDING_ACK_POLL, FORWARDING_REFUSAL_WAIT, FORWARDING_RESPONSE_BYTES, FORWARDING_SILENCE,
};

pub(super) struct ByteStream {
    pub(super) io: Box<dyn Io>,
    /// A second handle of the socket below `io`, if that is TCP.
    pub(super) tcp: Option<std::net::TcpStream>,
}

impl ByteStream {
    /// Returns when the collector's host has acknowledged the bytes. A write alone also succeeds if the collector is gone.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Self { io, tcp } = self;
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

    /// Fails if a new connection breaks at once. A port forwarder accepts connections before its backend does, and a TLS
    /// server rejects a client certificate only after the handshake.
    pub(super) async fn wait_for_refusal(&mut self) -> io::Result<()> {
        let watch = async {
            while self.io.read(&mut [0; 256]).await? > 0 {}
            // Simple servers such as `nc` close their own direction, but keep reading.
            sleep(FORWARDING_REFUSAL_WAIT).await;
            Ok::<(), io::Error>(())
        };
        timeout(FORWARDING_REFUSAL_WAIT, watch)
            .await
            .unwrap_or(Ok(()))?;
        let error = self.tcp.as_ref().map(std::net::TcpStream::take_error);
        error.transpose()?.flatten().map_or(Ok(()), Err)
    }

    /// Reads until the response contains `ack`.
    pub(super) async fn expect(&mut self, ack: &[u8]) -> io::Result<()> {
        let mut response: Vec<u8> = Vec::new();
        while !response.windows(ack.len()).any(|window| window == ack) {
            if response.len() > FORWARDING_RESPONSE_BYTES
                || self.io.read_buf(&mut response).await? == 0
            {
                return Err(io::Error::other("it did not acknowledge the lines"));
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
