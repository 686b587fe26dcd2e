//! Connects a user to a port in a container, from inside the container's network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::node::ForwardPart;
use futures_util::StreamExt;
use tokio::net::TcpStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::{Answer, Answers, NodeService};
use crate::core::AgentCore;
use crate::limits::{FORWARD_CONNECT, FORWARDS};

impl NodeService {
    pub(super) async fn forward_connection(
        &self,
        mut incoming: Streaming<ForwardPart>,
    ) -> Answer<Answers<ForwardPart>> {
        let (outgoing, parts) = api::tunnel::channel();
        if let Some(first) = incoming.message().await? {
            let permit = self.forwards.clone().try_acquire_owned().map_err(|_| {
                Status::resource_exhausted(format!(
                    "its node already forwards {FORWARDS} connections"
                ))
            })?;
            let socket = tokio::time::timeout(FORWARD_CONNECT, self.connect(&first)).await;
            let socket = socket.map_err(|_| {
                Status::failed_precondition("the connection was not accepted in time")
            })??;
            host_ops::task::spawn(async move {
                // Both ends see a failure as a reset.
                let _ = api::tunnel::join(socket, &mut incoming, &outgoing).await;
                drop(permit);
            });
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(parts).map(Ok))))
    }

    async fn connect(&self, to: &ForwardPart) -> Result<TcpStream, Status> {
        let port = u16::try_from(to.port)
            .map_err(|_| Status::invalid_argument(format!("{} is not a port", to.port)))?;
        let running = self.look(AgentCore::processes).await.unwrap_or_default();
        let found = to.task.parse().ok().and_then(|task| running.get(&task));
        let &(pid, own) = found.ok_or_else(|| Status::not_found("the container does not run"))?;
        // The container's own address comes first, because databases ask no password of a client on their loopback address.
        for address in [
            own,
            Ipv4Addr::LOCALHOST.into(),
            IpAddr::from(Ipv6Addr::LOCALHOST),
        ] {
            if let Ok(socket) =
                tokio::task::block_in_place(|| overlay_net::socket_beside(pid, address))
                && let Ok(stream) = socket.connect((address, port).into()).await
            {
                return Ok(stream);
            }
        }
        Err(Status::failed_precondition(format!(
            "nothing listens on its port {port}"
        )))
    }
}
