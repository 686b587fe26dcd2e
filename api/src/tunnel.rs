//! Carries a TCP connection in the messages of `Node.Forward`. Both ends use this.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::limits::CHUNK_BYTES;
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
                () = outgoing.closed() => return Err(lost()),
            };
            outgoing.send(part).await.map_err(|_| lost())?;
            if count == 0 {
                return Ok(());
            }
        }
    };
    let receive = async {
        while let Ok(Some(part)) = incoming.message().await {
            match part.data.is_empty() {
                true => return writer.shutdown().await,
                false => writer.write_all(&part.data).await?,
            }
        }
        Err(lost())
    };
    // The last words of the other end come before the news of its loss.
    let result = tokio::try_join!(biased; receive, send);
    if result.is_err() {
        socket.set_zero_linger()?;
    }
    result.map(drop)
}
