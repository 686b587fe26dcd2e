//! The client end: channels to managers and to certain nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::{NodeId, Role};
use futures_util::future::select_ok;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Uri};

use super::{HTTP2, KEEP_ALIVE, authorities, credentials, provider};
use crate::limits::{CONNECT_AGAIN, CONNECT_STAGGER, CONNECT_TIMEOUT};
use crate::pki::{node_name, role_name};
use crate::{Identity, SharedIdentity, unix};

/// The node that a client expects at the other end. All others are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Any manager of the cluster.
    Manager,
    /// A certain node.
    Node(NodeId),
}

/// Creates a channel to a node. It connects on first use, and reconnects if the connection is lost. Each time it uses
/// the first address that answers.
pub fn connect(
    identity: &(impl Clone + Into<SharedIdentity>),
    addresses: Vec<SocketAddr>,
    expected: Expected,
) -> Channel {
    connect_with_keep_alive(identity, addresses, expected, KEEP_ALIVE)
}

/// Does the same as [`connect`]. The connection counts as lost if the node is silent for twice the time `keep_alive`.
pub fn connect_with_keep_alive(
    identity: &(impl Clone + Into<SharedIdentity>),
    addresses: Vec<SocketAddr>,
    expected: Expected,
    keep_alive: Duration,
) -> Channel {
    let identity: SharedIdentity = identity.clone().into();
    let target = move || Target::of(&identity.get(), addresses.clone(), expected, true);
    channel(Arc::new(target), None, keep_alive)
}

/// Creates a channel to a manager of the node's cluster, without showing the node's own certificate.
pub fn connect_as_stranger(identity: Arc<Identity>, addresses: Vec<SocketAddr>) -> Channel {
    let target = move || Target::of(&identity, addresses.clone(), Expected::Manager, false);
    channel(Arc::new(target), None, KEEP_ALIVE)
}

/// Creates a channel. The first connection may exist already. `target` is called for each further one, because
/// certificates change, and fails if the node's own identity is damaged.
pub(super) fn channel(
    target: Arc<dyn Fn() -> io::Result<Target> + Send + Sync>,
    mut first: Option<TlsStream<TcpStream>>,
    keep_alive: Duration,
) -> Channel {
    let connector = tower::service_fn(move |_: Uri| {
        let first = first.take();
        let target = target.clone();
        async move {
            let stream = match first {
                Some(stream) => stream,
                None => target()?.open().await?,
            };
            io::Result::Ok(TokioIo::new(stream))
        }
    });
    unix::endpoint()
        .http2_keep_alive_interval(keep_alive)
        .keep_alive_timeout(keep_alive)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

fn config(identity: &Identity, shows_certificate: bool) -> io::Result<ClientConfig> {
    let (chain, key) = credentials(identity);
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(authorities(identity)?);
    let mut config = match shows_certificate {
        true => builder
            .with_client_auth_cert(chain, key)
            .map_err(io::Error::other)?,
        false => builder.with_no_client_auth(),
    };
    // Every connection checks the certificates.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(config)
}

/// The other end of a channel.
#[derive(Clone)]
pub(super) struct Target {
    addresses: Vec<SocketAddr>,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Target {
    fn of(
        identity: &Identity,
        addresses: Vec<SocketAddr>,
        expected: Expected,
        shows_certificate: bool,
    ) -> io::Result<Self> {
        let name = match expected {
            Expected::Manager => role_name(Role::Manager, &identity.cluster),
            Expected::Node(node) => node_name(node, &identity.cluster),
        };
        Self::new(addresses, config(identity, shows_certificate)?, name)
    }

    pub(super) fn new(
        addresses: Vec<SocketAddr>,
        config: ClientConfig,
        name: String,
    ) -> io::Result<Self> {
        Ok(Self {
            addresses,
            config: Arc::new(config),
            name: ServerName::try_from(name).map_err(io::Error::other)?,
        })
    }

    /// Opens a connection to the first address that answers.
    async fn open(&self) -> io::Result<TlsStream<TcpStream>> {
        if self.addresses.is_empty() {
            return Err(io::Error::other("the node has no address"));
        }
        let mut attempts = Vec::new();
        for (address, position) in self.addresses.iter().copied().zip(0..) {
            attempts.push(Box::pin(async move {
                if position > 0 {
                    // Earlier addresses start first, but a silent one does not hold up the others (RFC 8305).
                    tokio::time::sleep(CONNECT_STAGGER * position).await;
                }
                let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.open_at(address)).await;
                let opened = opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                opened.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
            }));
        }
        Ok(select_ok(attempts).await?.0)
    }

    pub(super) async fn open_at(&self, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
        let stream = connect_tcp(address).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(self.config.clone());
        connector.connect(self.name.clone(), stream).await
    }
}

/// Connects to a host. The kernel repeats a lost request only after seconds, so short attempts run beside the first one.
/// They notice at once that a broken link works again.
async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let again = async {
        tokio::time::sleep(CONNECT_AGAIN).await;
        loop {
            if let Ok(result) =
                tokio::time::timeout(CONNECT_AGAIN, TcpStream::connect(address)).await
            {
                return result;
            }
        }
    };
    tokio::select! {
        result = TcpStream::connect(address) => result,
        result = again => result,
    }
}
