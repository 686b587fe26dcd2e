//! Tests of a manager whose other nodes connect over TLS.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::assignments::Incoming;
use api::control::control_client::ControlClient;
use api::control::{ApplyStackRequest, BlobChunk, SetMembershipRequest};
use api::convert::{Report, Wire, to_json};
use api::dispatch::{Assignment, BlobRequest, LeaveRequest};
use api::membership::{AdmitReply, AdmitRequest};
use api::pki::{Authority, NodeKey, key_hash};
use api::tls::{Expected, Routers, connect, first_contact, serve_members};
use api::token::JoinToken;
use api::{Identity, Router};
use cluster::feed::Received;
use cluster::{
    ApplyStack, Candidate, Cluster, FileDigests, FileMount, MembershipAction, NodeDescription,
    NodeId, Role, StackSpec, Timestamp, Token,
};
use manager::{Manager, ManagerConfig};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// How long a test waits for a message before it fails.
const PATIENCE: Duration = Duration::from_secs(20);

/// The session of an agent. It ends when this value is dropped.
struct Session {
    reports: mpsc::Sender<api::dispatch::Report>,
    incoming: Incoming,
    assignments: Streaming<Assignment>,
}

impl Session {
    /// Opens a session that reports for a node.
    async fn open(channel: &Channel, node: u64) -> Result<Self, Status> {
        let (reports, sent) = mpsc::channel(8);
        let description = NodeDescription {
            os: "linux".into(),
            program: env!("CARGO_PKG_VERSION").into(),
            ..NodeDescription::default()
        };
        let report = Report {
            node,
            sequence: 1,
            description: Some(description),
            ..Report::default()
        };
        reports.send(report.to_message()).await.unwrap();
        let mut dispatch = api::dispatch_client(channel.clone());
        let assignments = dispatch.session(ReceiverStream::new(sent)).await?;
        Ok(Self {
            reports,
            assignments: assignments.into_inner(),
            incoming: Incoming::default(),
        })
    }

    async fn next(&mut self) -> Result<Option<Received>, Status> {
        let message = tokio::time::timeout(PATIENCE, self.assignments.message()).await;
        let message = message.expect("the manager sends no message")?;
        let message = message.expect("an error precedes the end");
        Ok(self.incoming.read(&message)?.0)
    }

    /// Waits until the node has a task.
    async fn wait_for_task(&mut self) -> cluster::TaskId {
        loop {
            let task = match self.next().await.unwrap() {
                Some(Received::Complete(all)) => all.tasks.into_keys().next(),
                Some(Received::Delta(delta)) => delta.tasks.into_keys().next(),
                None => None,
            };
            if let Some(task) = task {
                return task;
            }
        }
    }

    /// Waits until the manager ends the session.
    async fn end(mut self) -> Status {
        loop {
            if let Err(status) = self.next().await {
                return status;
            }
        }
    }
}

/// The manager `n1` of a cluster, which is node 7.
struct Node {
    manager: Manager,
    control: ControlClient<Channel>,
    own: Session,
    authority: Authority,
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    server: tokio::task::JoinHandle<()>,
    _directory: TempDir,
}

impl Node {
    async fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let config = ManagerConfig {
            data_dir: directory.path().join("data"),
            engine_id: "00000007".into(),
            node: NodeId(7),
            program: env!("CARGO_PKG_VERSION").into(),
            build_id: "test".into(),
            group: None,
        };
        let manager = manager::start(config).await.unwrap();
        let (channel, server) = api::in_process::pair();
        let router = Router::new()
            .with(manager.control_service())
            .with(manager.dispatch_service());
        tokio::spawn(server.serve(router));
        let mut own = Session::open(&channel, 7).await.unwrap();
        while own
            .assignments
            .message()
            .await
            .unwrap()
            .unwrap()
            .acknowledged
            == 0
        {}

        let (authority, key) = (Authority::create().unwrap(), NodeKey::generate().unwrap());
        let public_key = key.public_key();
        let identity = Identity {
            trust: Default::default(),
            node: NodeId(7),
            role: Role::Manager,
            cluster: authority.id(),
            certificate: authority
                .issue(&public_key, NodeId(7), Role::Manager)
                .unwrap(),
            key: key.key,
            authority: authority.certificate.clone(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let routers = Routers {
            unknown: Router::new(),
            strangers: Router::new().with(manager.admission_service()),
            workers: Router::new().with(manager.dispatch_service()),
            managers: Router::new(),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let members = manager.members();
        let server = tokio::spawn(async move {
            let stopped = async { _ = stopped.await };
            serve_members(listener, Arc::new(identity), routers, members, stopped)
                .await
                .unwrap();
        });
        let mut node = Self {
            control: api::control_client(channel),
            manager,
            own,
            authority,
            address,
            stop,
            server,
            _directory: directory,
        };
        node.create_cluster(key_hash(&public_key)).await;
        node
    }

    async fn create_cluster(&mut self, key: String) {
        let cluster = Cluster {
            is_encrypted: false,
            allows_plain_text: true,
            id: self.authority.id(),
            authority: (&self.authority).into(),
            node_subnet: "10.255.0.0/24".parse().unwrap(),
            pool: None,
            tokens: Default::default(),
            former_nodes: Default::default(),
            managers: Default::default(),
            created_at: Timestamp(0),
        };
        self.change(MembershipAction::Create {
            cluster: Box::new(cluster),
            node: NodeId(7),
            name: "n1".into(),
            key,
        })
        .await;
    }

    async fn change(&mut self, action: MembershipAction) {
        let action_json = to_json(&action);
        let request = SetMembershipRequest { action_json };
        self.control.set_membership(request).await.unwrap();
    }

    async fn add_token(&mut self) -> JoinToken {
        let token = JoinToken::generate(Role::Worker, &self.authority.certificate).unwrap();
        let added = Token {
            role: Role::Worker,
            secret_hash: token.secret_hash(),
            created_at: Timestamp(0),
            expires_at: Timestamp(u64::MAX),
            uses: 1,
        };
        let id = token.id();
        self.change(MembershipAction::AddToken { id, token: added })
            .await;
        token
    }

    /// Sends a request to join, as node 8 with the name `n2`.
    async fn admit(
        &self,
        token: &JoinToken,
        key: &NodeKey,
        change: impl FnOnce(&mut AdmitRequest),
    ) -> Result<AdmitReply, Status> {
        let contact = first_contact(self.address, &token.authority_hash).await;
        let candidate = Candidate {
            secret_hash: String::new(),
            node: NodeId(8),
            name: "n2".into(),
            key: String::new(),
            labels: Default::default(),
            resources: Default::default(),
            description: NodeDescription::default(),
            import: Default::default(),
        };
        let mut request = AdmitRequest {
            secret: token.secret.into(),
            public_key: key.public_key(),
            candidate_json: to_json(&candidate),
            sent_at_ms: now_ms(),
            program: env!("CARGO_PKG_VERSION").into(),
        };
        change(&mut request);
        let mut admission = api::admission_client(contact.unwrap().channel);
        admission
            .admit(request)
            .await
            .map(tonic::Response::into_inner)
    }

    /// Admits node 8. Returns its connection to the manager.
    async fn add_worker(&mut self) -> Channel {
        let (token, key) = (self.add_token().await, NodeKey::generate().unwrap());
        let reply = self.admit(&token, &key, |_| {}).await.unwrap();
        assert_eq!(
            (
                reply.role.as_str(),
                reply.manager.as_str(),
                reply.warning.as_str()
            ),
            ("worker", "n1", "")
        );
        let identity = Identity {
            trust: Default::default(),
            node: NodeId(8),
            role: Role::Worker,
            cluster: reply.cluster,
            certificate: reply.certificate,
            key: key.key,
            authority: self.authority.certificate.clone(),
        };
        connect(&Arc::new(identity), vec![self.address], Expected::Manager)
    }

    /// Runs a service with a secret on nodes with this role. Returns the digest of the secret.
    async fn apply_stack(&mut self, name: &str, role: &str) -> String {
        let data = format!("secret of {name}").into_bytes();
        let stored = self
            .control
            .put_blob(tokio_stream::iter([BlobChunk { data }]));
        let digest = stored.await.unwrap().into_inner().digest;
        let placement = serde_json::json!({"constraints": [format!("node.role == {role}")]});
        let project = serde_json::json!({"name": name, "services": {"web": {
            "image": "x", "network_mode": "none", "deploy": {"placement": placement}}}});
        let project = serde_json::from_value(project).unwrap();
        let mut spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        let web = Arc::make_mut(spec.services.get_mut("web").unwrap());
        web.files.push(FileMount {
            target: "/run/secrets/key".into(),
            digest: digest.clone(),
            uid: None,
            gid: None,
            mode: 0o400,
            path: None,
        });
        let apply_stack_json = to_json(&ApplyStack::new(spec));
        let request = ApplyStackRequest {
            apply_stack_json,
            dry_run: false,
        };
        self.control.apply_stack(request).await.unwrap();
        digest
    }

    async fn end(self) {
        self.stop.send(()).unwrap();
        self.server.await.unwrap();
        self.manager.shutdown().await;
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    u64::try_from(since.as_millis()).unwrap()
}

async fn read_blob(channel: &Channel, digest: &str) -> Result<Vec<u8>, Status> {
    let digest = digest.to_owned();
    let mut dispatch = api::dispatch_client(channel.clone());
    let blob = dispatch.get_blob(BlobRequest { digest }).await?;
    Ok(blob.into_inner().message().await?.unwrap().data)
}

#[tokio::test]
async fn tokens_admit_one_machine_that_fits() {
    let mut node = Node::start().await;
    let (token, key) = (node.add_token().await, NodeKey::generate().unwrap());
    let old = node.admit(&token, &key, |request| request.program = "0.0.9".into());
    let old = old.await.unwrap_err();
    assert_eq!(
        old.message(),
        format!(
            "the cluster needs orc {} or later, and n2 runs orc 0.0.9",
            cluster::ClusterVersion::CURRENT
        )
    );
    let late = node.admit(&token, &key, |request| request.sent_at_ms = 0);
    let late = late.await.unwrap_err();
    assert!(
        late.message().starts_with("the clocks differ: n1 has"),
        "{late}"
    );

    let hour_ago = now_ms() - 3_600_000;
    let joined = node.admit(&token, &key, |request| request.sent_at_ms = hour_ago);
    assert!(
        joined
            .await
            .unwrap()
            .warning
            .starts_with("the clocks differ")
    );
    // The machine may not have received the answer.
    assert!(node.admit(&token, &key, |_| {}).await.is_ok());
    let other = NodeKey::generate().unwrap();
    let used = node.admit(&token, &other, |_| {}).await.unwrap_err();
    assert_eq!(used.message(), "the token was already used");
    assert_eq!(
        api::refusal::Details::of(&used).hint.as_deref(),
        Some("run `orc cluster token worker` on the manager to get a new one")
    );
    node.end().await;
}

#[tokio::test]
async fn f46_secrets_cannot_be_guessed_quickly() {
    let node = Node::start().await;
    let key = NodeKey::generate().unwrap();
    let guess = JoinToken::generate(Role::Worker, &node.authority.certificate).unwrap();
    let mut codes = Vec::new();
    // Each attempt takes a few milliseconds. On a slow machine, more than six may be needed.
    while codes.last() != Some(&Code::ResourceExhausted) {
        codes.push(node.admit(&guess, &key, |_| {}).await.unwrap_err().code());
        assert!(codes.len() < 100, "attempts are not limited");
    }
    assert!(codes.len() > 5 && codes[..5] == [Code::FailedPrecondition; 5]);
    node.end().await;
}

#[tokio::test]
async fn f47_workers_reach_only_what_their_tasks_need() {
    let mut node = Node::start().await;
    let worker = node.add_worker().await;
    let mut session = Session::open(&worker, 8).await.unwrap();
    let foreign = node.apply_stack("ours", "manager").await;
    let own = node.apply_stack("theirs", "worker").await;
    let task = node.own.wait_for_task().await;
    session.wait_for_task().await;
    assert_eq!(read_blob(&worker, &own).await.unwrap(), b"secret of theirs");
    let refused = read_blob(&worker, &foreign).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);

    let statuses = vec![(task, Default::default())];
    let report = Report {
        node: 8,
        statuses,
        ..Report::default()
    };
    session.reports.send(report.to_message()).await.unwrap();
    assert_eq!(session.end().await.code(), Code::PermissionDenied);
    let posing = Session::open(&worker, 7).await.unwrap().end().await;
    assert_eq!(posing.code(), Code::PermissionDenied);
    assert_eq!(
        posing.message(),
        "node 00000008 cannot report for node 00000007"
    );
    let control = api::control_client(worker)
        .apply_stack(api::control::ApplyStackRequest::default())
        .await;
    assert_eq!(control.unwrap_err().code(), Code::PermissionDenied);
    node.end().await;
}

#[tokio::test]
async fn removed_nodes_are_refused() {
    let mut node = Node::start().await;
    let worker = node.add_worker().await;
    let mut session = Session::open(&worker, 8).await.unwrap();
    session.next().await.unwrap();
    node.change(MembershipAction::RemoveNode {
        node: NodeId(8),
        lose_volumes: false,
        force: false,
        leaving: true,
    })
    .await;
    assert_eq!(session.end().await.code(), Code::PermissionDenied);
    let again = Session::open(&worker, 8).await.map(|_| ()).unwrap_err();
    assert_eq!(again.code(), Code::PermissionDenied);
    let blob = read_blob(&worker, &"0".repeat(64)).await.unwrap_err();
    assert_eq!(blob.code(), Code::PermissionDenied);
    node.end().await;
}

#[tokio::test]
async fn a_node_that_left_by_force_can_be_removed_at_once() {
    let mut node = Node::start().await;
    let worker = node.add_worker().await;
    let mut session = Session::open(&worker, 8).await.unwrap();
    session.next().await.unwrap();
    let mut dispatch = api::dispatch_client(worker);
    dispatch.leave(LeaveRequest { force: true }).await.unwrap();
    node.change(MembershipAction::RemoveNode {
        node: NodeId(8),
        lose_volumes: false,
        force: false,
        leaving: false,
    })
    .await;
    assert_eq!(session.end().await.code(), Code::PermissionDenied);
    node.end().await;
}
