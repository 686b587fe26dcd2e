//! Carries TCP connections through the relay.

use std::io;
use std::sync::Arc;

use rustix::net::{SocketType, sockopt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;

use super::cable::{Outer, Way};
use crate::limits::{RELAY_BUFFER, RELAY_CONNECTIONS, RELAY_RETRY, RELAY_SILENCE};

/// Accepts connections. Those that are open continue after this is dropped.
pub(super) async fn serve(listener: TcpListener, way: Way, outer: Outer) {
    let connections = Arc::new(Semaphore::new(RELAY_CONNECTIONS));
    while let Ok(permit) = connections.clone().acquire_owned().await {
        let Ok((mut client, _)) = listener.accept().await else {
            // Descriptors or memory have run out, and nothing reports their return.
            tokio::time::sleep(RELAY_RETRY).await;
            continue;
        };
        let (way, outer) = (way.clone(), outer.clone());
        tokio::spawn(async move {
            if carry(&mut client, &way, &outer).await.is_err() {
                // A reset tells the client that it has not got everything.
                let _ = client.set_zero_linger();
            }
            drop(permit);
        });
    }
}

async fn carry(client: &mut TcpStream, way: &Way, outer: &Outer) -> io::Result<()> {
    let (socket, to) = way.open(
        outer,
        SocketType::STREAM,
        client.peer_addr()?,
        client.local_addr()?,
    )?;
    let mut server = TcpSocket::from_std_stream(socket.into())
        .connect(to)
        .await?;
    for stream in [&*client, &server] {
        stream.set_nodelay(true)?;
        // An end may vanish without a word, and the probes of the other end stop here.
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, RELAY_SILENCE)?;
    }
    let copied =
        tokio::io::copy_bidirectional_with_sizes(client, &mut server, RELAY_BUFFER, RELAY_BUFFER)
            .await;
    copied
        .map(drop)
        .inspect_err(|_| drop(server.set_zero_linger()))
}
