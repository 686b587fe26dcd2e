//! Carries TCP connections through the relay.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::net::{Shutdown, SocketType, sockopt};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;

use super::cable::{Outer, Way};
use crate::limits::{
    RELAY_BUFFER, RELAY_CONNECTIONS, RELAY_IDLE_PIPES, RELAY_RETRY, RELAY_SILENCE,
};

thread_local! {
    /// Empty pipes. A connection holds one only while bytes are on their way.
    static IDLE_PIPES: RefCell<Vec<(OwnedFd, OwnedFd)>> = const { RefCell::new(Vec::new()) };
}

/// Accepts connections to a published port. Those that are open continue after this is dropped.
pub(super) async fn serve(listener: TcpListener, way: Way, outer: Outer) {
    let connections = Arc::new(Semaphore::new(RELAY_CONNECTIONS));
    while let Ok(permit) = connections.clone().acquire_owned().await {
        let Ok((client, from)) = listener.accept().await else {
            // Descriptors or memory have run out, and nothing reports their return.
            tokio::time::sleep(RELAY_RETRY).await;
            continue;
        };
        let (way, outer) = (way.clone(), outer.clone());
        tokio::spawn(async move {
            let server = async { connect(&way, &outer, from, client.local_addr()?).await };
            match server.await {
                Ok(server) => carry(&client, &server).await,
                Err(_) => drop(client.set_zero_linger()),
            }
            drop(permit);
        });
    }
}

/// Opens the other half of a client's connection.
pub(super) async fn connect(
    way: &Way,
    outer: &Outer,
    client: SocketAddr,
    to: SocketAddr,
) -> io::Result<TcpStream> {
    let (socket, to) = way.open(outer, SocketType::STREAM, client, to)?;
    TcpSocket::from_std_stream(socket.into()).connect(to).await
}

pub(super) async fn carry(client: &TcpStream, server: &TcpStream) {
    let copy = async {
        for stream in [client, server] {
            stream.set_nodelay(true)?;
            // An end may vanish without a word, and the probes of the other end stop here.
            sockopt::set_socket_keepalive(stream, true)?;
            sockopt::set_tcp_keepidle(stream, RELAY_SILENCE)?;
        }
        tokio::try_join!(pump(client, server), pump(server, client))
    };
    if copy.await.is_err() {
        // A reset tells each end that it has not got everything.
        let _ = client.set_zero_linger();
        let _ = server.set_zero_linger();
    }
}

/// Moves bytes until the sender has ended, without copying them into this process.
async fn pump(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
    loop {
        from.readable().await?;
        let (output, input) = IDLE_PIPES
            .with_borrow_mut(Vec::pop)
            .map_or_else(new_pipe, Ok)?;
        let received = from.try_io(Interest::READABLE, || {
            Ok(splice(from, None, &input, None, RELAY_BUFFER, flags)?)
        });
        let mut left = received.as_ref().map_or(0, |count| *count);
        while left > 0 {
            left -= to
                .async_io(Interest::WRITABLE, || {
                    Ok(splice(&output, None, to, None, left, flags)?)
                })
                .await?;
        }
        IDLE_PIPES.with_borrow_mut(|pipes| {
            pipes.extend((pipes.len() < RELAY_IDLE_PIPES).then_some((output, input)))
        });
        match received {
            // The receiver may have closed already.
            Ok(0) => return Ok(_ = rustix::net::shutdown(to, Shutdown::Write)),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
}

fn new_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let pipe = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    // A user's pipes have a common limit. A smaller one is only slower.
    let _ = fcntl_setpipe_size(&pipe.0, RELAY_BUFFER);
    Ok(pipe)
}
