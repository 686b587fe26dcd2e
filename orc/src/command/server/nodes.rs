//! Waits for the nodes of a cluster whose managers may be restarting.

use std::time::Instant;

use client::cluster::view::ClusterView;
use client::cluster::{Node, NodeState, Role};
use client::failure::{Failure, Outcome};
use client::remote::Address;

use super::host;
use crate::limits::{SERVER_READY_PAUSE, SERVER_READY_WAIT};

pub(super) fn managers(cluster: &ClusterView) -> impl Iterator<Item = &Node> {
    let nodes = cluster.nodes.iter().map(|view| &view.node);
    nodes.filter(|node| node.member.role == Role::Manager)
}

/// Returns why the cluster could not lose a further node without harm, if it could not.
pub(super) fn trouble(cluster: &ClusterView) -> Option<String> {
    if let Err(refusal) = cluster.group.check_quorum() {
        return Some(refusal.to_string());
    }
    let mut nodes = cluster.nodes.iter().map(|view| &view.node);
    // Managers of the other release return to the group when the upgrade is complete.
    let is_ready = |node| cluster.group.is_ready(node) || cluster.group.has_other_release(node);
    let node = nodes.find(|node| node.state != NodeState::Ready || !is_ready(node.id));
    let without_leader = cluster
        .group
        .reachable_leader()
        .is_none()
        .then(|| "it has no leader".to_owned());
    node.map(|node| format!("node {} is not ready", node.name()))
        .or(without_leader)
}

/// Returns the cluster as soon as `obstacle` finds nothing in it. Fails with the last obstacle after a while.
pub(super) async fn wait(
    address: &Address,
    obstacle: impl Fn(&ClusterView) -> Option<String>,
) -> Outcome<ClusterView> {
    let start = Instant::now();
    let mut kept: Option<client::Client> = None;
    loop {
        let client = match kept.take() {
            Some(client) => Ok(client),
            None => host::connect(address).await,
        };
        let failure = match client {
            Err(failure) => failure,
            Ok(mut client) => match client.cluster().await {
                // Another host may be a manager that answers.
                Err(failure) => failure,
                Ok(cluster) => {
                    let Some(reason) = obstacle(&cluster) else {
                        return Ok(cluster);
                    };
                    // A manager without a leader may be waiting for the end of the upgrade.
                    kept = cluster.group.reachable_leader().map(|_| client);
                    Failure::new(reason)
                }
            },
        };
        if start.elapsed() > SERVER_READY_WAIT {
            let problems = match &mut kept {
                Some(client) => client.node_problems().await.unwrap_or_default(),
                None => Vec::new(),
            };
            return Err(failure.causes(problems.into_iter().map(|problem| problem.text)));
        }
        tokio::time::sleep(SERVER_READY_PAUSE).await;
    }
}
