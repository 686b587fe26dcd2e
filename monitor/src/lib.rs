//! Watches the cluster from inside the engine. The leader scales and balances services, and sends notifications. Each node can
//! serve metrics for Prometheus.

mod body;
mod checks;
mod delivery;
mod limits;
mod load;
mod metrics;
mod news;
mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::control::{
    AwaitCopiesReply, AwaitCopiesRequest, FindingsReply, FindingsRequest, OutlookReply,
    OutlookRequest, RoutesReply, RoutesRequest, TestReceiverReply, TestReceiverRequest,
};
use client::Client;
use cluster::load::LoadView;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

pub use metrics::Metrics;

/// The work of a leader. Cheap to clone.
#[derive(Clone)]
pub struct Monitor {
    state: manager::Sources,
    load: Arc<watch::Sender<LoadView>>,
    /// The result of the last notification, by receiver.
    deliveries: Arc<watch::Sender<BTreeMap<String, String>>>,
}

impl Monitor {
    #[must_use]
    pub fn new(state: manager::Sources) -> Self {
        Self {
            state,
            load: Arc::default(),
            deliveries: Arc::default(),
        }
    }

    /// Runs until the manager stops. Drop the future when it stops leading. `client` must reach all nodes.
    pub async fn lead(self, client: Client) {
        let (problems, checked) = watch::channel(Vec::new());
        // They fail only if the manager has stopped.
        let _ = tokio::join!(
            self.follow_load(client.clone()),
            self.check_nodes(client, problems),
            self.notify(checked)
        );
    }
}

#[tonic::async_trait]
impl api::control::monitor_server::Monitor for Monitor {
    async fn findings(
        &self,
        _: Request<FindingsRequest>,
    ) -> Result<Response<FindingsReply>, Status> {
        Ok(Response::new(FindingsReply {
            load_json: api::convert::to_json(&*self.load.borrow()),
            deliveries: self.deliveries.borrow().clone().into_iter().collect(),
        }))
    }

    async fn outlook(&self, _: Request<OutlookRequest>) -> Result<Response<OutlookReply>, Status> {
        let judge =
            |state: &cluster::State| scheduler::outlook(state, cluster::Timestamp(api::now_ms()));
        let outlook_json = api::convert::to_json(&self.state.read(judge).await?);
        Ok(Response::new(OutlookReply { outlook_json }))
    }

    async fn routes(
        &self,
        request: Request<RoutesRequest>,
    ) -> Result<Response<RoutesReply>, Status> {
        let only_settings = request.get_ref().only_settings;
        let read = move |state: &cluster::State| {
            if !only_settings {
                return state.routes_overview();
            }
            let mut overview = cluster::routes::Overview::default();
            overview.settings = state.routing.settings.clone();
            overview
        };
        let overview = self.state.read(read).await?;
        let overview_json = api::convert::to_json(&overview);
        Ok(Response::new(RoutesReply { overview_json }))
    }

    async fn test_receiver(
        &self,
        request: Request<TestReceiverRequest>,
    ) -> Result<Response<TestReceiverReply>, Status> {
        let problem = self.send_test(&request.into_inner().name).await?;
        Ok(Response::new(TestReceiverReply { problem }))
    }

    async fn await_copies(
        &self,
        request: Request<AwaitCopiesRequest>,
    ) -> Result<Response<AwaitCopiesReply>, Status> {
        let stack = cluster::StackName(request.into_inner().stack);
        let mut changes = self.state.changes().await?;
        loop {
            let stack = stack.clone();
            let look = move |state: &cluster::State| match state.cluster_version {
                version if version < cluster::ClusterVersion::LOST_NODES => Some(Vec::new()),
                _ => scheduler::Images::of(state).settled(&stack),
            };
            if let Some(problems) = self.state.read(look).await? {
                return Ok(Response::new(AwaitCopiesReply { problems }));
            }
            // Each look reads all revisions, so it must not follow every change.
            tokio::time::sleep(limits::COPIES_PAUSE).await;
            changes.changed().await.map_err(|_| stopped())?;
        }
    }
}

fn stopped() -> Status {
    Status::unavailable("the manager has stopped")
}
