//! Counts and limits the connections to a socket. The engine exits when it has no clients, and unused connections
//! cannot exhaust its file descriptors.

use std::io;
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::{Connected, UdsConnectInfo};

use crate::connection::Connection;
use crate::limits::MAX_CLIENTS;

type Client = Connection<UnixStream, UdsConnectInfo>;

/// The delay before the next attempt after a connection could not be accepted, for example because no file descriptor
/// was free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The connections to one socket. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Clients {
    count: watch::Sender<usize>,
}

impl Clients {
    /// Returns a receiver for the number of connections.
    #[must_use]
    pub fn count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    /// Counts a connection until it is closed. Returns `None` if there are too many.
    fn admit(&self, stream: UnixStream) -> Option<Client> {
        let admitted = self.count.send_if_modified(|count| {
            let room = *count < MAX_CLIENTS;
            *count += usize::from(room);
            room
        });
        admitted.then(|| Connection {
            client: stream.connect_info(),
            stream: Box::new(stream),
            end: Box::pin(std::future::pending()),
            _place: Box::new(Place(self.clone())),
        })
    }

    /// Accepts connections until the receiver is dropped. Connections above the limit are closed immediately.
    pub(crate) fn accept(self, listener: UnixListener) -> ReceiverStream<io::Result<Client>> {
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    () = sender.closed() => return,
                };
                match accepted {
                    Ok((stream, _)) => {
                        let Some(client) = self.admit(stream) else {
                            continue;
                        };
                        // Fails only if the server has stopped, which the next iteration detects.
                        let _ = sender.send(Ok(client)).await;
                    }
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                }
            }
        });
        ReceiverStream::new(receiver)
    }
}

/// Counts a connection until it is dropped.
struct Place(Clients);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.count.send_modify(|count| *count -= 1);
    }
}
