//! Forwards requests about containers and images to the node that has them, so that users can reach all nodes from a
//! manager.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};

use api::SharedIdentity;
use api::node::node_server::NodeServer;
use api::relay::NODE_HEADER;
use api::tls::{self, Expected};
use cluster::NodeId;
use cluster::view::ClusterView;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::Channel;
use tower::Service;

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// The Node service of this node, and the way to that of every other node.
#[derive(Clone)]
pub(crate) struct Forward {
    local: NodeServer<agent::NodeService>,
    identity: SharedIdentity,
    /// Leads to the manager of this engine.
    manager: Channel,
}

impl Forward {
    pub(crate) fn new(
        local: NodeServer<agent::NodeService>,
        identity: SharedIdentity,
        manager: Channel,
    ) -> Self {
        Self {
            local,
            identity,
            manager,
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
        let mut channel = tls::connect(&self.identity, vec![address], Expected::Node(node));
        poll_fn(|context| channel.poll_ready(context))
            .await
            .map_err(|_| silent())?;
        channel.call(request).await.map_err(|error| {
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

impl NamedService for Forward {
    const NAME: &'static str = <NodeServer<agent::NodeService> as NamedService>::NAME;
}

impl Service<Request> for Forward {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let header = request.headers().get(NODE_HEADER);
        let node = header.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
        match node
            .map(NodeId)
            .filter(|node| *node != self.identity.get().node)
        {
            None => Box::pin(self.local.call(request)),
            Some(node) => {
                let this = self.clone();
                Box::pin(async move {
                    let reply = this.forward(node, request).await;
                    Ok(reply.unwrap_or_else(|status| status.into_http()))
                })
            }
        }
    }
}
