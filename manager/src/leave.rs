//! Lets a node leave the cluster: its tasks move to other nodes first.

use cluster::view::{ClusterView, NodeView};
use cluster::{Availability, ChangeKind, MembershipAction, NodeId};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use crate::ask::{query, read, submit};
use crate::run::Event;

/// Drains the node, waits until its tasks run elsewhere, and removes it. Returns the volumes whose data stays on the node.
/// Tasks that need this data cannot move; they wait for the node.
pub(crate) async fn leave(
    events: &mpsc::Sender<Event>,
    node: NodeId,
) -> Result<Vec<String>, Status> {
    let drain = MembershipAction::SetNode {
        node,
        labels: Default::default(),
        resources: Default::default(),
        availability: Some(Availability::Drained),
    };
    submit(events, ChangeKind::Membership(drain)).await?;
    let mut changes = query(events, |main| main.watch(crate::hub::Scope::Stacks)).await?;
    let volumes = loop {
        let cluster = query(events, |main| main.cluster_view()).await?;
        let view = cluster.and_then(|cluster| node_of(cluster, node));
        let view = view.ok_or_else(|| Status::not_found("the node was removed"))?;
        if view.movable == 0 {
            break view.volumes;
        }
        if changes.recv().await.is_none() {
            return Err(Status::aborted("this manager is no longer the leader"));
        }
    };
    let remove = MembershipAction::RemoveNode {
        node,
        lose_volumes: false,
        force: false,
        leaving: true,
    };
    submit(events, ChangeKind::Membership(remove)).await?;
    Ok(volumes.into_iter().map(|volume| volume.0).collect())
}

/// Marks a node as down at once, because it leaves without waiting. Its tasks are replaced as after a failure.
pub(crate) async fn disconnect(events: &mpsc::Sender<Event>, node: NodeId) -> Result<(), Status> {
    loop {
        let version = read(events, move |state| Some(state.nodes.get(&node)?.version)).await?;
        let version = version.ok_or_else(|| Status::not_found("the node was removed"))?;
        match submit(events, ChangeKind::NodeDown { node, version }).await {
            // The node has changed since, for example because its last report arrived.
            Err(status) if status.code() == Code::Aborted => {}
            result => return result,
        }
    }
}

fn node_of(cluster: ClusterView, id: NodeId) -> Option<NodeView> {
    cluster.nodes.into_iter().find(|view| view.node.id == id)
}
