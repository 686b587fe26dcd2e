//! gRPC between two parts of one process. It uses socket pairs, so other processes cannot connect.

use std::io;

use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::{Router, unix};

/// The server end of a private connection.
#[derive(Debug)]
pub struct InProcessServer(mpsc::Receiver<io::Result<UnixStream>>);

/// Creates a channel and its server end. The channel connects on first use, and reconnects if the connection is lost.
#[must_use]
pub fn pair() -> (Channel, InProcessServer) {
    let (ends, incoming) = mpsc::channel(1);
    let open = Box::new(move || -> unix::Opening { Box::pin(connect(ends.clone())) });
    (unix::channel(None, open), InProcessServer(incoming))
}

impl InProcessServer {
    /// Serves requests until the channel and all its clones were dropped.
    ///
    /// # Errors
    /// None in practice: no socket is accepted from the kernel.
    pub async fn serve(self, router: Router) -> Result<(), tonic::transport::Error> {
        unix::server()
            .serve_with_incoming(router, ReceiverStream::new(self.0))
            .await
    }
}

/// Creates a socket pair, and passes one end to the server.
async fn connect(ends: mpsc::Sender<io::Result<UnixStream>>) -> io::Result<UnixStream> {
    let (near, far) = UnixStream::pair()?;
    let gone = |_| io::Error::new(io::ErrorKind::NotConnected, "the serving part has ended");
    ends.send(Ok(far)).await.map_err(gone)?;
    Ok(near)
}
