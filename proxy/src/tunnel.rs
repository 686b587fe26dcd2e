//! Carries a WebSocket or another upgraded connection. It lasts until one of its ends closes it, maintenance mode begins,
//! or its session ends.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::timeout;

use crate::connection::Client;
use crate::limits::{Limits, TUNNEL_BYTES, expiry};
use crate::session::SessionEnd;
use crate::worker::RouteState;

pub(crate) async fn carry(
    client: Rc<Client>,
    address: IpAddr,
    route: Rc<RouteState>,
    front: OnUpgrade,
    back: OnUpgrade,
    session_end: Option<SessionEnd>,
) {
    let Ok((front, back)) = tokio::try_join!(front, back) else {
        return;
    };
    let (from_client, to_client) = split(TokioIo::new(front));
    let (from_backend, to_backend) = split(TokioIo::new(back));
    let mut up = pin!(copy(from_client, to_backend, &client));
    let mut down = pin!(copy(from_backend, to_client, &client));
    let Limits {
        tunnel_silence: silence,
        linger,
        ..
    } = client.worker.limits();
    // When one end has closed, the other may still answer its close frame.
    tokio::select! {
        _ = &mut up => drop(timeout(linger, down).await),
        _ = &mut down => drop(timeout(linger, up).await),
        () = expiry(silence, || client.last_progress() + silence) => {}
        // An open WebSocket would let a visitor keep changing data.
        () = route.exclusion(address) => {}
        Some(()) = async { session_end?.await.ok() } => {}
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    client: &Client,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(TUNNEL_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        buffer.clear();
        client.note_progress();
    }
    to.shutdown().await
}
