//! Keeps a worker's connections to one backend.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Response, Uri, Version, header};
use hyper::body::{Body, Incoming};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use crate::body::Upload;
use crate::early_response::EarlyResponse;
use crate::limits::{
    BUFFER_BYTES, CONNECT, CONNECT_PAUSE, RESPONSE_HEADERS, STREAM_WINDOW, STREAMS,
};
use crate::table::Replica;
use crate::worker::LocalExecutor;
use crate::{failures, sticky, tls};

pub(crate) struct Pool {
    address: SocketAddr,
    is_tls: bool,
    pub(crate) replica: RefCell<Replica>,
    /// Identifies the backend in the cookie of a sticky session.
    pub(crate) tag: String,
    max_idle: Duration,
    /// The unused HTTP/1.1 connections with their last use. Requests take the newest, so that spare ones expire.
    idle: RefCell<Vec<(http1::SendRequest<Upload>, Instant)>>,
    /// All HTTP/2 connections. Each open request holds one more reference.
    shared: RefCell<Vec<Rc<Shared>>>,
    has_reaper: Cell<bool>,
    paused_until: Cell<Option<Instant>>,
    /// The reason for the last pause.
    pub(crate) connect_error: RefCell<String>,
    /// The time at which the backend left the table.
    pub(crate) left_at: Cell<Option<Instant>>,
}

struct Shared {
    sender: RefCell<http2::SendRequest<Upload>>,
    last_use: Cell<Instant>,
}

enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(Rc<Shared>),
}

/// The use of a connection for one request. Dropping it returns the connection to the pool.
pub(crate) struct Lease {
    pub(crate) pool: Rc<Pool>,
    /// Is `None` only during the drop.
    sender: Option<Sender>,
}

impl Pool {
    pub(crate) fn new(address: SocketAddr, is_tls: bool, max_idle: Duration) -> Rc<Self> {
        Rc::new(Self {
            address,
            is_tls,
            replica: RefCell::default(),
            tag: sticky::digest(&address.to_string()),
            connect_error: RefCell::default(),
            max_idle,
            idle: RefCell::default(),
            shared: RefCell::default(),
            has_reaper: Cell::new(false),
            paused_until: Cell::new(None),
            left_at: Cell::new(None),
        })
    }

    /// Returns the name of the backend for operators.
    pub(crate) fn name(&self) -> String {
        match self.replica.borrow().name.as_str() {
            "" => self.address.to_string(),
            name => name.to_owned(),
        }
    }

    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.get().is_some_and(|until| now < until)
    }

    /// Closes the unused connections now, and the others when their requests end. The backend's agent waits for that.
    pub(crate) fn retire(&self) {
        self.left_at.set(Some(Instant::now()));
        self.idle.take();
        self.shared.take();
    }

    /// Returns an open connection that has room for a request. One with HTTP/1.1 must have been used since
    /// `used_since`, because only HTTP/2 tells which requests a closing connection has not processed.
    pub(crate) fn reuse(
        self: &Rc<Self>,
        version: Version,
        used_since: Option<Instant>,
    ) -> Option<Lease> {
        let sender = if version == Version::HTTP_2 {
            let mut all = self.shared.borrow_mut();
            all.retain(|shared| !shared.sender.borrow().is_closed());
            let has_room = |shared: &&Rc<_>| Rc::strong_count(shared) <= STREAMS as usize;
            Sender::Http2(all.iter().find(has_room)?.clone())
        } else {
            let mut idle = self.idle.borrow_mut();
            let next = || idle.pop_if(|(_, last_use)| Some(*last_use) >= used_since);
            let mut newest = std::iter::from_fn(next);
            Sender::Http1(newest.find(|(sender, _)| sender.is_ready())?.0)
        };
        Some(self.lease(sender))
    }

    /// Opens a connection. A failure pauses the backend.
    pub(crate) async fn connect(self: &Rc<Self>, version: Version) -> io::Result<Lease> {
        let started = Instant::now();
        let opened = timeout(CONNECT, self.open(version)).await;
        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(sender) => {
                self.paused_until.set(None);
                Ok(self.lease(sender))
            }
            Err(error) => {
                self.pause(started, &error);
                Err(error)
            }
        }
    }

    /// Keeps requests away after a failed attempt. The pause grows with the time that the attempt has cost its request.
    pub(crate) fn pause(&self, started: Instant, error: &(dyn std::error::Error + 'static)) {
        let until = Instant::now() + CONNECT_PAUSE.max(started.elapsed() * 2);
        let error = failures::chain(error);
        if self.paused_until.replace(Some(until)).is_none() {
            tracing::warn!("cannot connect to {}: {error}", self.address);
        }
        self.connect_error.replace(error);
    }

    async fn open(self: &Rc<Self>, version: Version) -> io::Result<Sender> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let wants_http2 = version == Version::HTTP_2;
        if !self.is_tls {
            return match wants_http2 {
                true => self.open_http2(stream).await,
                false => open_http1(stream).await,
            };
        }
        let stream = tls::connect(stream, self.address.ip(), wants_http2).await?;
        match stream.is_http2() {
            true => self.open_http2(stream).await,
            false => open_http1(stream).await,
        }
    }

    async fn open_http2(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    ) -> io::Result<Sender> {
        let handshake = http2::Builder::new(LocalExecutor)
            .max_send_buf_size(BUFFER_BYTES)
            .initial_stream_window_size(STREAM_WINDOW)
            // Clients share the connection. With a smaller window, those that do not read would block the others.
            .initial_connection_window_size(STREAM_WINDOW * STREAMS)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        spawn_local(connection);
        let shared = Rc::new(Shared {
            sender: RefCell::new(sender),
            last_use: Cell::new(Instant::now()),
        });
        if self.left_at.get().is_none() {
            self.shared.borrow_mut().push(shared.clone());
        }
        Ok(Sender::Http2(shared))
    }

    fn lease(self: &Rc<Self>, sender: Sender) -> Lease {
        Lease {
            pool: self.clone(),
            sender: Some(sender),
        }
    }

    /// Closes connections as they expire, until no unused one is left.
    async fn reap(self: Rc<Self>) {
        while let Some(next) = self.close_expired() {
            // Only time makes a connection expire.
            tokio::time::sleep_until(next).await;
        }
        self.has_reaper.set(false);
    }

    /// Returns when the next connection will expire.
    fn close_expired(&self) -> Option<Instant> {
        let (mut idle, mut all) = (self.idle.borrow_mut(), self.shared.borrow_mut());
        let now = Instant::now();
        let is_fresh = |last_use: Instant| now < last_use + self.max_idle;
        let idle_since =
            |one: &Rc<Shared>| (Rc::strong_count(one) == 1).then(|| one.last_use.get());
        idle.retain(|(_, last_use)| is_fresh(*last_use));
        all.retain(|shared| idle_since(shared).is_none_or(is_fresh));
        let oldest = idle.first().map(|(_, last_use)| *last_use);
        let oldest = all.iter().filter_map(idle_since).chain(oldest).min()?;
        Some(oldest + self.max_idle)
    }
}

async fn open_http1(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Sender> {
    let handshake = http1::Builder::new()
        .max_buf_size(BUFFER_BYTES)
        .max_headers(RESPONSE_HEADERS)
        // Browsers and other proxies accept these mistakes. hyper writes the headers anew, so they do not reach the client.
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .preserve_header_case(true)
        .handshake(TokioIo::new(EarlyResponse::new(stream)));
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    spawn_local(connection.with_upgrades());
    Ok(Sender::Http1(sender))
}

impl Lease {
    /// Sends a request that has a path and a `Host`. An error returns the request if no byte of it was sent.
    #[expect(clippy::result_large_err, reason = "the response is about as large")]
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Upload>,
    ) -> Result<Response<Incoming>, (hyper::Error, Option<Request<Upload>>)> {
        let split = |mut error: TrySendError<_>| {
            let unsent = error.take_message();
            (error.into_error(), unsent)
        };
        match self.sender.as_mut().expect("the lease is alive") {
            Sender::Http1(sender) => {
                to_http1(&mut request);
                sender.try_send_request(request).await.map_err(split)
            }
            Sender::Http2(shared) => {
                to_http2(&mut request, self.pool.is_tls);
                let response = shared.sender.borrow_mut().try_send_request(request);
                response.await.map_err(split)
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let pool = &self.pool;
        match self.sender.take() {
            _ if pool.left_at.get().is_some() => return,
            // The connection's task runs on this thread, so it is ready as soon as both messages are complete.
            Some(Sender::Http1(sender)) if sender.is_ready() => {
                pool.idle.borrow_mut().push((sender, Instant::now()));
            }
            Some(Sender::Http2(shared)) => shared.last_use.set(Instant::now()),
            _ => return,
        }
        if !pool.has_reaper.replace(true) {
            spawn_local(pool.clone().reap());
        }
    }
}

/// Prepares a request for HTTP/1.1. After a failed attempt it may have the form of HTTP/2.
fn to_http1(request: &mut Request<Upload>) {
    *request.version_mut() = Version::HTTP_11;
    let uri = request.uri();
    if let (Some(authority), Some(path)) = (uri.authority(), uri.path_and_query())
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        *request.uri_mut() = path.clone().into();
        request.headers_mut().insert(header::HOST, host);
    }
    // Otherwise hyper would omit the body of a GET.
    if request.body().size_hint().exact().is_none() {
        let chunked = HeaderValue::from_static("chunked");
        let headers = request.headers_mut();
        headers.insert(header::TRANSFER_ENCODING, chunked);
    }
}

/// Moves `Host` into the URI, from which hyper takes `:authority`.
fn to_http2(request: &mut Request<Upload>, is_tls: bool) {
    *request.version_mut() = Version::HTTP_2;
    if let Some(host) = request.headers_mut().remove(header::HOST) {
        let mut parts = request.uri().clone().into_parts();
        parts.scheme = Some(if is_tls { Scheme::HTTPS } else { Scheme::HTTP });
        parts.authority = Authority::try_from(host.as_bytes()).ok();
        // hyper refuses the default URI.
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;
    use std::os::unix::net::UnixStream;

    use tokio::task::{LocalSet, yield_now};

    use super::*;

    /// Returns the status from a backend that reads nothing, and sends `response` only after a write has failed.
    async fn status_after_a_failed_write(response: &str) -> Option<u16> {
        let (near, mut backend) = UnixStream::pair().unwrap();
        backend.shutdown(Shutdown::Read).unwrap();
        near.set_nonblocking(true).unwrap();
        let near = tokio::net::UnixStream::from_std(near).unwrap();
        near.writable().await.unwrap();
        let Ok(Sender::Http1(mut sender)) = open_http1(near).await else {
            panic!("the handshake sends nothing");
        };
        let answer = sender.send_request(Request::new(Upload::default()));
        for _ in 0..10 {
            yield_now().await;
        }
        backend.write_all(response.as_bytes()).unwrap();
        drop(backend);
        Some(answer.await.ok()?.status().as_u16())
    }

    #[tokio::test]
    async fn a_response_counts_although_the_backend_has_not_read_the_request() {
        let too_large = "HTTP/1.1 413 \r\ncontent-length: 0\r\n\r\n";
        for (response, status) in [(too_large, Some(413)), ("", None)] {
            let request = status_after_a_failed_write(response);
            assert_eq!(LocalSet::new().run_until(request).await, status);
        }
    }
}
