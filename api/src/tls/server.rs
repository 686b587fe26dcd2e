//! The server end. It knows each client's node and role from its certificate; clients without one are strangers.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use cluster::{NodeId, Role};
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::server::TcpConnectInfo;
use tower::Service;

use super::{HTTP2, KEEP_ALIVE, Peer, authorities, credentials, provider};
use crate::connection::Connection;
use crate::limits::{
    HANDSHAKE_TIMEOUT, MAX_NODE_CONNECTIONS, MAX_STRANGER_REQUESTS, MAX_STRANGERS, STRANGER_TIMEOUT,
};
use crate::refusal::not_a_member;
use crate::{Identity, Router, SharedIdentity, unix};

/// The delay before the next attempt after a connection could not be accepted, for example because no file descriptor
/// was free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long running requests may take when the server stops. The sessions of agents would never end by themselves.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
/// How long a node may be unknown after it has joined.
const MEMBER_WAIT: Duration = Duration::from_secs(1);

/// The services for each kind of client.
#[derive(Clone, Default)]
pub struct Routers {
    /// For clients without a certificate.
    pub strangers: Router,
    /// For workers of the cluster.
    pub workers: Router,
    /// For managers of the cluster.
    pub managers: Router,
    /// For nodes that have a certificate, but are not among the [`Members`]. Other services refuse them as removed.
    pub unknown: Router,
}

/// The reason why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node's identity is damaged.
    #[error("the node's certificate or key is damaged")]
    Identity(#[source] io::Error),
    /// The HTTP server failed.
    #[error("cannot serve requests")]
    Transport(#[from] tonic::transport::Error),
}

/// The nodes of the cluster; `None` while they are not known.
pub type Members = watch::Receiver<Option<BTreeSet<NodeId>>>;

/// Serves requests until `shutdown` is done. Then running requests get a second to finish. The connections of nodes
/// that are removed from `members` are closed.
///
/// # Errors
/// The node's identity is damaged.
pub async fn serve_members(
    listener: TcpListener,
    identity: impl Into<SharedIdentity>,
    routers: Routers,
    members: Members,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let shared = identity.into();
    let identity = shared.get();
    let config = config(&identity).map_err(ServeError::Identity)?;
    let (close, closing) = watch::channel(false);
    let (accepted, connections) = mpsc::channel(1);
    let acceptor = Acceptor {
        shared,
        identity,
        tls: TlsAcceptor::from(Arc::new(config)),
        strangers: Arc::new(Semaphore::new(MAX_STRANGERS)),
        nodes: Arc::new(Semaphore::new(MAX_NODE_CONNECTIONS)),
        members,
        closing,
        accepted,
    };
    tokio::spawn(acceptor.accept(listener));
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let shutdown = async move {
        shutdown.await;
        // Fails only if the server has ended.
        let _ = stop.send(());
    };
    let services = ByRole {
        routers,
        stranger_requests: Arc::new(Semaphore::new(MAX_STRANGER_REQUESTS)),
    };
    let server = unix::server()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .serve_with_incoming_shutdown(services, ReceiverStream::new(connections), shutdown);
    let close = async {
        if stopped.await.is_ok() {
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        }
        close.send_replace(true);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = server => Ok(served?),
        () = close => Ok(()),
    }
}

fn config(identity: &Identity) -> io::Result<ServerConfig> {
    let authorities = authorities(identity)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(authorities.into(), provider())
        .allow_unauthenticated()
        .build()
        .map_err(io::Error::other)?;
    let (chain, key) = credentials(identity);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(io::Error::other)?;
    // Every connection checks the certificates.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(config)
}

/// The client of a connection.
#[derive(Clone)]
struct Client {
    peer: Option<Peer>,
    is_member: bool,
    address: SocketAddr,
}

/// Accepts connections. Strangers and nodes have separate limits, so that strangers cannot keep nodes away.
#[derive(Clone)]
struct Acceptor {
    shared: SharedIdentity,
    /// The identity that `tls` uses.
    identity: Arc<Identity>,
    tls: TlsAcceptor,
    strangers: Arc<Semaphore>,
    nodes: Arc<Semaphore>,
    members: Members,
    closing: watch::Receiver<bool>,
    accepted: mpsc::Sender<io::Result<Connection<TlsStream<TcpStream>, Client>>>,
}

impl Acceptor {
    /// Accepts connections until the server stops. Connections above a limit are closed immediately.
    async fn accept(mut self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = self.accepted.closed() => return,
            };
            match accepted {
                Ok((stream, address)) => {
                    self.follow_identity();
                    // Every client is a stranger until it has shown its certificate.
                    if let Ok(place) = self.strangers.clone().try_acquire_owned() {
                        tokio::spawn(self.clone().check_client(stream, address, place));
                    }
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// Changes to a renewed certificate, unless it is damaged.
    fn follow_identity(&mut self) {
        let identity = self.shared.get();
        if !Arc::ptr_eq(&identity, &self.identity)
            && let Ok(config) = config(&identity)
        {
            (self.identity, self.tls) = (identity, Arc::new(config).into());
        }
    }

    /// Checks a client's certificate, and passes the connection to the server.
    async fn check_client(
        self,
        stream: TcpStream,
        address: SocketAddr,
        place: OwnedSemaphorePermit,
    ) {
        // Without this option, small messages wait for the answers to earlier ones.
        let _ = stream.set_nodelay(true);
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.tls.accept(stream));
        let Ok(Ok(stream)) = handshake.await else {
            return;
        };
        let certificate = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let (peer, place) = match certificate.first().map(Peer::of) {
            None => (None, place),
            // The authority signs only certificates that identify a node.
            Some(None) => return,
            Some(peer) => match self.nodes.try_acquire_owned() {
                Ok(place) => (peer, place),
                Err(_) => return,
            },
        };
        let node = peer.as_ref().map(|peer| peer.node);
        let is_member = match node {
            Some(node) => is_member(node, self.members.clone()).await,
            None => false,
        };
        let (mut closing, members) = (self.closing, self.members);
        let end = async move {
            let limit = async {
                match node.filter(|_| is_member) {
                    Some(node) => removed(node, members).await,
                    None => tokio::time::sleep(STRANGER_TIMEOUT).await,
                }
            };
            tokio::select! {
                _ = closing.wait_for(|close| *close) => {}
                () = limit => {}
                () = trust_ends(&self.identity, &self.shared) => {}
            }
        };
        let connection = Connection {
            stream: Box::new(stream),
            client: Client {
                peer,
                is_member,
                address,
            },
            end: Box::pin(end),
            _place: Box::new(place),
        };
        // Fails only if the server has stopped.
        let _ = self.accepted.send(Ok(connection)).await;
    }
}

/// Returns whether a node belongs to the cluster. A node that has just joined may not be known yet.
async fn is_member(node: NodeId, mut members: Members) -> bool {
    let is_known = members.wait_for(|known| known.as_ref().is_none_or(|all| all.contains(&node)));
    let found = tokio::time::timeout(MEMBER_WAIT, is_known).await;
    // If the sender was dropped, the members are as unknown as before.
    found.is_ok()
}

/// Waits until the node distrusts an authority that it trusted before. Clients must then prove their identity again.
async fn trust_ends(before: &Identity, shared: &SharedIdentity) {
    let has_ended = |now: &Arc<Identity>| {
        before
            .trusted()
            .any(|old| now.trusted().all(|new| new != old))
    };
    // Cannot fail: `shared` has the sender.
    let _ = shared.subscribe().wait_for(has_ended).await;
    // Requests in progress get time for their answers.
    tokio::time::sleep(SHUTDOWN_GRACE).await;
}

/// Waits until a node was removed, and received the answer to its last request.
async fn removed(node: NodeId, mut members: Members) {
    let is_removed = |known: &Option<BTreeSet<_>>| {
        let all = known.as_ref();
        all.is_some_and(|all| !all.contains(&node))
    };
    if members.wait_for(is_removed).await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(SHUTDOWN_GRACE).await;
}

/// Passes each request to the services for its client's role.
#[derive(Clone)]
struct ByRole {
    routers: Routers,
    stranger_requests: Arc<Semaphore>,
}

impl ByRole {
    /// Passes on a request of a client without a certificate, unless there are too many of them.
    fn call_as_stranger(
        &mut self,
        request: http::Request<Body>,
    ) -> <Self as Service<http::Request<Body>>>::Future {
        let Ok(place) = self.stranger_requests.clone().try_acquire_owned() else {
            return refuse(Status::resource_exhausted(format!(
                "{MAX_STRANGER_REQUESTS} machines are joining already, which is the limit; try again"
            )));
        };
        let reply = self.routers.strangers.call(request);
        Box::pin(async move {
            let reply = reply.await;
            drop(place);
            reply
        })
    }
}

fn refuse(status: Status) -> <ByRole as Service<http::Request<Body>>>::Future {
    Box::pin(std::future::ready(Ok(status.into_http())))
}

impl Service<http::Request<Body>> for ByRole {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <Router as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let extensions = request.extensions_mut();
        let client = extensions.remove::<Client>();
        extensions.insert(TcpConnectInfo {
            local_addr: None,
            remote_addr: client.as_ref().map(|client| client.address),
        });
        let is_member = client.as_ref().is_some_and(|client| client.is_member);
        let peer = client.and_then(|client| client.peer);
        let role = peer.as_ref().map(|peer| peer.role);
        if let Some(peer) = peer {
            extensions.insert(peer);
        }
        let (router, client) = match role {
            None => (&mut self.routers.strangers, "a machine outside the cluster"),
            Some(_) if !is_member => match self.routers.unknown.has_service_of(&request) {
                true => (&mut self.routers.unknown, "an unknown node"),
                false => return refuse(not_a_member()),
            },
            Some(Role::Worker) => (&mut self.routers.workers, "a worker"),
            Some(Role::Manager) => (&mut self.routers.managers, "another manager"),
        };
        if !router.has_service_of(&request) {
            let path = request.uri().path();
            return refuse(Status::permission_denied(format!(
                "{client} cannot use {path}"
            )));
        }
        match role {
            None => self.call_as_stranger(request),
            Some(_) => router.call(request),
        }
    }
}
