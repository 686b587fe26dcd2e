//! A proxy with its engine, and the clients and services around it.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::channel::{Channel, Sender};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::limits::Limits;
use crate::table::{Backend, Certificate, Replica};
use crate::{Config, Link, Problem, Table};

const ANY_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);
pub(crate) const SHORT: Duration = Duration::from_millis(100);
/// Has one worker, so that all requests share their pools. No time limit ends before a test gives up.
pub(crate) const LIMITS: Limits = Limits {
    workers: 1,
    first_request: Duration::from_secs(60),
    backend_idle: Duration::from_secs(60),
    backend_fresh: Duration::from_secs(60),
    linger: Duration::from_secs(60),
    ..Limits::DEFAULT
};
/// The proxy checks its deadlines at the intervals of these two limits, so it soon notices [`Proxy::end_silence`].
pub(crate) const ATTENTIVE: Limits = Limits {
    idle: SHORT,
    leaving_silence: SHORT,
    ..LIMITS
};
pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// Fails a test instead of letting it hang.
pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    let limited = tokio::time::timeout(Duration::from_secs(20), future);
    limited.await.expect("the event happens")
}

pub(crate) fn certificate(name: &str) -> Certificate {
    let created = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let pem = |label: &str, der: &[u8]| {
        let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, der);
        format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
    };
    Certificate {
        chain: pem("CERTIFICATE", created.cert.der()),
        key: pem("PRIVATE KEY", &created.signing_key.serialize_der()),
    }
}

pub(crate) fn limited(limits: Limits) -> impl Runner {
    move |config, stop| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        runtime.block_on(crate::server::serve(config, limits, stop))
    }
}

pub(crate) trait Runner:
    FnOnce(Config, oneshot::Receiver<()>) -> io::Result<()> + Send + 'static
{
}
impl<F: FnOnce(Config, oneshot::Receiver<()>) -> io::Result<()> + Send + 'static> Runner for F {}

/// A running proxy. Dropping it stops it.
pub(crate) struct Process {
    pub(crate) http: SocketAddr,
    pub(crate) https: SocketAddr,
    pub(crate) health: SocketAddr,
    pub(crate) log: Wire<pipe::Receiver>,
    pub(crate) stop: Option<oneshot::Sender<()>>,
    pub(crate) exit: oneshot::Receiver<io::Result<()>>,
}

impl Process {
    pub(crate) fn start(directory: &Path, run: impl Runner) -> Self {
        let bind = || std::net::TcpListener::bind(ANY_PORT).unwrap();
        let (reader, writer) = io::pipe().unwrap();
        let config = Config {
            http: bind(),
            https: bind(),
            health: bind(),
            engine_socket: directory.join("engine.sock"),
            access_log: Box::new(writer),
        };
        let ((stop, stopped), (exited, exit)) = (oneshot::channel(), oneshot::channel());
        let process = Self {
            http: config.http.local_addr().unwrap(),
            https: config.https.local_addr().unwrap(),
            health: config.health.local_addr().unwrap(),
            log: Wire::new(pipe::Receiver::from_owned_fd(OwnedFd::from(reader)).unwrap()),
            stop: Some(stop),
            exit,
        };
        std::thread::spawn(move || exited.send(run(config, stopped)));
        process
    }

    pub(crate) async fn connect(&self) -> Wire {
        Wire::new(TcpStream::connect(self.http).await.unwrap())
    }
}

/// A proxy and the engine that it follows.
pub(crate) struct Proxy {
    pub(crate) process: Process,
    pub(crate) link: Link,
    pub(crate) table: Table,
    pub(crate) directory: TempDir,
}

pub(crate) fn listen_as_engine(directory: &Path) -> UnixListener {
    let path = directory.join("engine.sock");
    let _ = std::fs::remove_file(&path);
    UnixListener::bind(path).unwrap()
}

pub(crate) async fn accept_link(listener: &UnixListener) -> Link {
    let (stream, _) = soon(listener.accept()).await.unwrap();
    Link::accept(stream).await.unwrap()
}

/// Returns the action that forwards to a port of the service `web`.
pub(crate) fn to(port: u16, protocol: &str) -> Value {
    json!({"forward": [{"service": "web", "port": port, "protocol": protocol, "share": 1}]})
}

impl Proxy {
    /// Starts a proxy whose service `web` is ready at 127.0.0.1.
    pub(crate) async fn start(run: impl Runner) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = listen_as_engine(directory.path());
        let mut proxy = Self {
            process: Process::start(directory.path(), run),
            link: accept_link(&listener).await,
            table: Table::default(),
            directory,
        };
        proxy.set_ready("web", true).await;
        proxy
    }

    /// Starts a proxy whose route `app` leads from `app.localhost` to a port.
    pub(crate) async fn to(port: u16, limits: Limits) -> Self {
        let mut proxy = Self::start(limited(limits)).await;
        proxy
            .route("app", json!({"action": to(port, "http1")}))
            .await;
        proxy
    }

    pub(crate) async fn apply(&mut self) -> Vec<Problem> {
        self.link.apply(&self.table).await.unwrap()
    }

    /// Sets a route. Its host is `app.localhost` unless it has another.
    pub(crate) async fn route(&mut self, id: &str, mut route: Value) -> Vec<Problem> {
        let fields = route.as_object_mut().unwrap();
        fields.entry("host").or_insert("app.localhost".into());
        let route = serde_json::from_value(route).unwrap();
        self.table.routes.insert(id.into(), route);
        self.apply().await
    }

    pub(crate) async fn set_ready(&mut self, service: &str, is_ready: bool) {
        let (address, weight) = (ANY_PORT.0.into(), 1);
        let replica = Replica {
            name: format!("{service}-1"),
            stop_time: None,
        };
        let backends = is_ready.then_some(Backend {
            address,
            weight,
            replica,
        });
        let backends = backends.into_iter().collect();
        self.table.services.insert(service.into(), backends);
        self.apply().await;
    }

    /// Shortens the timeout of open requests. A timeout that is short from the start could end a test's preparations.
    pub(crate) async fn end_silence(&mut self) {
        self.table.settings.front.request_timeout = Some(SHORT);
        self.apply().await;
    }

    pub(crate) async fn certify(&mut self, name: &str) {
        let certificate = Arc::new(certificate(name));
        self.table.certificates.insert(name.into(), certificate);
        assert_eq!(self.apply().await, []);
    }

    /// Waits until this many requests have arrived at the route `app`.
    pub(crate) async fn arrived(&mut self, requests: u64) {
        let count =
            async |link: &mut Link| Some(link.counters().await.unwrap().get("app")?.requests);
        soon(async { while count(&mut self.link).await != Some(requests) {} }).await;
    }

    /// Sends a request on a new connection. See [`request`] for its notation.
    pub(crate) async fn send(&self, text: &str) -> Wire {
        let mut wire = self.process.connect().await;
        wire.write(&request(text)).await;
        wire
    }

    pub(crate) async fn ask(&self, text: &str) -> String {
        self.send(text).await.message().await
    }

    /// Opens a TLS connection that trusts only the table's certificate with the name `trusted`.
    pub(crate) async fn tls(
        &self,
        name: &str,
        trusted: &str,
        protocol: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let mut roots = rustls::RootCertStore::empty();
        let chain = self.table.certificates[trusted].chain.as_bytes();
        roots
            .add(CertificateDer::from_pem_slice(chain).unwrap())
            .unwrap();
        let config = rustls::ClientConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = config.with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let stream = TcpStream::connect(self.process.https).await?;
        let name = name.to_owned().try_into().unwrap();
        soon(TlsConnector::from(Arc::new(config)).connect(name, stream)).await
    }

    /// Opens an HTTP/2 connection without TLS.
    pub(crate) async fn h2c(&self) -> Http2 {
        let stream = TcpStream::connect(self.process.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Http2::open(stream).await
    }
}

/// Expands `METHOD PATH|header|header` to the head of a request. Its host is `app.localhost` unless it has another.
pub(crate) fn request(text: &str) -> String {
    let host = if text.contains("|host:") {
        ""
    } else {
        "|host: app.localhost"
    };
    let text = format!("{text}{host}||").replacen('|', " HTTP/1.1|", 1);
    text.replace('|', "\r\n")
}

/// Asserts that a text contains each part, except for those that begin with `!`.
#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        let is_met = match part.strip_prefix('!') {
            Some(absent) => !text.contains(absent),
            None => text.contains(part),
        };
        assert!(is_met, "expected {part:?} in:\n{text}");
    }
}

/// One end of a connection, on which a test reads and writes HTTP/1.1 as text.
pub(crate) struct Wire<T = TcpStream>(BufReader<T>);

impl<T: AsyncRead + Unpin> Wire<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self(BufReader::new(stream))
    }

    pub(crate) async fn until(&mut self, end: &str) -> String {
        let mut bytes = Vec::new();
        while !bytes.ends_with(end.as_bytes()) {
            let byte = soon(self.0.read_u8()).await;
            bytes
                .push(byte.unwrap_or_else(|_| panic!("no {end:?} after {}", bytes.escape_ascii())));
        }
        String::from_utf8(bytes).unwrap()
    }

    pub(crate) async fn head(&mut self) -> String {
        self.until("\r\n\r\n").await
    }

    /// Reads a head, and as many bytes as its `content-length` says.
    pub(crate) async fn message(&mut self) -> String {
        let head = self.head().await;
        let length = head
            .lines()
            .find_map(|l| l.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        soon(self.0.read_exact(&mut body)).await.unwrap();
        head + str::from_utf8(&body).unwrap()
    }

    /// Waits until the other end closes the connection, without having sent more.
    pub(crate) async fn closed(&mut self) {
        let rest = soon(self.0.fill_buf()).await.unwrap_or_default();
        assert_eq!(rest.escape_ascii().to_string(), "");
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Wire<T> {
    pub(crate) async fn write(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Reads a request, answers it with an empty 200, and returns it.
    pub(crate) async fn answer(&mut self) -> String {
        let request = self.message().await;
        self.write(OK).await;
        request
    }
}

pub(crate) struct Http2(pub(crate) http2::SendRequest<Channel<Bytes>>);

impl Http2 {
    pub(crate) async fn open(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Starts a request. Returns the sender of its body, and its future response.
    pub(crate) fn start(
        &mut self,
        head: http::request::Builder,
    ) -> (
        Sender<Bytes>,
        impl Future<Output = Response<Incoming>> + use<>,
    ) {
        let (sender, body) = Channel::new(1);
        let response = self.0.send_request(head.body(body).unwrap());
        (sender, async { soon(response).await.unwrap() })
    }

    /// Returns the status and the body of the response to a request with an empty body.
    pub(crate) async fn ask(&mut self, head: http::request::Builder) -> String {
        let (_, response) = self.start(head);
        let (head, body) = response.await.into_parts();
        let body = soon(body.collect()).await.unwrap().to_bytes();
        format!(
            "{} {}",
            head.status.as_u16(),
            String::from_utf8_lossy(&body)
        )
    }
}

/// A service whose connections a test accepts by itself.
pub(crate) struct Service {
    pub(crate) listener: TcpListener,
    pub(crate) port: u16,
}

/// Returns a socket that reserves a port, and refuses connections until it listens.
pub(crate) fn refusing() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(ANY_PORT.into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

impl Service {
    pub(crate) fn new() -> Self {
        Self::at(refusing())
    }

    pub(crate) fn at((socket, port): (TcpSocket, u16)) -> Self {
        // Connections inherit this. Without it, each echo would wait 40 ms for an acknowledgement.
        socket.set_nodelay(true).unwrap();
        let listener = socket.listen(128).unwrap();
        Self { listener, port }
    }

    pub(crate) async fn accept(&self) -> Wire {
        Wire::new(soon(self.listener.accept()).await.unwrap().0)
    }

    /// Serves the next connection with [`echo`]. The task ends with the connection.
    pub(crate) async fn echo_one(&self, name: &'static str) -> tokio::task::JoinHandle<()> {
        let stream = TokioIo::new(self.listener.accept().await.unwrap().0);
        let service = service_fn(move |request| describe(name, request));
        tokio::spawn(async move {
            let builder = auto::Builder::new(TokioExecutor::new());
            let _ = builder.serve_connection(stream, service).await;
        })
    }
}

/// Starts a service for both versions of HTTP, and returns its port. It answers with its name and the request's head, and then
/// with each frame of the request's body.
pub(crate) fn echo(name: &'static str) -> u16 {
    let service = Service::new();
    let port = service.port;
    tokio::spawn(async move {
        loop {
            service.echo_one(name).await;
        }
    });
    port
}

async fn describe(
    name: &str,
    request: Request<Incoming>,
) -> Result<Response<Channel<Bytes>>, Infallible> {
    let (head, mut upload) = request.into_parts();
    let mut text = format!(
        "{name} got {} {} {:?}\n",
        head.method, head.uri, head.version
    );
    for (name, value) in &head.headers {
        text += &format!("> {name}: {}\n", value.to_str().unwrap());
    }
    let mut response = Response::builder().header("server", "echo");
    if hyper::body::Body::is_end_stream(&upload) {
        response = response.header("content-length", text.len());
    }
    let (mut sender, body) = Channel::new(1);
    tokio::spawn(async move {
        let _ = sender.send_data(text.into()).await;
        while let Some(Ok(frame)) = upload.frame().await {
            let _ = sender.send(frame).await;
        }
    });
    Ok(response.body(body).unwrap())
}

pub(crate) const UPGRADE: &str = "GET /|connection: keep-alive, Upgrade|upgrade: websocket";

/// Opens a WebSocket through the proxy. Returns the client's end and the service's end.
pub(crate) async fn websocket(proxy: &Proxy, service: &Service) -> (Wire, Wire) {
    websocket_with(proxy, service, "first").await
}

/// Opens a WebSocket whose service sends `first` at once.
pub(crate) async fn websocket_with(proxy: &Proxy, service: &Service, first: &str) -> (Wire, Wire) {
    let (mut client, mut backend) = (proxy.send(UPGRADE).await, service.accept().await);
    let headers = ["connection: upgrade", "upgrade: websocket"];
    assert_has(&backend.head().await, &headers);
    // The first message arrives together with the response.
    let response = format!("HTTP/1.1 101 \r\n{}\r\n\r\n{first}", headers.join("\r\n"));
    backend.write(&response).await;
    assert_has(
        &client.until(&format!("\r\n\r\n{first}")).await,
        &[" 101 ", headers[0], headers[1]],
    );
    (client, backend)
}
