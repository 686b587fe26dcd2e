//! Serves one connection from a client, and closes it when nothing happens.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::failures::Failure;
use crate::headers::Peer;
use crate::limits::{BUFFER_BYTES, HEADER_BYTES, STREAMS, expiry};
use crate::pool::Pool;
use crate::server::{Accepted, Port, Slot};
use crate::worker::{LocalExecutor, Site, Worker};
use crate::{access_log, proxy_protocol, request};

/// The status that logs and counters give to a request whose client has left before the response, as those of nginx do.
const ABANDONED: u16 = 499;

/// The state of a connection, which its requests share.
pub(crate) struct Client {
    pub(crate) worker: Rc<Worker>,
    pub(crate) peer: Peer,
    pub(crate) port: Port,
    /// Whether a backend is waiting for more of a request's body.
    pub(crate) owes_body: Cell<bool>,
    /// Is `None` before the first request.
    open_requests: Cell<Option<u32>>,
    /// The last time at which a request began, ended or moved a part of a body. Pings and parts of headers do not count.
    last_progress: Cell<Instant>,
    _slot: Slot,
}

impl Client {
    pub(crate) fn note_progress(&self) {
        self.last_progress.set(Instant::now());
    }

    pub(crate) fn last_progress(&self) -> Instant {
        self.last_progress.get()
    }

    async fn expired(&self) {
        let limits = || self.worker.limits();
        let limit = || match self.open_requests.get() {
            None => limits().first_request,
            Some(0) => limits().idle,
            Some(_) => limits().silence,
        };
        let step = limits().idle.min(limits().silence);
        expiry(step, || self.last_progress() + limit()).await;
    }
}

/// Creates the settings for connections. They lack the extended CONNECT of HTTP/2, so browsers open WebSockets over HTTP/1.1.
pub(crate) fn builder() -> auto::Builder<LocalExecutor> {
    let mut builder = auto::Builder::new(LocalExecutor);
    // The headers must fit into the buffer.
    builder.http1().max_buf_size(HEADER_BYTES as usize);
    // Some programs compare header names literally.
    builder.http1().preserve_header_case(true);
    builder
        .http2()
        .max_header_list_size(HEADER_BYTES)
        .max_concurrent_streams(STREAMS)
        .max_send_buf_size(BUFFER_BYTES);
    builder
}

/// Starts the task of a new connection.
pub(crate) fn spawn(worker: &Rc<Worker>, accepted: Accepted) -> io::Result<()> {
    accepted.stream.set_nodelay(true)?;
    let mut stream = TcpStream::from_std(accepted.stream)?;
    // A listener for both IP versions reports IPv4 addresses as IPv6.
    let (peer, port, slot) = (
        accepted.address.to_canonical(),
        accepted.port,
        accepted.slot,
    );
    let is_balancer = {
        let balancers = &worker
            .view
            .borrow()
            .routing
            .table
            .settings
            .front
            .proxy_protocol;
        balancers.iter().any(|subnet| subnet.contains(&peer))
    };
    let worker = worker.clone();
    if !is_balancer {
        start(worker, stream, peer, port, slot);
        return Ok(());
    }
    tokio::task::spawn_local(async move {
        let header = async {
            // Some load balancers send a header with their health checks, and some do not.
            match port != Port::Health || proxy_protocol::is_next(&stream).await? {
                true => proxy_protocol::read(&mut stream).await,
                false => Ok(None),
            }
        };
        match timeout(worker.limits().first_request, header).await {
            Ok(Ok(client)) => start(worker, stream, client.unwrap_or(peer), port, slot),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                log_refusal(&worker, peer, &error.to_string());
            }
            // A check for an open port sends nothing.
            _ => {}
        }
    });
    Ok(())
}

fn log_refusal(worker: &Worker, peer: IpAddr, cause: &str) {
    if let Some(skipped) = worker.error_log.admit(Instant::now()) {
        let fields = [("peer", &*peer.to_string()), ("cause", cause)];
        worker.access_log.write(access_log::error(&fields, skipped));
    }
}

/// Waits for the first bytes of a connection, and logs a PROXY header, which will fail as HTTP or TLS.
async fn log_unexpected_header(worker: &Worker, stream: &TcpStream, peer: IpAddr) {
    if proxy_protocol::has_signature(stream).await {
        log_refusal(
            worker,
            peer,
            "a PROXY header came from an address that `--proxy-protocol` does not list",
        );
    }
}

/// Starts the task that serves the requests of the client at `address`.
fn start(worker: Rc<Worker>, stream: TcpStream, address: IpAddr, port: Port, slot: Slot) {
    let client = Rc::new(Client {
        worker,
        peer: Peer::new(address, port == Port::Https),
        port,
        owes_body: Cell::new(false),
        open_requests: Cell::new(None),
        last_progress: Cell::new(Instant::now()),
        _slot: slot,
    });
    if port != Port::Https {
        tokio::task::spawn_local(async move {
            let mut closing = client.worker.closing.subscribe();
            tokio::select! {
                () = log_unexpected_header(&client.worker, &stream, address) => {}
                () = client.expired() => return,
                _ = closing.wait_for(|closing| *closing) => {}
            }
            serve(&client, stream).await;
        });
        return;
    }
    tokio::task::spawn_local(async move {
        let worker = &client.worker;
        let handshake = timeout(worker.limits().first_request, async {
            log_unexpected_header(worker, &stream, address).await;
            worker.tls.accept(stream).await
        });
        // The state of TLS is large. In a box, the futures below do not each reserve room for it.
        let Ok(Ok(stream)) = Box::pin(handshake).await.map(|done| done.map(Box::new)) else {
            return;
        };
        serve(&client, stream).await;
    });
}

async fn serve(client: &Rc<Client>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let worker = &client.worker;
    let service = service_fn(|request| {
        let exchange = Exchange::new(client.clone());
        async move { Ok::<_, Infallible>(request::answer(exchange, request).await) }
    });
    let stream = TokioIo::new(stream);
    let mut connection = pin!(worker.http.serve_connection_with_upgrades(stream, service));
    let (mut closing, mut is_closing) = (worker.closing.subscribe(), false);
    loop {
        let has_expired = tokio::select! {
            biased;
            _ = &mut connection => return,
            () = client.expired() => true,
            _ = closing.wait_for(|closing| *closing), if !is_closing => false,
        };
        connection.as_mut().graceful_shutdown();
        is_closing = true;
        if has_expired {
            // A last response may be on its way out, and with HTTP/2 a last request on its way in.
            let before = client.last_progress();
            let has_closed = timeout(worker.limits().linger, &mut connection)
                .await
                .is_ok();
            if has_closed || client.last_progress() == before {
                return;
            }
        }
    }
}

/// A request, from its headers to the end of its response. It counts and logs the request, however that ends.
pub(crate) struct Exchange {
    pub(crate) client: Rc<Client>,
    pub(crate) site: Option<Rc<Site>>,
    /// Whether the route's counters include the request. Those that maintenance mode turns away are neither traffic nor errors.
    pub(crate) is_counted: bool,
    /// The first part of the line for the access log, if that is on.
    pub(crate) line: Option<String>,
    /// The backend that has responded or failed, for the access log.
    pub(crate) backend: Option<Rc<Pool>>,
    cause: String,
    started: Instant,
    status: Option<u16>,
    bytes: u64,
}

impl Exchange {
    fn new(client: Rc<Client>) -> Self {
        let open = &client.open_requests;
        open.update(|open| Some(open.unwrap_or(0) + 1));
        client.note_progress();
        Self {
            started: client.last_progress(),
            client,
            site: None,
            is_counted: false,
            line: None,
            backend: None,
            cause: String::new(),
            status: None,
            bytes: 0,
        }
    }

    pub(crate) fn note_status(&mut self, status: u16) {
        self.status = Some(status);
        self.client.note_progress();
        if self.is_counted
            && let Some(site) = &self.site
        {
            let latency = self.client.last_progress() - self.started;
            let mut counters = site.state.counters.borrow_mut();
            counters.record(status, latency);
            if let Some(backend) = &self.backend {
                let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
                if site.state.has_lost_failed_backend() {
                    counters.errors = None;
                }
                counters.record_backend(status, now.as_millis() as u64);
                if status >= 500 {
                    site.state.failed_backend.replace(Some(backend.clone()));
                }
            }
        }
    }

    /// Records why the proxy answers with a server error. That is logged even without the access log.
    pub(crate) fn note_failure(&mut self, failure: Failure) {
        let (worker, now) = (&self.client.worker, Instant::now());
        let (route, throttle) = match &self.site {
            Some(site) => {
                site.state.failures.add(&failure, now);
                (site.rule.id.as_str(), &site.state.error_log)
            }
            None => ("", &worker.error_log),
        };
        self.cause = failure.cause();
        if let Some(skipped) = throttle.admit(now) {
            let backend = failure.backend.as_ref();
            let replica = backend.map(|pool| pool.name()).unwrap_or_default();
            let fields = [
                ("route", route),
                ("status", failure.refusal.0.as_str()),
                ("replica", &replica),
                ("cause", &self.cause),
            ];
            worker.access_log.write(access_log::error(&fields, skipped));
        }
        self.backend = failure.backend;
    }

    pub(crate) fn note_sent(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.client.note_progress();
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.note_status(ABANDONED);
        }
        let client = &self.client;
        client
            .open_requests
            .update(|open| open.map(|open| open - 1));
        client.note_progress();
        if let (Some(mut line), Some(status)) = (self.line.take(), self.status) {
            let route = self.site.as_ref().map_or("", |site| &site.rule.id);
            let took = client.last_progress() - self.started;
            access_log::add_result(&mut line, route, status, self.bytes, took);
            let replica = self.backend.as_ref().map(|pool| pool.name());
            let fields = [
                ("replica", replica.as_deref().unwrap_or_default()),
                ("cause", &self.cause),
            ];
            client
                .worker
                .access_log
                .write(access_log::finish(line, &fields));
        }
    }
}
