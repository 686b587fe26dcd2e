//! Answers the users of a worker: its engine shows its own tasks. Everything that changes the cluster is refused,
//! because root on a worker does not control the cluster.

use std::pin::Pin;

use agent::NodeService;
use api::control::control_server::Control;
use api::control::{
    Accepted, ApplyStackReply, ApplyStackRequest, BlobChunk, BlobReply, CreateOneOffRequest,
    GetClusterReply, GetClusterRequest, GetHistoryReply, GetHistoryRequest, HoldOneOffRequest,
    ListReply, ListRequest, PlanMovesReply, PlanMovesRequest, PlanVolumeMoveRequest,
    RemoveStackRequest, ResourcesReply, ResourcesRequest, ScaleRequest, SetMembershipRequest,
    SetResourceRequest, SetRunRequest, VersionReply, VersionRequest, WatchEvent, WatchRequest,
};
use api::convert::to_json;
use api::refusal;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Code, Request, Response, Status, Streaming};

/// The Control service of a worker.
pub(crate) struct WorkerControl {
    pub(crate) agent: NodeService,
    pub(crate) leader: tonic::transport::Channel,
    pub(crate) version: VersionReply,
    /// The name of this node.
    pub(crate) name: String,
    /// Whether the node is a manager that waits for a new copy of the state.
    pub(crate) has_lost_state: bool,
}

type Answer<T> = Result<Response<T>, Status>;

impl WorkerControl {
    /// Creates the error for a request that only a manager accepts.
    fn refuse<T>(&self) -> Answer<T> {
        Err(refusal::status(
            Code::FailedPrecondition,
            &format!(
                "{} is a worker, and cannot change or list the cluster",
                self.name
            ),
            Some("run the command on the manager"),
        ))
    }
}

#[tonic::async_trait]
impl Control for WorkerControl {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;
    type HoldOneOffStream = ReceiverStream<Result<Accepted, Status>>;

    async fn version(&self, _: Request<VersionRequest>) -> Answer<VersionReply> {
        Ok(Response::new(self.version.clone()))
    }

    async fn list(&self, request: Request<ListRequest>) -> Answer<ListReply> {
        let name = request.into_inner().stack;
        let stacks = self.agent.stacks().await;
        let wanted = stacks
            .iter()
            .filter(|stack| name.as_ref().is_none_or(|name| stack.name.0 == *name));
        let mut response = Response::new(ListReply {
            version: 0,
            stacks_json: wanted.map(to_json).collect(),
        });
        if self.has_lost_state {
            let warning = "this manager has lost its state, and shows only its own containers until it has fetched a copy";
            response.metadata_mut().insert(
                api::relay::STALE_HEADER,
                tonic::metadata::MetadataValue::from_static(warning),
            );
        }
        Ok(response)
    }

    async fn put_blob(&self, _: Request<Streaming<BlobChunk>>) -> Answer<BlobReply> {
        self.refuse()
    }

    async fn apply_stack(&self, _: Request<ApplyStackRequest>) -> Answer<ApplyStackReply> {
        self.refuse()
    }

    async fn remove_stack(&self, _: Request<RemoveStackRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn create_one_off(&self, _: Request<CreateOneOffRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn hold_one_off(&self, _: Request<HoldOneOffRequest>) -> Answer<Self::HoldOneOffStream> {
        self.refuse()
    }

    async fn set_run(&self, _: Request<SetRunRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn scale(&self, _: Request<ScaleRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn get_history(&self, _: Request<GetHistoryRequest>) -> Answer<GetHistoryReply> {
        self.refuse()
    }

    async fn resources(&self, _: Request<ResourcesRequest>) -> Answer<ResourcesReply> {
        self.refuse()
    }

    async fn set_resource(&self, _: Request<SetResourceRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn get_cluster(&self, _: Request<GetClusterRequest>) -> Answer<GetClusterReply> {
        self.refuse()
    }

    async fn plan_moves(&self, _: Request<PlanMovesRequest>) -> Answer<PlanMovesReply> {
        self.refuse()
    }

    async fn plan_volume_move(&self, _: Request<PlanVolumeMoveRequest>) -> Answer<PlanMovesReply> {
        self.refuse()
    }

    async fn set_membership(&self, _: Request<SetMembershipRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn set_managers(&self, _: Request<SetMembershipRequest>) -> Answer<Accepted> {
        self.refuse()
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Answer<Self::WatchStream> {
        if !request.get_ref().everything {
            return self.refuse();
        }
        let mut leader = api::dispatch_client(self.leader.clone());
        let events = leader
            .observe(api::dispatch::ObserveRequest {})
            .await?
            .into_inner();
        Ok(Response::new(Box::pin(
            events.map(|event| event?.try_into()),
        )))
    }
}
