//! Tests with real sockets on the loopback interface.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot, watch};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::*;
use crate::dispatch::dispatch_server::Dispatch;
use crate::dispatch::{
    Assignment, BlobData, BlobRequest, ImportPart, ImportReply, LeaveReply, LeaveRequest, Report,
};
use crate::identity::Issued;
use crate::pki::{Authority, NodeKey};
use crate::token::authority_hash;
use crate::{Router, SharedIdentity};

type Stream<T> = tokio_stream::Iter<std::vec::IntoIter<Result<T, Status>>>;

/// How long a test waits for an event before it fails.
const PATIENCE: Duration = Duration::from_secs(20);

/// A service that returns its name and the client as the content of each blob.
struct Whoami {
    name: &'static str,
    /// Is notified when a session has ended.
    session_ended: Arc<Notify>,
}

#[tonic::async_trait]
impl Dispatch for Whoami {
    type SessionStream = tokio_stream::Pending<Result<Assignment, Status>>;
    type GetBlobStream = Stream<BlobData>;
    type ObserveStream = Stream<crate::dispatch::Observed>;

    async fn observe(
        &self,
        _: Request<crate::dispatch::ObserveRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn session(
        &self,
        request: Request<Streaming<Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (mut reports, ended) = (request.into_inner(), self.session_ended.clone());
        tokio::spawn(async move {
            while let Ok(Some(_)) = reports.message().await {}
            ended.notify_one();
        });
        Ok(Response::new(tokio_stream::pending()))
    }

    async fn leave(&self, _: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn import(
        &self,
        _: Request<Streaming<ImportPart>>,
    ) -> Result<Response<ImportReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn check_signature(
        &self,
        _: Request<crate::dispatch::SignatureRequest>,
    ) -> Result<Response<crate::dispatch::SignatureReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn get_logins(
        &self,
        _: Request<crate::dispatch::LoginsRequest>,
    ) -> Result<Response<crate::dispatch::LoginsReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn get_blob(
        &self,
        request: Request<BlobRequest>,
    ) -> Result<Response<Self::GetBlobStream>, Status> {
        assert!(request.remote_addr().unwrap().ip().is_loopback());
        let peer = request.extensions().get::<Peer>();
        let client = peer.map_or_else(String::new, |peer| {
            format!(" {} {} {}", peer.node, peer.role, peer.key)
        });
        let data = format!("{}{client}", self.name).into_bytes();
        Ok(Response::new(tokio_stream::iter(vec![Ok(BlobData {
            data,
        })])))
    }
}

struct Served {
    address: SocketAddr,
    members: watch::Sender<Option<BTreeSet<NodeId>>>,
    session_ended: Arc<Notify>,
    stop: oneshot::Sender<()>,
    server: tokio::task::JoinHandle<()>,
}

impl Served {
    async fn start(identity: impl Into<SharedIdentity>) -> Self {
        let identity = identity.into();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let session_ended = Arc::new(Notify::new());
        let router = |name| {
            let session_ended = session_ended.clone();
            let service = Whoami {
                name,
                session_ended,
            };
            Router::new().with(crate::dispatch_server(service))
        };
        let routers = Routers {
            unknown: Router::new(),
            strangers: router("strangers"),
            workers: router("workers"),
            managers: router("managers"),
        };
        let (members, known) = watch::channel(None);
        let (stop, stopped) = oneshot::channel();
        let server = tokio::spawn(async move {
            let stopped = async {
                let _ = stopped.await;
            };
            serve_members(listener, identity, routers, known, stopped)
                .await
                .unwrap();
        });
        Self {
            address,
            members,
            session_ended,
            stop,
            server,
        }
    }

    async fn end(self) {
        self.stop.send(()).unwrap();
        self.server.await.unwrap();
    }
}

fn identity(authority: &Authority, node: u64, role: Role) -> Arc<Identity> {
    let (node, key) = (NodeId(node), NodeKey::generate().unwrap());
    Arc::new(Identity {
        trust: Default::default(),
        node,
        role,
        cluster: authority.id(),
        certificate: authority.issue(&key.public_key(), node, role).unwrap(),
        key: key.key,
        authority: authority.certificate.clone(),
    })
}

async fn whoami(channel: Channel) -> Result<String, Status> {
    let request = BlobRequest::default();
    let mut blob = crate::dispatch_client(channel)
        .get_blob(request)
        .await?
        .into_inner();
    let data = blob.message().await?.unwrap().data;
    Ok(String::from_utf8(data).unwrap())
}

#[tokio::test]
async fn clients_are_recognized_by_their_certificate() {
    let authority = Authority::create().unwrap();
    let manager = identity(&authority, 1, Role::Manager);
    let worker = identity(&authority, 0xa_bcde_f012, Role::Worker);
    let served = Served::start(manager.clone()).await;
    let unused = "127.0.0.1:1".parse().unwrap();
    for expected in [Expected::Manager, Expected::Node(NodeId(1))] {
        let open = |identity| connect(identity, vec![unused, served.address], expected);
        let key = |identity: &Identity| {
            let key = NodeKey::from_der(&identity.key).unwrap();
            key_hash(&key.public_key())
        };
        assert_eq!(
            whoami(open(&worker)).await.unwrap(),
            format!("workers abcdef012 worker {}", key(&worker))
        );
        assert_eq!(
            whoami(open(&manager)).await.unwrap(),
            format!("managers 00000001 manager {}", key(&manager))
        );
    }
    // A missing service is not a matter of the program's version, but of permissions.
    let channel = connect(&worker, vec![served.address], Expected::Manager);
    let mut control = crate::control_client(channel);
    let refused = control.version(crate::control::VersionRequest {}).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    served.end().await;
}

#[tokio::test]
async fn certificates_of_another_authority_are_refused() {
    let (ours, theirs) = (Authority::create().unwrap(), Authority::create().unwrap());
    let served = Served::start(identity(&ours, 1, Role::Manager)).await;
    // The client knows the server's authority, but has a certificate of another one.
    let foreign = Identity {
        cluster: ours.id(),
        authority: ours.certificate.clone(),
        ..(*identity(&theirs, 1, Role::Manager)).clone()
    };
    let to_ours = connect(&Arc::new(foreign), vec![served.address], Expected::Manager);
    // The server ends the connection only after the client's part of the handshake.
    assert!(whoami(to_ours).await.is_err());
    // The client does not know the server's authority.
    let foreign = Identity {
        cluster: ours.id(),
        authority: theirs.certificate.clone(),
        ..(*identity(&ours, 1, Role::Manager)).clone()
    };
    let to_ours = connect(&Arc::new(foreign), vec![served.address], Expected::Manager);
    assert_eq!(whoami(to_ours).await.unwrap_err().code(), Code::Unavailable);
    served.end().await;
}

#[tokio::test]
async fn a_replaced_authority_is_trusted_until_its_rotation_ends() {
    let first = Authority::create().unwrap();
    let mut cluster = cluster::Cluster {
        id: first.id(),
        authority: (&first).into(),
        node_subnet: Default::default(),
        pool: None,
        tokens: Default::default(),
        is_encrypted: false,
        allows_plain_text: true,
        former_nodes: Default::default(),
        managers: Default::default(),
        created_at: Default::default(),
    };
    let (manager, old) = (
        SharedIdentity::from(identity(&first, 1, Role::Manager)),
        identity(&first, 2, Role::Worker),
    );
    let served = Served::start(manager.clone()).await;
    let open = || connect(&old, vec![served.address], Expected::Manager);
    let early = open();
    whoami(early.clone()).await.unwrap();
    for rotation in 0..cluster::limits::FORMER_AUTHORITIES {
        let former = std::mem::replace(
            &mut cluster.authority,
            (&Authority::create().unwrap()).into(),
        );
        cluster
            .managers
            .certificates
            .former
            .push((Default::default(), former));
        for is_rotating in [true, false] {
            cluster.managers.certificates.is_rotating = is_rotating;
            let mut renewed = (*manager.get()).clone();
            let key = NodeKey::from_der(&renewed.key).unwrap().public_key();
            renewed.renew(Issued::new(&cluster, &key, renewed.node, renewed.role).unwrap());
            manager.set(renewed);
            assert_eq!(whoami(open()).await.is_ok(), rotation == 0 && is_rotating);
            // An absent node still recognizes the manager, and can ask it for a certificate.
            whoami(connect_as_stranger(old.clone(), vec![served.address]))
                .await
                .unwrap();
        }
    }
    let is_closed = async { while whoami(early.clone()).await.is_ok() {} };
    tokio::time::timeout(Duration::from_secs(30), is_closed)
        .await
        .unwrap();
    served.end().await;
}

#[test]
fn a_certificate_is_renewed_after_half_of_its_life_and_if_it_is_not_valid_yet() {
    let identity = identity(&Authority::create().unwrap(), 1, Role::Worker);
    for (days, expect) in [
        (-2, true),
        (0, false),
        (182, false),
        (183, true),
        (400, true),
    ] {
        let now = cluster::Timestamp(crate::now_ms().saturating_add_signed(days * 86_400_000));
        assert_eq!(identity.needs_renewal(now), expect, "after {days} days");
    }
}

#[tokio::test]
async fn clients_refuse_other_nodes_than_the_expected_one() {
    let authority = Authority::create().unwrap();
    let served = Served::start(identity(&authority, 2, Role::Worker)).await;
    let client = identity(&authority, 1, Role::Manager);
    let open = |expected| whoami(connect(&client, vec![served.address], expected));
    assert!(open(Expected::Node(NodeId(2))).await.is_ok());
    for other in [Expected::Manager, Expected::Node(NodeId(3))] {
        assert_eq!(open(other).await.unwrap_err().code(), Code::Unavailable);
    }
    served.end().await;
}

#[tokio::test]
async fn servers_stop_although_a_session_is_open() {
    let authority = Authority::create().unwrap();
    let served = Served::start(identity(&authority, 1, Role::Manager)).await;
    let client = identity(&authority, 2, Role::Worker);
    let channel = connect(&client, vec![served.address], Expected::Manager);
    let mut session = open_session(channel).await;
    served.end().await;
    assert!(session.message().await.is_err());
}

async fn open_session(channel: Channel) -> Streaming<Assignment> {
    let reports = tokio_stream::pending::<Report>();
    let session = crate::dispatch_client(channel).session(reports).await;
    session.unwrap().into_inner()
}

#[tokio::test]
async fn both_ends_notice_a_broken_connection() {
    let authority = Authority::create().unwrap();
    let served = Served::start(identity(&authority, 1, Role::Manager)).await;
    let cable = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (near, far) = (cable.local_addr().unwrap(), served.address);
    let (cut, is_cut) = oneshot::channel::<()>();
    let cable = tokio::spawn(async move {
        let (mut client, _) = cable.accept().await.unwrap();
        let mut server = TcpStream::connect(far).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            _ = is_cut => {}
        }
        // The connection stays open, but transfers nothing.
        std::future::pending::<()>().await;
        drop((client, server));
    });
    let client = identity(&authority, 2, Role::Worker);
    let mut session = open_session(connect(&client, vec![near], Expected::Manager)).await;
    let early = tokio::time::timeout(KEEP_ALIVE * 3, session.message()).await;
    assert!(early.is_err(), "an idle connection stays open");
    cut.send(()).unwrap();
    let ended = tokio::time::timeout(PATIENCE, session.message()).await;
    assert!(ended.unwrap().is_err());
    let noticed = tokio::time::timeout(PATIENCE, served.session_ended.notified()).await;
    assert!(noticed.is_ok());
    cable.abort();
    served.end().await;
}

#[tokio::test]
async fn removed_nodes_are_refused_and_disconnected() {
    let authority = Authority::create().unwrap();
    let served = Served::start(identity(&authority, 1, Role::Manager)).await;
    let client = identity(&authority, 2, Role::Worker);
    let open = || connect(&client, vec![served.address], Expected::Manager);
    let mut session = open_session(open()).await;
    let others = BTreeSet::from([NodeId(1)]);
    served.members.send_replace(Some(others));
    let ended = tokio::time::timeout(PATIENCE, session.message()).await;
    assert!(ended.unwrap().is_err());
    let refused = whoami(open()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    // A node that joins again is accepted.
    served.members.send_replace(Some([NodeId(2)].into()));
    assert!(whoami(open()).await.is_ok());
    served.end().await;
}

#[tokio::test]
async fn new_nodes_find_the_cluster_of_their_token() {
    let authority = Authority::create().unwrap();
    let served = Served::start(identity(&authority, 1, Role::Manager)).await;
    let hash = authority_hash(&authority.certificate);
    let contact = first_contact(served.address, &hash).await.unwrap();
    assert_eq!(contact.authority, authority.certificate);
    assert_eq!(whoami(contact.channel).await.unwrap(), "strangers");
    served.end().await;

    let served = Served::start(identity(&authority, 2, Role::Worker)).await;
    let worker = first_contact(served.address, &hash).await;
    assert_eq!(worker.unwrap_err(), FirstContactError::Worker);
    served.end().await;
}

#[tokio::test]
async fn new_nodes_send_nothing_to_another_cluster() {
    let authority = Authority::create().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let manager = identity(&authority, 1, Role::Manager);
    let server = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let (chain, key) = credentials(&manager);
        let config = rustls::ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        acceptor.accept(stream).await.map(|_| ())
    });
    let other = Authority::create().unwrap();
    let contact = first_contact(address, &authority_hash(&other.certificate)).await;
    let cluster = authority.id();
    assert_eq!(
        contact.unwrap_err(),
        FirstContactError::OtherCluster { cluster }
    );
    assert!(
        server.await.unwrap().is_err(),
        "the client ends the handshake, so it cannot send data"
    );
}

#[tokio::test]
async fn unusable_addresses_are_explained() {
    let hash = [0; 16];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let port = address.port();
    let silent = first_contact_within(address, &hash, Duration::from_millis(50)).await;
    assert_eq!(silent.unwrap_err(), FirstContactError::Silent { port });

    let answer = tokio::spawn(async move {
        // The first connection belongs to the attempt above.
        for _ in 0..2 {
            let (mut stream, _) = listener.accept().await.unwrap();
            let text = b"HTTP/1.1 400 Bad Request\r\n\r\n";
            let _ = tokio::io::AsyncWriteExt::write_all(&mut stream, text).await;
        }
    });
    let other = first_contact(address, &hash).await;
    assert_eq!(other.unwrap_err(), FirstContactError::NotOrc { port });
    answer.await.unwrap();

    let refused = first_contact(address, &hash).await;
    assert_eq!(refused.unwrap_err(), FirstContactError::Refused { port });
}
