//! The process of one manager, with the services that an engine gives it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::convert::{Report, Wire, from_json};
use api::pki::NodeKey;
use api::tls::{Routers, serve_members};
use api::{Identity, Router};
use cluster::{ChangeKind, MembershipAction, NodeId, Role};
use manager::{Group, GroupConfig, Manager};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;

use crate::fixtures::{self, AUTHORITY_FILE, MANAGER};

/// The number of concurrent writers, and how long they write.
pub(crate) const WRITERS: usize = 64;
const WRITING: Duration = Duration::from_secs(5);

/// Returns the address of a manager. The script gives the program a network namespace of its own.
pub(crate) fn address(node: NodeId) -> SocketAddr {
    (
        [127, 0, 0, 1],
        7946 + u16::try_from(node.0 - MANAGER.0).unwrap(),
    )
        .into()
}

/// Runs a manager until its standard input ends. Prints a line when it is ready, and measures commits for each line of input.
pub(crate) async fn serve(directory: &Path, node: NodeId) {
    let stored = std::fs::read(directory.join(AUTHORITY_FILE)).unwrap();
    let stored: cluster::Authority = from_json(&stored, "the authority").unwrap();
    let identity = fixtures::identity(
        &(&stored).try_into().unwrap(),
        &NodeKey::generate().unwrap(),
        node,
        Role::Manager,
    );
    let manager = start(directory, &identity).await;
    let mut routers = Routers {
        managers: Router::new().with(manager.control_service()),
        ..Routers::default()
    };
    if let Some(group) = manager.group() {
        routers.workers = group.on_leader(group.roster_service().with(manager.dispatch_service()));
        routers.managers = routers.managers.with_all(&group.replication_service());
    }
    if node == MANAGER {
        open_own_session(&manager).await;
    }
    let listener = tokio::net::TcpListener::bind(address(node)).await.unwrap();
    println!("ready");
    let commands = async {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(_)) = lines.next_line().await {
            println!("{}", commits_per_second(manager.group().unwrap()).await);
        }
    };
    serve_members(listener, identity, routers, manager.members(), commands)
        .await
        .unwrap();
}

/// Starts the manager. As in an engine, it has a group from its second start on.
async fn start(directory: &Path, identity: &Arc<Identity>) -> Manager {
    let node = identity.node;
    let data_dir = directory.join(node.to_string());
    let group = GroupConfig {
        identity: identity.clone().into(),
        address: address(node),
        known_addresses: vec![address(fixtures::worker(0)), address(fixtures::worker(1))],
        epoch: 1,
    };
    let config = manager::ManagerConfig {
        group: data_dir.exists().then_some(group),
        data_dir,
        engine_id: node.to_string(),
        node,
        program: String::new(),
        build_id: String::new(),
    };
    manager::start(config).await.unwrap()
}

async fn open_own_session(manager: &Manager) {
    let (channel, server) = api::in_process::pair();
    tokio::spawn(server.serve(Router::new().with(manager.dispatch_service())));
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
}

/// Each writer changes a label, and waits until most managers have that on their disks.
async fn commits_per_second(group: &Group) -> u64 {
    group.wait_for(|view| view.voters().count() == 3).await;
    let began = Instant::now();
    let write = |group: Group, writer: usize| async move {
        let mut commits = 0;
        while began.elapsed() < WRITING {
            let action = MembershipAction::SetNode {
                node: MANAGER,
                labels: [("last".to_owned(), Some(format!("{writer}.{commits}")))].into(),
                resources: Default::default(),
                availability: None,
            };
            assert!(
                group
                    .apply(ChangeKind::Membership(action))
                    .await
                    .unwrap()
                    .changed
            );
            commits += 1;
        }
        commits
    };
    let writers: JoinSet<u64> = (0..WRITERS)
        .map(|writer| write(group.clone(), writer))
        .collect();
    writers.join_all().await.iter().sum::<u64>() / WRITING.as_secs()
}
