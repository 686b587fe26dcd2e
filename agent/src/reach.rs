//! Checks whether another node is in reach. A firewall may block containers' packets (UDP), but allow the connections
//! of the engines (TCP).

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster::view::NodeAddresses;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::limits::{PEER_ANSWER_MS, PORT_PROBE_ATTEMPTS, PORT_PROBE_MS};

/// The time for each attempt, in milliseconds. The first ones may fail because the nodes have just learned each other's
/// addresses.
const ATTEMPTS_MS: [u64; 9] = [2, 4, 8, 20, 40, 80, 200, 400, 800];
/// Any port: a node accepts no connections at this address.
const PORT: u16 = 9;

/// Returns whether the engine of a node answers, but its containers cannot be reached.
pub(crate) async fn is_blocked(node: &NodeAddresses) -> bool {
    if answers(node.overlay).await {
        return false;
    }
    let limit = Duration::from_millis(PEER_ANSWER_MS);
    let connected = timeout(limit, TcpStream::connect(node.control)).await;
    matches!(connected, Ok(Ok(_)))
}

/// Returns whether a node answers at its address in the overlay network. It refuses the connection, which proves that
/// packets arrive in both directions.
async fn answers(node: Ipv4Addr) -> bool {
    for time in ATTEMPTS_MS {
        let end = Instant::now() + Duration::from_millis(time);
        match timeout_at(end, TcpStream::connect((node, PORT))).await {
            Ok(Ok(_)) => return true,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
            _ => sleep_until(end).await,
        }
    }
    false
}

/// Returns whether a machine is alive. A refused connection proves that, too.
pub(crate) async fn port_answers(address: SocketAddr) -> bool {
    let (start, limit) = (Instant::now(), Duration::from_millis(PORT_PROBE_MS));
    let attempt = |number| async move {
        sleep_until(start + limit * number / PORT_PROBE_ATTEMPTS).await;
        // Each attempt has its own limit, so that a pause of this process does not count against the other node.
        match timeout(limit, TcpStream::connect(address)).await {
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            connected => connected.is_ok(),
        }
    };
    let attempts: FuturesUnordered<_> = (0..PORT_PROBE_ATTEMPTS).map(attempt).collect();
    attempts.any(std::future::ready).await
}
