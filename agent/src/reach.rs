//! Checks whether other nodes are in reach, and keeps new connections away from those that are not. A firewall may block
//! the packets of containers (UDP), the connections of engines (TCP), or both.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use api::node::CheckPathsReply;
use cluster::view::NodeAddresses;
use cluster::{NodeId, NodeTimeout};
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use overlay_net::{Net, PathProblem, ProbeTarget};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::core::Input;
use crate::limits::{
    HEARTBEAT_MS, PATH_CHECK_MS, PATH_FAILURES, PEERS_AT_ONCE, PORT_PROBE_ATTEMPTS, PORT_PROBE_MS,
};
use crate::peers::Peers;
use crate::run::Event;

/// Checks the ways to all other nodes once.
pub(crate) async fn check_all(peers: &Peers, net: &Net) -> CheckPathsReply {
    let check = async |(id, node): (NodeId, NodeAddresses)| {
        let (problem, port) = tokio::join!(
            check_path(net, &node),
            try_port(node.control, PORT_PROBE_MS)
        );
        // A node without an engine may not have its routes yet.
        let problem = problem.filter(|_| port == Some(true));
        (
            id,
            port.is_some(),
            problem.map(|problem| describe(problem, &node.name)),
        )
    };
    let checks = Vec::from_iter(peers.all().into_iter().map(check));
    let results: Vec<_> = stream::iter(checks).buffered(PEERS_AT_ONCE).collect().await;
    let mut reply = CheckPathsReply::default();
    for (id, answers, problem) in results {
        reply.silent_nodes.extend((!answers).then_some(id.0));
        reply.problems.extend(problem);
    }
    reply.now_ms = api::now_ms();
    reply
}

/// Returns a sentence without its subject: `cannot reach n2 on UDP port 4790`.
fn describe(problem: PathProblem, name: &str) -> String {
    match problem {
        PathProblem::Unreachable { port } => format!("cannot reach {name} on UDP port {port}"),
        PathProblem::LosesLargePackets { port, excess } => format!(
            "loses large packets to {name} on UDP port {port}; lower the MTU of its network interface by {excess}, and restart its engine"
        ),
        PathProblem::NotForwarded => format!(
            "cannot reach the containers on {name}, whose firewall does not forward their traffic"
        ),
    }
}

async fn check_path(net: &Net, node: &NodeAddresses) -> Option<PathProblem> {
    let target = ProbeTarget {
        node: node.overlay,
        port: node.data.port(),
    };
    net.check_path(target).await
}

/// Returns whether a machine is alive. A refused connection proves that, too.
pub(crate) async fn port_answers(address: SocketAddr, timeout: NodeTimeout) -> bool {
    try_port(address, timeout.scale(PORT_PROBE_MS))
        .await
        .is_some()
}

/// Returns whether a port is open, or `None` if its machine does not answer.
async fn try_port(address: SocketAddr, limit_ms: u64) -> Option<bool> {
    let (start, limit) = (Instant::now(), Duration::from_millis(limit_ms));
    let attempt = |number| async move {
        sleep_until(start + limit * number / PORT_PROBE_ATTEMPTS).await;
        // Each attempt has its own limit, so that a pause of this process does not count against the other node.
        match timeout(limit, TcpStream::connect(address)).await.ok()? {
            Ok(_) => Some(true),
            Err(error) => (error.kind() == ErrorKind::ConnectionRefused).then_some(false),
        }
    };
    let attempts: FuturesUnordered<_> = (0..PORT_PROBE_ATTEMPTS).map(attempt).collect();
    attempts.filter_map(std::future::ready).next().await
}

/// Tells the core which nodes must get no new connections. `is_alone` is true while no leader judges the nodes.
pub(crate) async fn watch_nodes(
    mut is_alone: watch::Receiver<bool>,
    timeout: impl Fn() -> NodeTimeout,
    peers: Peers,
    net: Net,
    events: mpsc::Sender<Event>,
) {
    let (silent, blocked) = <(Nodes, Nodes)>::default();
    let stand_in = async {
        while is_alone.wait_for(|is_alone| *is_alone).await.is_ok() {
            tokio::select! {
                () = probe_ports(&peers, &timeout, &silent) => {}
                _ = is_alone.wait_for(|is_alone| !is_alone) => {}
            }
            update(&silent, BTreeSet::new());
        }
    };
    let report = async {
        let (mut silent, mut blocked) = (silent.subscribe(), blocked.subscribe());
        loop {
            let _ = tokio::select! {
                changed = silent.changed() => changed,
                changed = blocked.changed() => changed,
            };
            let all = &*silent.borrow_and_update() | &*blocked.borrow_and_update();
            // The receiver is dropped only when the agent stops.
            let _ = events.send(Event::Input(Input::Unreachable(all))).await;
        }
    };
    tokio::join!(biased; report, stand_in, probe_paths(&peers, &net, &timeout, &blocked));
}

type Nodes = watch::Sender<BTreeSet<NodeId>>;

fn update(nodes: &Nodes, new: BTreeSet<NodeId>) {
    nodes.send_if_modified(|known| std::mem::replace(known, new.clone()) != new);
}

/// Returns the next few nodes of a round through all of them.
fn next_batch(
    queue: &mut Vec<(NodeId, NodeAddresses)>,
    peers: &Peers,
) -> Vec<(NodeId, NodeAddresses)> {
    if queue.is_empty() {
        *queue = peers.all();
    }
    queue.split_off(queue.len().saturating_sub(PEERS_AT_ONCE))
}

/// Probes the ports of the other nodes forever.
async fn probe_ports(peers: &Peers, timeout: impl Fn() -> NodeTimeout, silent: &Nodes) {
    let (mut found, mut queue) = (BTreeSet::new(), Vec::new());
    loop {
        // These probes replace the heartbeats, which no leader reads now.
        sleep(Duration::from_millis(HEARTBEAT_MS / 2)).await;
        let next = next_batch(&mut queue, peers);
        let answers = join_all(
            next.iter()
                .map(|(_, node)| port_answers(node.control, timeout())),
        )
        .await;
        for ((node, _), answers) in next.into_iter().zip(answers) {
            match answers {
                true => found.remove(&node),
                false => found.insert(node),
            };
        }
        update(silent, found.clone());
    }
}

/// Sends probes on the ways of containers' packets forever. Heartbeats take another way, so the leader cannot judge these.
/// A node that has failed is probed without a pause, and is blocked after several failures in a row.
async fn probe_paths(peers: &Peers, net: &Net, timeout: impl Fn() -> NodeTimeout, blocked: &Nodes) {
    let mut failures = BTreeMap::<NodeId, u64>::new();
    let mut queue = Vec::new();
    loop {
        if failures.is_empty() {
            // A firewall closes without an event.
            sleep(Duration::from_millis(PATH_CHECK_MS)).await;
        }
        let mut next = next_batch(&mut queue, peers);
        next.retain(|(id, _)| !failures.contains_key(id));
        if !failures.is_empty() {
            let mut failing = peers.all();
            failing.retain(|(id, _)| failures.contains_key(id));
            // Some may have left the cluster.
            let members = BTreeSet::from_iter(failing.iter().map(|(id, _)| *id));
            failures.retain(|id, _| members.contains(id));
            let still_blocked = &*blocked.borrow() & &members;
            update(blocked, still_blocked);
            next.extend(failing.into_iter().take(PEERS_AT_ONCE));
        }
        let check = async |(id, node): (NodeId, NodeAddresses)| {
            let is_cut_off = |problem| !matches!(problem, PathProblem::LosesLargePackets { .. });
            (id, check_path(net, &node).await.is_some_and(is_cut_off))
        };
        let mut checks = FuturesUnordered::from_iter(next.into_iter().map(check));
        while let Some((id, has_failed)) = checks.next().await {
            if has_failed {
                let count = failures.entry(id).or_default();
                *count += 1;
                let is_lasting = *count >= timeout().scale(PATH_FAILURES);
                blocked.send_if_modified(|blocked| is_lasting && blocked.insert(id));
            } else {
                failures.remove(&id);
                blocked.send_if_modified(|blocked| blocked.remove(&id));
            }
        }
    }
}
