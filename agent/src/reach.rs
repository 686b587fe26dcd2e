//! Checks whether other nodes are in reach, and keeps new connections away from those that are not. A firewall may block
//! the packets of containers (UDP), the connections of engines (TCP), or both.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use api::node::CheckPathsReply;
use cluster::NodeId;
use cluster::view::NodeAddresses;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use overlay_net::{Net, PathProblem, ProbeTarget};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::core::Input;
use crate::limits::{
    HEARTBEAT_MS, PATH_CHECK_MS, PEERS_AT_ONCE, PORT_PROBE_ATTEMPTS, PORT_PROBE_MS,
};
use crate::peers::Peers;
use crate::run::Event;

/// Checks the ways to all other nodes once.
pub(crate) async fn check_all(peers: &Peers, net: &Net) -> CheckPathsReply {
    let check = async |(id, node): (NodeId, NodeAddresses)| {
        let (problem, port) = tokio::join!(check_path(net, &node), try_port(node.control));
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
        forwards_probes: node.forwards_probes,
    };
    net.check_path(target).await
}

/// Returns whether a machine is alive. A refused connection proves that, too.
pub(crate) async fn port_answers(address: SocketAddr) -> bool {
    try_port(address).await.is_some()
}

/// Returns whether a port is open, or `None` if its machine does not answer.
async fn try_port(address: SocketAddr) -> Option<bool> {
    let (start, limit) = (Instant::now(), Duration::from_millis(PORT_PROBE_MS));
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
    peers: Peers,
    net: Net,
    events: mpsc::Sender<Event>,
) {
    let (silent, blocked) = <(Nodes, Nodes)>::default();
    let stand_in = async {
        while is_alone.wait_for(|is_alone| *is_alone).await.is_ok() {
            tokio::select! {
                () = probe_ports(&peers, &silent) => {}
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
            let _ = events.send(Event::News(Input::Unreachable(all))).await;
        }
    };
    tokio::join!(biased; report, stand_in, probe_paths(&peers, &net, &blocked));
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
async fn probe_ports(peers: &Peers, silent: &Nodes) {
    let (mut found, mut queue) = (BTreeSet::new(), Vec::new());
    loop {
        // These probes replace the heartbeats, which no leader reads now.
        sleep(Duration::from_millis(HEARTBEAT_MS / 2)).await;
        let next = next_batch(&mut queue, peers);
        let answers = join_all(next.iter().map(|(_, node)| port_answers(node.control))).await;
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
/// A node is blocked after two failures in a row, and is then probed without a pause.
async fn probe_paths(peers: &Peers, net: &Net, blocked: &Nodes) {
    let (mut failing, mut queue) = (BTreeSet::new(), Vec::new());
    loop {
        if failing.is_empty() {
            // A firewall closes without an event.
            sleep(Duration::from_millis(PATH_CHECK_MS)).await;
        }
        let mut next = next_batch(&mut queue, peers);
        next.retain(|(id, _)| !failing.contains(id));
        if !failing.is_empty() {
            let again = Vec::from_iter(
                peers
                    .all()
                    .into_iter()
                    .filter(|(id, _)| failing.contains(id)),
            );
            failing = again.iter().map(|(id, _)| *id).collect();
            update(blocked, {
                let known = blocked.borrow();
                &*known & &failing
            });
            next.extend(again.into_iter().take(PEERS_AT_ONCE));
        }
        let check = async |(id, node): (NodeId, NodeAddresses)| {
            let is_cut_off = |problem| !matches!(problem, PathProblem::LosesLargePackets { .. });
            (id, check_path(net, &node).await.is_some_and(is_cut_off))
        };
        let mut checks = FuturesUnordered::from_iter(next.into_iter().map(check));
        while let Some((id, has_failed)) = checks.next().await {
            blocked.send_if_modified(|blocked| match has_failed {
                true => !failing.insert(id) && blocked.insert(id),
                false => failing.remove(&id) && blocked.remove(&id),
            });
        }
    }
}
