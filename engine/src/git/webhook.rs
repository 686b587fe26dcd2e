//! Receives webhooks. A request with the right secret triggers a sync and does nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::remotes::Remotes;
use super::signature::Check;

/// The largest body, which is GitHub's own limit.
const MAX_BODY_BYTES: usize = 25 * 1024 * 1024;
/// Concurrent connections. Further ones wait.
const MAX_CONNECTIONS: usize = 64;
/// The longest time for a request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a connection could not be accepted, for example because no file descriptor was free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The open listeners, by address. Dropping them closes the listeners and their connections.
#[derive(Default)]
pub(super) struct Listeners(BTreeMap<SocketAddr, JoinSet<()>>);

impl Listeners {
    /// Opens and closes listeners, so that exactly these addresses have one.
    pub(super) async fn update(&mut self, addresses: &BTreeSet<SocketAddr>, remotes: &Remotes) {
        self.0.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if self.0.contains_key(address) {
                continue;
            }
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    let mut task = JoinSet::new();
                    task.spawn(accept(listener, remotes.clone()));
                    self.0.insert(*address, task);
                }
                Err(error) => tracing::warn!("cannot listen on {address} for webhooks: {error}"),
            }
        }
    }
}

async fn accept(listener: TcpListener, remotes: Remotes) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        // The semaphore is never closed.
        let Ok(place) = places.clone().acquire_owned().await else {
            return;
        };
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                let remotes = remotes.clone();
                connections.spawn(async move {
                    // The sender sees an error if the time is over.
                    let _ = tokio::time::timeout(TIMEOUT, serve(stream, &remotes)).await;
                    drop(place);
                });
            }
            // A file descriptor may be free again later.
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve(stream: TcpStream, remotes: &Remotes) {
    let service = service_fn(async |request| Ok::<_, Infallible>(answer(request, remotes).await));
    let mut server = hyper::server::conn::http1::Builder::new();
    server.timer(TokioTimer::new()).keep_alive(false);
    // An error only means that the sender has closed the connection.
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}

async fn answer(request: Request<Incoming>, remotes: &Remotes) -> Response<String> {
    let (status, text) = match receive(request, remotes).await {
        Ok(()) => (StatusCode::ACCEPTED, "the source will be checked\n"),
        Err(StatusCode::UNAUTHORIZED) => (
            StatusCode::UNAUTHORIZED,
            "the secret or the name of the source is wrong\n",
        ),
        Err(status) => (status, status.canonical_reason().unwrap_or_default()),
    };
    let mut response = Response::new(text.to_owned());
    *response.status_mut() = status;
    response
}

async fn receive(request: Request<Incoming>, remotes: &Remotes) -> Result<(), StatusCode> {
    if request.method() != Method::POST {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }
    let name = request
        .uri()
        .path()
        .strip_prefix("/git/")
        .map(str::to_owned);
    let name = name.ok_or(StatusCode::NOT_FOUND)?;
    let sources = remotes.0.sources.list().await;
    let sources = sources.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    // An unknown source is checked like a wrong secret, so that attackers cannot find out which sources exist.
    let secret = sources
        .get(&name)
        .map(|source| source.settings.webhook_secret.clone());
    let mut check = Check::new(&secret.clone().unwrap_or_default(), request.headers());
    let mut body = request.into_body();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| StatusCode::BAD_REQUEST)?;
        let part = frame.data_ref().map_or(&[][..], |part| part);
        bytes += part.len();
        if bytes > MAX_BODY_BYTES {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        check.update(part);
    }
    if !check.finish() || secret.is_none_or(|secret| secret.is_empty()) {
        return Err(StatusCode::UNAUTHORIZED);
    }
    remotes.request_sync(&name);
    Ok(())
}
