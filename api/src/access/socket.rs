//! Serves connections that begin with a line which names their user. The rest of each connection is gRPC.
//!
//! The line comes from orc itself: from the forced command of an SSH key, or from the dashboard. The user controls only
//! the bytes after it.
//!
//! `orc engine connect --as NAME` is that forced command. It connects to a separate engine socket.

use std::io;

use cluster::access::Credential;
use futures_util::StreamExt;
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::server::UdsConnectInfo;

use crate::clients::Clients;
use crate::connection::Connection;
use crate::limits::{CREDENTIAL_BYTES, HANDSHAKE_TIMEOUT, MAX_CLIENTS};
use crate::{Router, unix};

/// The processes that connect to a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// Those of the engine's owner, which may name any user.
    Owner,
    /// The dashboard's container, which must prove each user.
    Dashboard,
}

/// Returns the first line of a connection.
#[must_use]
pub fn introduction(credential: &Credential) -> Vec<u8> {
    [crate::convert::to_json(credential), b"\n".to_vec()].concat()
}

/// Serves a router for [`super::Entrance::Users`] until `shutdown` is done.
///
/// # Errors
/// None in practice: failed connections are accepted again.
pub async fn serve(
    listener: UnixListener,
    router: Router,
    (peers, clients): (Peers, Clients),
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let introduced = clients.accept(listener).map(move |connection| {
        let introduce = async move { introduce(connection.ok()?, peers).await };
        async {
            tokio::time::timeout(HANDSHAKE_TIMEOUT, introduce)
                .await
                .ok()?
        }
    });
    let valid = introduced
        .buffer_unordered(MAX_CLIENTS)
        .filter_map(std::future::ready);
    unix::client_server()
        .serve_with_incoming_shutdown(router, valid.map(io::Result::Ok), shutdown)
        .await
}

/// Returns `None` if the connection must be closed.
async fn introduce(
    mut connection: Connection<UnixStream, UdsConnectInfo>,
    peers: Peers,
) -> Option<Connection<UnixStream, Credential>> {
    let mut line = Vec::new();
    while line.last() != Some(&b'\n') && line.len() < CREDENTIAL_BYTES {
        line.push(connection.stream.read_u8().await.ok()?);
    }
    let credential = serde_json::from_slice(&line).ok()?;
    let uid = connection.client.peer_cred?.uid();
    let is_allowed = match peers {
        Peers::Owner => uid == 0 || uid == rustix::process::geteuid().as_raw(),
        Peers::Dashboard => !matches!(credential, Credential::Name(_)),
    };
    is_allowed.then_some(Connection {
        stream: connection.stream,
        client: credential,
        end: connection.end,
        _place: connection._place,
    })
}
