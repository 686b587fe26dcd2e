//! Forwards requests about containers and images to the node that has them, so that users can reach all nodes from a
//! manager.

use api::relay::{self, NODE_HEADER, Request, Response};
use api::tls::{self, Expected};
use api::{Router, SharedIdentity};
use cluster::NodeId;
use cluster::view::ClusterView;
use tonic::Status;
use tonic::transport::Channel;

/// The way to the Node service of every other node.
#[derive(Clone)]
pub(crate) struct Forward {
    pub(crate) identity: SharedIdentity,
    /// Leads to the manager of this engine.
    pub(crate) manager: Channel,
}

impl Forward {
    /// Passes a request to the node that it names, or else to the `local` service.
    pub(crate) async fn answer(self, request: Request, local: Router) -> Result<Response, Status> {
        let header = request.headers().get(NODE_HEADER);
        let node = header.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
        let own_node = self.identity.get().node;
        match node.map(NodeId).filter(|node| *node != own_node) {
            None => Ok(local.answer(request).await),
            Some(node) => self.forward(node, request).await,
        }
    }

    /// Sends a request to another node. Each request has its own connection: a dead node is noticed while connecting,
    /// and not after the timeout of an old connection.
    async fn forward(self, node: NodeId, request: Request) -> Result<Response, Status> {
        let cluster = cluster_view(&self.manager).await?;
        let nodes = cluster.iter().flat_map(|cluster| &cluster.nodes);
        let target = nodes.map(|view| &view.node).find(|found| found.id == node);
        let target = target.ok_or_else(|| Status::not_found(format!("there is no node {node}")))?;
        let silent = || Status::unavailable(format!("node {} does not respond", target.name()));
        let address = target.description.control.ok_or_else(silent)?;
        let channel = tls::connect(&self.identity, vec![address], Expected::Node(node));
        relay::send_plain(channel, request).await.map_err(|error| {
            tracing::debug!(%error, "cannot forward a request");
            match tls::is_refused_by_clock(&error) {
                true => Status::unavailable(format!("node {} {}", target.name(), tls::WRONG_CLOCK)),
                false => silent(),
            }
        })
    }
}

/// Returns the cluster that a manager belongs to.
pub(crate) async fn cluster_view(manager: &Channel) -> Result<Option<ClusterView>, Status> {
    let mut control = api::control_client(manager.clone());
    let reply = control.get_cluster(api::control::GetClusterRequest {});
    let json = reply.await?.into_inner().cluster_json;
    match json.as_slice() {
        [] => Ok(None),
        json => api::convert::from_json(json, "the cluster").map(Some),
    }
}
