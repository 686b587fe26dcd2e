//! Notices that the cluster was recovered or restored without this manager. The new leader may not know it at all.
//!
//! A recovery replaces the Raft log with one snapshot that has a higher epoch (`whole_state`). A leader asks nodes that
//! have gone silent for their epoch, and steps down if one reports a higher one.

use std::net::SocketAddr;

use api::managers::{RosterReply, RosterRequest};
use api::tls::{self, Expected};
use cluster::{NodeId, NodeState, State};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Group, set};
use crate::ask::read;
use crate::core::Input;
use crate::limits::{EPOCH_INTERVAL, EPOCH_NODES};

impl Group {
    /// Asks some silent nodes in turn for their epoch, while this manager leads.
    pub(super) async fn watch_epoch(self) {
        let mut versions = self.0.version.subscribe();
        for round in 0.. {
            self.wait_for(|view| view.leader == Some(self.node())).await;
            versions.mark_unchanged();
            let Ok(nodes) = read(&self.0.events, move |state| silent_nodes(state, round)).await
            else {
                return;
            };
            if nodes.is_empty() {
                // Cannot fail: `self` has the sender.
                let _ = versions.changed().await;
            }
            let asked = nodes
                .into_iter()
                .map(|(node, address)| self.clone().newer_manager(node, address));
            if let Some(address) = JoinSet::from_iter(asked)
                .join_all()
                .await
                .into_iter()
                .flatten()
                .next()
            {
                return self.give_way(address).await;
            }
            sleep(EPOCH_INTERVAL).await;
        }
    }

    /// Returns the address of a manager with a higher epoch, if a node knows one.
    async fn newer_manager(self, node: NodeId, address: SocketAddr) -> Option<SocketAddr> {
        let claimed = self.newer_roster(address, Expected::Node(node)).await?;
        // A worker must not be able to stop the leader, so a manager has to confirm that.
        for manager in claimed.managers.iter().take(EPOCH_NODES) {
            let address = manager.address.parse().ok()?;
            if self
                .newer_roster(address, Expected::Manager)
                .await
                .is_some()
            {
                return Some(address);
            }
        }
        None
    }

    async fn newer_roster(&self, address: SocketAddr, expected: Expected) -> Option<RosterReply> {
        let mut client = api::epoch_client(tls::connect(
            &self.0.config.identity,
            vec![address],
            expected,
        ));
        let reply = timeout(self.time_for(0), client.get(RosterRequest {})).await;
        Some(reply.ok()?.ok()?.into_inner()).filter(|roster| roster.epoch > self.epoch())
    }

    /// Ends this manager's part in decisions, because the manager at an address has a higher epoch.
    pub(super) async fn give_way(&self, address: SocketAddr) {
        let view = &self.0.view;
        if view.send_if_modified(|view| set(&mut view.recovered_at, Some(address))) {
            tracing::warn!(
                "the cluster was recovered without this manager; run `orc join {address}`"
            );
            self.input(Input::Superseded).await;
        }
    }
}

fn silent_nodes(state: &State, round: usize) -> Vec<(NodeId, SocketAddr)> {
    let nodes = state.nodes.values();
    let silent = nodes.filter(|node| node.state != NodeState::Ready);
    let mut all: Vec<_> = silent
        .filter_map(|node| Some((node.id, node.description.control?)))
        .collect();
    let start = (round * EPOCH_NODES).checked_rem(all.len());
    all.rotate_left(start.unwrap_or(0));
    all.truncate(EPOCH_NODES);
    all
}
