//! Carries a TCP connection in the messages of `Node.Forward`. Both ends use this.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::limits::{CHUNK_BYTES, LAST_BYTES};
use crate::node::ForwardPart;

/// Creates the way for the messages to the other end.
#[must_use]
pub fn channel() -> (mpsc::Sender<ForwardPart>, mpsc::Receiver<ForwardPart>) {
    mpsc::channel(2)
}

/// Copies both directions until each has ended.
///
/// # Errors
/// Fails if the socket or the other end is lost. The socket is reset then, so that its peer does not take a part for the whole.
pub async fn join(
    mut socket: TcpStream,
    incoming: &mut Streaming<ForwardPart>,
    outgoing: &mpsc::Sender<ForwardPart>,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let lost = || io::Error::from(io::ErrorKind::ConnectionReset);
    let (mut reader, mut writer) = socket.split();
    let send = async {
        loop {
            let mut part = ForwardPart::default();
            part.data.reserve(CHUNK_BYTES);
            let count = tokio::select! {
                count = reader.read_buf(&mut part.data) => count?,
                () = outgoing.closed() => break,
            };
            match outgoing.send(part).await {
                Ok(()) if count == 0 => return Ok(()),
                Ok(()) => {}
                Err(_) => break,
            }
        }
        // The other end may have answered before it left.
        tokio::time::sleep(LAST_BYTES).await;
        Err(lost())
    };
    let receive = async {
        while let Ok(Some(part)) = incoming.message().await {
            // A peer that has closed may have said why, so the other direction continues.
            if part.data.is_empty() || writer.write_all(&part.data).await.is_err() {
                let _ = writer.shutdown().await;
                return Ok(());
            }
        }
        Err(lost())
    };
    let result = tokio::try_join!(receive, send);
    if result.is_err() {
        socket.set_zero_linger()?;
    }
    result.map(drop)
}
