//! gRPC over a Unix socket. Client and server verify each other's user.
//!
//! HTTP/2 keep-alive is not needed: the kernel reports a closed connection immediately, and pings would wake idle
//! processes.

use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::{Channel, Endpoint, Server, Uri};

use crate::Router;
use crate::clients::Clients;
use crate::limits::MAX_CONCURRENT_REQUESTS;

/// The reason why a client cannot connect.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No process listens on the socket, or the socket does not exist.
    #[error("no engine listens on {}", path.display())]
    Absent {
        /// The socket.
        path: PathBuf,
    },
    /// The socket belongs to a process of another user, which could pretend to be an engine.
    #[error("the process listening on {} belongs to user {found}, not to user {expected}", path.display())]
    WrongOwner {
        /// The socket.
        path: PathBuf,
        /// The user of the process.
        found: u32,
        /// The expected user.
        expected: u32,
    },
    /// Another error.
    #[error("cannot connect to {}", path.display())]
    Io {
        /// The socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Connects to the engine's socket. The channel reconnects automatically if the connection is lost.
///
/// # Errors
/// No process listens there, or it belongs to neither this process's user nor root.
pub async fn connect(path: &Path) -> Result<Channel, ConnectError> {
    let (first, path) = (open(path).await?, Arc::<Path>::from(path));
    Ok(connect_over(first, move || {
        let path = path.clone();
        async move { open(&path).await.map_err(io::Error::other) }
    }))
}

/// Returns a channel over a connection. `reopen` replaces it after it is lost.
pub fn connect_over<F>(first: UnixStream, reopen: impl Fn() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<UnixStream>> + Send + 'static,
{
    let reopen = Box::new(move || -> Opening { Box::pin(reopen()) });
    channel(Some(first), reopen)
}

/// A connection that is being opened.
pub(crate) type Opening = Pin<Box<dyn Future<Output = io::Result<UnixStream>> + Send>>;

/// Creates a channel that connects on first use. The first connection may exist already.
pub(crate) fn channel(
    mut first: Option<UnixStream>,
    open: Box<dyn Fn() -> Opening + Send>,
) -> Channel {
    let connector = tower::service_fn(move |_: Uri| {
        let stream: Opening = match first.take() {
            Some(stream) => Box::pin(std::future::ready(Ok(stream))),
            None => open(),
        };
        async move { stream.await.map(TokioIo::new) }
    });
    endpoint().connect_with_connector_lazy(connector)
}

/// Serves requests until `shutdown` is done, then waits for running requests. Only processes of this process's user
/// and of root are served. The caller sets the permissions of the socket.
///
/// # Errors
/// None in practice: failed connections are accepted again.
pub async fn serve(
    listener: UnixListener,
    router: Router,
    clients: Clients,
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    serve_for(
        rustix::process::geteuid().as_raw(),
        listener,
        router,
        clients,
        shutdown,
    )
    .await
}

async fn serve_for(
    uid: u32,
    listener: UnixListener,
    router: Router,
    clients: Clients,
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    client_server()
        .serve_with_incoming_shutdown(
            router.allow_only_user(uid),
            clients.accept(listener),
            shutdown,
        )
        .await
}

/// Creates the client configuration for all connections of this crate.
pub(crate) fn endpoint() -> Endpoint {
    // HTTP requires an authority, but it is not used here.
    Endpoint::from_static("http://engine")
        .initial_stream_window_size(WINDOW_BYTES)
        // A stream that the client does not read at the moment must not block the answers to its other calls.
        .initial_connection_window_size(WINDOW_BYTES * MAX_CONCURRENT_REQUESTS)
}

/// Creates the server configuration for all connections of this crate.
pub(crate) fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(MAX_CONCURRENT_REQUESTS)
}

/// Creates the server configuration for the sockets that users connect to.
pub(crate) fn client_server() -> Server {
    // A forwarded connection whose server does not read must not block the user's other calls.
    server().initial_connection_window_size(WINDOW_BYTES * MAX_CONCURRENT_REQUESTS)
}

/// The flow control window in bytes. Images and logs use these connections, and a local socket has no latency to
/// compensate.
const WINDOW_BYTES: u32 = 1024 * 1024;

async fn open(path: &Path) -> Result<UnixStream, ConnectError> {
    let stream = UnixStream::connect(path)
        .await
        .map_err(|source| match source.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                ConnectError::Absent { path: path.into() }
            }
            _ => ConnectError::Io {
                path: path.into(),
                source,
            },
        })?;
    let listener = stream.peer_cred().map_err(|source| ConnectError::Io {
        path: path.into(),
        source,
    })?;
    let expected = rustix::process::geteuid().as_raw();
    match listener.uid() {
        found if found == expected || found == 0 => Ok(stream),
        found => Err(ConnectError::WrongOwner {
            path: path.into(),
            found,
            expected,
        }),
    }
}

#[cfg(test)]
#[path = "unix_tests.rs"]
mod tests;
