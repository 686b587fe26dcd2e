//! Serves HTTP over TCP, for front ends. `axum::serve` would limit neither the number of connections nor their time.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use futures_util::TryFutureExt;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tower::Service;

use crate::limits::{HTTP_HEAD_BYTES, LISTEN_RETRY};

/// Listens as soon as the address is free. `purpose` completes the warning in the engine's log.
pub async fn bind(address: SocketAddr, purpose: &str) -> TcpListener {
    let mut has_warned = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(_) if has_warned => {}
            Err(error) => tracing::warn!("cannot listen on {address} for {purpose}: {error}"),
        }
        has_warned = true;
        // No event announces that the address is free.
        tokio::time::sleep(LISTEN_RETRY).await;
    }
}

/// Answers one request on each connection, within `time`, and on at most `most` connections at once. Never returns.
pub async fn serve(listener: TcpListener, router: Router, most: usize, time: Duration) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= most {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            // Without free descriptors, `accept` fails at once, and no event announces a free one.
            tokio::time::sleep(LISTEN_RETRY).await;
            continue;
        };
        let router = router.clone();
        let mut server = hyper::server::conn::http1::Builder::new();
        server
            .timer(TokioTimer::new())
            .max_buf_size(HTTP_HEAD_BYTES);
        let served = server.serve_connection(
            TokioIo::new(stream),
            service_fn(move |request| router.clone().call(request).map_ok(as_last)),
        );
        // An error only means that the client was slow, or has closed the connection.
        connections.spawn(tokio::time::timeout(time, served.with_upgrades()));
    }
}

/// Closes the connection after a response, unless that upgrades it.
fn as_last(mut response: Response) -> Response {
    let connection = response.headers_mut().entry(CONNECTION);
    connection.or_insert(HeaderValue::from_static("close"));
    response
}
