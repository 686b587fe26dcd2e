//! Connects to a collector, and sends batches in a way that shows whether they have arrived.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use cluster::compose_spec::log_forwarding::{Address, Endpoint, Forwarding, Protocol, Tls};
use outbound::{CONNECT_TIMEOUT, Identity, Trust};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use units::Backoff;

use super::encode::{Batch, Encoder};
use super::http;
use super::stream::ByteStream;
use crate::limits::{
    FORWARDING_BATCH_BYTES, FORWARDING_DATAGRAM_BURST, FORWARDING_FLUSH, FORWARDING_IDLE,
    FORWARDING_LOKI_BATCH_BYTES, FORWARDING_LOKI_BATCH_WAIT, FORWARDING_PEM_BYTES,
    FORWARDING_REFUSAL_WAIT, FORWARDING_RETRY, FORWARDING_TIMEOUT,
};

pub(super) const NO_RESPONSE: &str = "it does not respond";

pub(super) enum SendError {
    /// Another attempt may succeed.
    Failed(String),
    /// The collector will never accept these lines.
    Rejected { status: String, body: String },
}

impl From<io::Error> for SendError {
    fn from(error: io::Error) -> Self {
        Self::Failed(crate::chain(&error))
    }
}

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

enum Connection {
    Datagrams(Datagrams),
    Stream(ByteStream),
    Http(http::Connection),
}

enum Datagrams {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

pub(super) struct Transport {
    settings: Forwarding,
    /// With the time at which it was opened.
    connection: Option<(Connection, Instant)>,
}

impl Transport {
    pub(super) fn new(settings: Forwarding) -> Self {
        Self {
            settings,
            connection: None,
        }
    }

    pub(super) fn address(&self) -> &Address {
        &self.settings.address
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    pub(super) fn batch_bytes(&self) -> usize {
        let most = match self.settings.protocol {
            Protocol::Loki(_) => FORWARDING_LOKI_BATCH_BYTES,
            _ => FORWARDING_BATCH_BYTES,
        };
        self.settings
            .tuning
            .batch_bytes
            .unwrap_or(most)
            .clamp(1, most)
    }

    pub(super) fn batch_wait(&self) -> Duration {
        let default = match self.settings.protocol {
            Protocol::Loki(_) => FORWARDING_LOKI_BATCH_WAIT,
            _ => Duration::ZERO,
        };
        self.settings.tuning.batch_wait.unwrap_or(default)
    }

    pub(super) fn retry_delay(&self, failures: u32) -> Duration {
        let tuning = &self.settings.tuning;
        let ms = |time: Option<Duration>| u64::try_from(time?.as_millis()).ok();
        let first_ms = ms(tuning.first_retry)
            .unwrap_or(0)
            .max(FORWARDING_RETRY.first_ms);
        let longest_ms = ms(tuning.longest_retry).unwrap_or(FORWARDING_RETRY.longest_ms);
        let backoff = Backoff {
            first_ms,
            longest_ms: longest_ms.max(first_ms),
        };
        backoff.delay(failures)
    }

    /// Makes one attempt, after which `batch` has the messages that must be sent again. A failure closes the connection.
    pub(super) async fn send(
        &mut self,
        batch: &mut Batch,
        encoder: &Encoder,
        failures: u32,
    ) -> Result<(), SendError> {
        let settings = &self.settings;
        // Nothing else would show that a name has a new address, or that a port leads to a new container.
        let udp_max_age = matches!(settings.address, Address::Udp(_)).then_some(FORWARDING_IDLE);
        let longest_age = settings.tuning.connection_age.or(udp_max_age);
        let is_young = |opened: Instant| longest_age.is_none_or(|age| opened.elapsed() < age);
        let kept = self
            .connection
            .take()
            .filter(|(_, opened)| is_young(*opened));
        let is_new = kept.is_none();
        let (mut connection, opened) = match kept {
            Some(kept) => kept,
            None => {
                let connecting = timeout(CONNECT_TIMEOUT, connect(settings, failures));
                (connecting.await.map_err(no_response)??, Instant::now())
            }
        };
        // A stream to a slow collector is not given up, because each new connection would repeat the batch's beginning.
        let default_limit = match connection {
            Connection::Stream(_) => Duration::MAX,
            _ => FORWARDING_TIMEOUT,
        };
        let sending = async {
            match &mut connection {
                Connection::Datagrams(socket) => socket.send(batch, is_new).await?,
                Connection::Http(client) => client.post(encoder.loki_request(batch)).await?,
                Connection::Stream(stream) => {
                    let (bytes, ack) = encoder.stream_bytes(batch);
                    stream.send(&bytes).await?;
                    match ack {
                        Some(ack) => {
                            let limit = settings.tuning.ack_timeout.unwrap_or(FORWARDING_TIMEOUT);
                            timeout(limit, stream.expect(&ack))
                                .await
                                .map_err(no_response)??;
                        }
                        None if is_new => stream.wait_for_refusal().await?,
                        None => {}
                    }
                }
            }
            Ok::<(), SendError>(())
        };
        let limit = settings.tuning.timeout.unwrap_or(default_limit);
        timeout(limit, sending).await.map_err(no_response)??;
        self.connection = Some((connection, opened));
        Ok(())
    }

    pub(super) async fn close(&mut self) {
        if let Some((Connection::Stream(mut stream), _)) = self.connection.take() {
            // Servers log an error if TLS ends without a notice.
            let _ = timeout(FORWARDING_FLUSH, stream.io.shutdown()).await;
        }
    }
}

fn no_response(_: tokio::time::error::Elapsed) -> SendError {
    SendError::Failed(NO_RESPONSE.to_owned())
}

impl Datagrams {
    async fn send(&self, batch: &mut Batch, mut is_new: bool) -> io::Result<()> {
        let mut burst = 0;
        while let Some(message) = batch.messages.front() {
            match self {
                Self::Unix(socket) => _ = socket.send(&message.bytes).await?,
                Self::Udp(socket) => {
                    socket.send(&message.bytes).await?;
                    // UDP has no flow control, so a backlog would overflow the collector's receive buffer.
                    burst += message.bytes.len().max(1 << 10);
                    if std::mem::take(&mut is_new) {
                        sleep(FORWARDING_REFUSAL_WAIT).await;
                    } else if burst >= FORWARDING_DATAGRAM_BURST {
                        burst = 0;
                        sleep(Duration::from_millis(1)).await;
                    }
                    // A host answers with an ICMP error if nothing listens on the port.
                    socket.take_error()?.map_or(Ok(()), Err)?;
                }
            }
            batch.messages.pop_front();
        }
        Ok(())
    }
}

async fn connect(settings: &Forwarding, failures: u32) -> io::Result<Connection> {
    let (endpoint, tls) = match &settings.address {
        Address::UnixDatagram(path) => {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            return Ok(Connection::Datagrams(Datagrams::Unix(socket)));
        }
        Address::UnixStream(path) => {
            let io = Box::new(UnixStream::connect(path).await?);
            return Ok(Connection::Stream(ByteStream { io, tcp: None }));
        }
        Address::Udp(endpoint) => {
            let socket = connect_udp(endpoint, failures).await?;
            return Ok(Connection::Datagrams(Datagrams::Udp(socket)));
        }
        Address::Tcp(endpoint) => (endpoint, None),
        Address::Tls { endpoint, tls } => (endpoint, Some(tls)),
    };
    let loki = match &settings.protocol {
        Protocol::Loki(loki) => Some(loki),
        _ => None,
    };
    let proxy = loki.and_then(|loki| loki.proxy.as_ref());
    let first_hop = proxy.map_or(endpoint, |proxy| &proxy.endpoint);
    let socket = TcpStream::connect((first_hop.host.as_str(), first_hop.port)).await;
    let mut socket = socket.map_err(explained(&first_hop.host))?;
    socket.set_nodelay(true)?;
    let tcp = Some(std::net::TcpStream::from(
        socket.as_fd().try_clone_to_owned()?,
    ));
    let io: Box<dyn Io> = match tls {
        None => Box::new(socket),
        Some(tls) => {
            if let Some(proxy) = proxy {
                http::open_tunnel(&mut socket, proxy, endpoint).await?;
            }
            let files = Tls::clone(tls);
            let client = host_ops::task::spawn_blocking(move || read_tls(&files)).await??;
            let name = tls.server_name.as_ref().unwrap_or(&endpoint.host);
            let stream = client.connect(socket, name).await;
            Box::new(stream.map_err(explained(name))?)
        }
    };
    Ok(match loki {
        Some(loki) => Connection::Http(http::Connection::open(io, loki).await?),
        None => Connection::Stream(ByteStream { io, tcp }),
    })
}

/// Returns a function that gives an error of a connection to `host` the wording that all clients share.
fn explained(host: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(outbound::Failure::of(&error, host).reason)
}

/// Connects to one of the host's addresses, and to another one after each failure.
async fn connect_udp(endpoint: &Endpoint, failures: u32) -> io::Result<UdpSocket> {
    let found = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port)).await?;
    let mut addresses = Vec::from_iter(found);
    addresses.sort_by_key(std::net::SocketAddr::is_ipv6);
    let address = addresses.get(failures as usize % addresses.len().max(1));
    let address = *address.ok_or_else(|| io::Error::other("the name has no address"))?;
    let any: IpAddr = match address.is_ipv4() {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Reads the files again for each connection, so that renewed certificates take effect.
fn read_tls(tls: &Tls) -> io::Result<outbound::Tls> {
    let read = |path: &str| {
        host_ops::file::read_regular(Path::new(path), FORWARDING_PEM_BYTES)
            .map_err(|error| io::Error::other(format!("cannot read `{path}`: {error}")))
    };
    let read_option = |path: &Option<String>| path.as_deref().map(read).transpose();
    let identity = read_option(&tls.certificate_file)?.zip(read_option(&tls.key_file)?);
    let identity = identity.map(|(chain, key)| Identity::from_pem(&chain, &key));
    let ca_file = || read_option(&tls.ca_file).map(Option::unwrap_or_default);
    let trust = match (tls.skips_verification, tls.trusts_only_ca_file) {
        (true, _) => Trust::Anyone,
        (false, true) => Trust::Only(ca_file()?),
        (false, false) => Trust::SystemAnd(ca_file()?),
    };
    let identity = identity.transpose()?;
    Ok(outbound::Tls { trust, identity })
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::super::encode::tests::{batch_of, encoder_for};
    use super::*;

    fn transport(driver: &str, options: &[(&str, &str)]) -> (Transport, Encoder) {
        let (encoder, settings) = encoder_for(driver, options);
        (Transport::new(settings), encoder)
    }

    #[tokio::test]
    async fn a_write_to_a_collector_that_has_gone_does_not_count_as_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("tcp://{}", listener.local_addr().unwrap());
        let (mut transport, mut encoder) = transport("syslog", &[("syslog-address", &address)]);
        let mut batch = batch_of(&mut encoder, b"one");
        assert!(transport.send(&mut batch, &encoder, 0).await.is_ok());
        let (mut accepted, _) = listener.accept().await.unwrap();
        assert!(accepted.read(&mut [0; 256]).await.unwrap() > 0);
        drop(accepted);
        assert!(transport.send(&mut batch, &encoder, 0).await.is_err());
    }

    #[tokio::test]
    async fn a_datagram_to_a_closed_port_stays_in_the_batch() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = format!("udp://{}", socket.local_addr().unwrap());
        // A socket that is connected elsewhere refuses the datagram, and keeps other tests from taking the port.
        socket.connect(socket.local_addr().unwrap()).await.unwrap();
        let (mut transport, mut encoder) = transport("gelf", &[("gelf-address", &address)]);
        let mut batch = batch_of(&mut encoder, b"one");
        assert!(transport.send(&mut batch, &encoder, 0).await.is_err());
        assert_eq!(batch.messages.len(), 1);
    }
}
