//! Runs the manager in a process of its own, so that its memory and processor time can be measured.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::control::{ApplyStackRequest, SetMembershipRequest};
use api::convert::{Report, Wire, from_json, to_json};
use api::pki::{Authority, NodeKey, key_hash};
use api::tls::{Expected, Routers, connect, serve_members};
use api::{Identity, Router};
use cluster::{ApplyStack, NodeId, Role};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use crate::fixtures::{self, MANAGER};

const AUTHORITY_FILE: &str = "authority.json";

/// The manager's process. It ends when this value is dropped.
pub(crate) struct Leader {
    directory: PathBuf,
    process: Child,
    address: SocketAddr,
    authority: Authority,
    /// The key of all nodes.
    key: NodeKey,
    control: Channel,
}

fn identity(authority: &Authority, key: &NodeKey, node: NodeId) -> Arc<Identity> {
    let role = if node == MANAGER {
        Role::Manager
    } else {
        Role::Worker
    };
    Arc::new(Identity {
        node,
        role,
        cluster: authority.id(),
        certificate: authority.issue(&key.public_key(), node, role).unwrap(),
        key: key.key.clone(),
        authority: authority.certificate.clone(),
    })
}

/// Runs the manager. Prints its address when it has committed a first change, and ends with its standard input.
pub(crate) async fn serve(directory: &Path) {
    let config = manager::ManagerConfig {
        data_dir: directory.join("manager"),
        engine_id: MANAGER.to_string(),
        node: MANAGER,
        program: String::new(),
        build_id: String::new(),
        group: None,
    };
    let manager = manager::start(config).await.unwrap();
    let workers = Router::new().with(manager.dispatch_service());
    let (channel, server) = api::in_process::pair();
    tokio::spawn(server.serve(workers.clone()));
    // Without processors, the manager's own node gets no tasks.
    let first = Report {
        node: MANAGER.0,
        sequence: 1,
        description: Some(Default::default()),
        ..Report::default()
    };
    let reports = tokio_stream::once(first.to_message()).chain(tokio_stream::pending());
    let mut own = api::dispatch_client(channel)
        .session(reports)
        .await
        .unwrap()
        .into_inner();
    while own.message().await.unwrap().unwrap().acknowledged == 0 {}
    tokio::spawn(async move { while own.next().await.is_some() {} });

    let stored = std::fs::read(directory.join(AUTHORITY_FILE)).unwrap();
    let stored: cluster::Authority = from_json(&stored, "the authority").unwrap();
    let identity = identity(
        &(&stored).try_into().unwrap(),
        &NodeKey::generate().unwrap(),
        MANAGER,
    );
    let routers = Routers {
        workers,
        managers: Router::new().with(manager.control_service()),
        ..Routers::default()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("{}", listener.local_addr().unwrap());
    let end = async { _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await };
    serve_members(listener, identity, routers, manager.members(), end)
        .await
        .unwrap();
}

fn start(directory: &Path) -> (Child, SocketAddr) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg("serve").arg(directory).stdin(Stdio::piped());
    let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(process.stdout.take().unwrap())
        .lines()
        .next();
    (process, line.unwrap().unwrap().parse().unwrap())
}

impl Leader {
    /// Creates a cluster, and admits its workers.
    pub(crate) async fn create(directory: &Path, nodes: usize) -> Self {
        let (authority, key) = (Authority::create().unwrap(), NodeKey::generate().unwrap());
        let (stored, hash) = (
            cluster::Authority::from(&authority),
            key_hash(&key.public_key()),
        );
        std::fs::write(directory.join(AUTHORITY_FILE), to_json(&stored)).unwrap();
        let (process, address) = start(directory);
        let control = connect(
            &identity(&authority, &key, MANAGER),
            vec![address],
            Expected::Manager,
        );
        let change = |action: Value| {
            let (mut control, action_json) =
                (api::control_client(control.clone()), to_json(&action));
            async move {
                _ = control
                    .set_membership(SetMembershipRequest { action_json })
                    .await
                    .unwrap()
            }
        };
        let cluster = json!({
            "id": authority.id(), "authority": stored, "node_subnet": "10.255.0.0/18", "tokens": {}, "created_at": 0,
        });
        change(json!({"create": {"cluster": cluster, "node": MANAGER, "name": "n0", "key": hash}}))
            .await;
        let token = json!({"role": "worker", "secret_hash": "", "created_at": 0, "expires_at": u64::MAX, "uses": nodes});
        change(json!({"add_token": {"id": "all", "token": token}})).await;
        let mut requests = JoinSet::new();
        for node in (0..nodes - 1).map(fixtures::worker) {
            let description = fixtures::description(node);
            requests.spawn(change(json!({"admit": {
                "secret_hash": "", "node": node, "name": description.name, "key": hash,
                "labels": {}, "resources": {}, "description": description,
            }})));
            if requests.len() == 100 {
                requests.join_next().await.unwrap().unwrap();
            }
        }
        requests.join_all().await;
        Self {
            directory: directory.into(),
            process,
            address,
            authority,
            key,
            control,
        }
    }

    pub(crate) fn connect(&self, node: NodeId) -> Channel {
        connect(
            &identity(&self.authority, &self.key, node),
            vec![self.address],
            Expected::Manager,
        )
    }

    pub(crate) async fn apply(&self, stack: ApplyStack) {
        let request = ApplyStackRequest {
            apply_stack_json: to_json(&stack),
            dry_run: false,
        };
        api::control_client(self.control.clone())
            .apply_stack(request)
            .await
            .unwrap();
    }

    /// Kills the manager. Returns how long the next one takes to start.
    pub(crate) fn restart(&mut self) -> Duration {
        self.kill();
        let began = Instant::now();
        (self.process, self.address) = start(&self.directory);
        began.elapsed()
    }

    pub(crate) fn memory(&self) -> String {
        format!("{} MiB", self.figure("status", "VmRSS:", 0) / 1024)
    }

    /// Returns the processor time in hundredths of a second.
    pub(crate) fn ticks(&self) -> u64 {
        self.figure("stat", ")", 11) + self.figure("stat", ")", 12)
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.figure("io", "write_bytes:", 0)
    }

    /// Returns one of the numbers after a label in a file about the process.
    fn figure(&self, file: &str, label: &str, index: usize) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/{file}", self.process.id())).unwrap();
        let mut words = text.split_once(label).unwrap().1.split_whitespace();
        words.nth(index).unwrap().parse().unwrap()
    }

    fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.kill();
    }
}
