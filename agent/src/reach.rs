//! Checks whether another node is in reach. A firewall may block containers' packets (UDP), but allow the connections
//! of the engines (TCP).

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use cluster::view::NodeAddresses;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use overlay_net::{Net, PathProblem};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::{PEER_ANSWER_MS, PORT_PROBE_ATTEMPTS, PORT_PROBE_MS};

/// Returns why packets of containers do not reach a node whose engine answers: `cannot reach n2 on UDP port 4790`.
pub(crate) async fn path_problem(net: &Net, node: &NodeAddresses) -> Option<String> {
    let PathProblem { port, mtu, largest } = net.check_path(node.overlay, node.data.port()).await?;
    let limit = Duration::from_millis(PEER_ANSWER_MS);
    timeout(limit, TcpStream::connect(node.control))
        .await
        .ok()?
        .ok()?;
    let name = &node.name;
    Some(match largest {
        0 => format!("cannot reach {name} on UDP port {port}"),
        _ => format!(
            "loses large packets to {name} on UDP port {port}; lower the MTU of its network interface by {}, and restart its engine",
            mtu - largest
        ),
    })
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
