//! Autoscaling and load-aware balancing.

mod core;
mod links;
mod requests;

use std::sync::Arc;

use client::Client;
use cluster::load::{LoadView, Readings};
use manager::StateHandle;
use tokio::sync::{Mutex, watch};
use tonic::Status;

use self::core::{LoadController, Work};
use self::links::Links;
use crate::drive::{Executor, drive};

#[derive(Clone, Default)]
pub(crate) struct Load {
    /// The reasons for the last decisions.
    pub(crate) view: watch::Sender<LoadView>,
}

impl Load {
    pub(crate) async fn run(&self, state: &StateHandle, client: Client) {
        let executor = LoadExecutor {
            state: state.clone(),
            links: Arc::new(Mutex::new(Links::new(client))),
            view: self.view.clone(),
        };
        drive(state, LoadController::default(), executor).await;
    }
}

#[derive(Clone)]
struct LoadExecutor {
    state: StateHandle,
    links: Arc<Mutex<Links>>,
    view: watch::Sender<LoadView>,
}

impl Executor<LoadController> for LoadExecutor {
    async fn perform(&self, work: Work) -> Result<Option<Readings>, Status> {
        let mut links = self.links.lock().await;
        match work {
            Work::Measure {
                services,
                nodes,
                weights,
                uptime_ms,
            } => {
                return Ok(Some(
                    links.measure(&services, &nodes, &weights, uptime_ms).await,
                ));
            }
            Work::Apply {
                changes,
                nodes,
                new_weights,
            } => {
                if let Some(weights) = new_weights {
                    for node in nodes {
                        links.send(node, Vec::new(), &weights);
                    }
                }
                for change in changes {
                    // The next round decides again.
                    if let Err(status) = self.state.submit(change).await {
                        tracing::debug!(%status, "cannot scale a service");
                    }
                }
            }
            Work::Disconnect => links.close(),
        }
        Ok(None)
    }

    fn after_decision(&self, controller: &LoadController) {
        self.view.send_replace(controller.view.clone());
    }
}
