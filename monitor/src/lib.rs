//! Watches the cluster from inside the engine. The leader scales and balances services, and sends notifications. Each node can
//! serve metrics for Prometheus.

mod delivery;
mod limits;
mod load;
mod metrics;
mod news;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::control::{FindingsReply, FindingsRequest};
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
        // Both fail only if the manager has stopped.
        let _ = tokio::join!(self.follow_load(client), self.notify());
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
}
