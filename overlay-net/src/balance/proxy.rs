//! Forwards connections that the kernel cannot translate: to `[::1]`, and from IPv6 to containers that only have IPv4.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::limits;
use crate::spec::Protocol;
use crate::udp::{self, FlowSockets};

/// The backends of new connections. Replaced as a whole.
#[derive(Debug, Default)]
struct Backends {
    list: Mutex<Arc<[SocketAddr]>>,
    next: AtomicUsize,
}

impl Backends {
    fn current(&self) -> Arc<[SocketAddr]> {
        self.list
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Returns the backends, starting with the next one.
    fn in_turn(&self) -> Vec<SocketAddr> {
        let list = self.current();
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        // A backend with a weight is listed several times.
        let mut seen = std::collections::BTreeSet::new();
        (0..list.len())
            .map(|offset| list[first.wrapping_add(offset) % list.len()])
            .filter(|backend| seen.insert(*backend))
            .collect()
    }
}

/// A listening proxy, which stops when this value is dropped. Open TCP connections continue until one end closes them,
/// like connections that the kernel translates. So a container that is stopping can still answer its last requests.
#[derive(Debug)]
pub(crate) struct Proxy {
    backends: Arc<Backends>,
    task: AbortHandle,
}

impl Proxy {
    /// Listens in the calling thread's network namespace and serves on `runtime`.
    pub(crate) fn listen(
        protocol: Protocol,
        address: SocketAddr,
        runtime: &Handle,
    ) -> io::Result<Proxy> {
        let backends = Arc::new(Backends::default());
        let serving = backends.clone();
        let _context = runtime.enter();
        let task = match protocol {
            Protocol::Tcp => {
                let socket = open(SocketType::STREAM, address)?;
                rustix::net::listen(&socket, limits::PROXY_BACKLOG)?;
                runtime.spawn(serve_tcp(TcpListener::from_std(socket.into())?, serving))
            }
            Protocol::Udp => {
                let socket = open(SocketType::DGRAM, address)?;
                udp::report_destinations(&socket, address.ip())?;
                runtime.spawn(serve_udp(UdpSocket::from_std(socket.into())?, serving))
            }
        };
        Ok(Proxy {
            backends,
            task: task.abort_handle(),
        })
    }

    /// Sets the backends for new connections.
    pub(crate) fn set_backends(&self, backends: Vec<SocketAddr>) {
        *self
            .backends
            .list
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = backends.into();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn open(kind: SocketType, address: SocketAddr) -> io::Result<std::os::fd::OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::INET6, kind, flags, None)?;
    sockopt::set_ipv6_v6only(&socket, true)?;
    if kind == SocketType::STREAM {
        // Closing connections of a previous engine must not block the port.
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    Ok(socket)
}

async fn serve_tcp(listener: TcpListener, backends: Arc<Backends>) {
    let connections = Arc::new(Semaphore::new(limits::PROXY_CONNECTIONS));
    loop {
        let Ok(permit) = connections.clone().acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((client, _)) => {
                let backends = backends.in_turn();
                tokio::spawn(async move {
                    carry(client, backends).await;
                    drop(permit);
                });
            }
            // Out of file descriptors or memory: both the client and the proxy retry.
            Err(error) => {
                tracing::debug!("a proxy cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn carry(mut client: TcpStream, backends: Vec<SocketAddr>) {
    for backend in backends {
        if let Ok(Ok(mut server)) =
            timeout(limits::PROXY_CONNECT, TcpStream::connect(backend)).await
        {
            // Disables Nagle's algorithm, so that small messages are sent at once. Errors end the connection.
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            return;
        }
    }
    // No backend answers: close with a reset, like a refused connection.
    let _ = client.set_zero_linger();
}

async fn serve_udp(listener: UdpSocket, backends: Arc<Backends>) {
    let is_current = |backend: SocketAddr| backends.current().contains(&backend);
    udp::serve(listener, |_| open_flow(&backends), is_current).await;
}

fn open_flow(backends: &Backends) -> io::Result<FlowSockets> {
    let next = backends.in_turn().first().copied();
    let address = next.ok_or(io::ErrorKind::NotFound)?;
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(FlowSockets {
        server: rustix::net::socket_with(family, SocketType::DGRAM, flags, None)?,
        address,
        near: None,
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn open_connections_survive_closing_the_proxy() {
        if !crate::link::sysctl::has_ipv6() {
            return;
        }
        let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let free = TcpListener::bind("[::1]:0")
            .await
            .unwrap()
            .local_addr()
            .unwrap();
        let proxy = Proxy::listen(Protocol::Tcp, free, &Handle::current()).unwrap();
        proxy.set_backends(vec![backend.local_addr().unwrap()]);
        let mut client = TcpStream::connect(free).await.unwrap();
        let (mut server, _) = backend.accept().await.unwrap();
        drop(proxy);
        // The runtime closes the listener later.
        while TcpStream::connect(free).await.is_ok() {
            tokio::task::yield_now().await;
        }
        client.write_all(b"asked").await.unwrap();
        let mut text = [0; 5];
        server.read_exact(&mut text).await.unwrap();
        assert_eq!(&text, b"asked");
        drop(client);
        assert_eq!(
            server.read(&mut text).await.unwrap(),
            0,
            "its end is carried too"
        );
    }
}
