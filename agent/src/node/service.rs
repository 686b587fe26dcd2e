//! The parts of the agent that requests of users need.

use std::sync::Arc;

use images::{Credentials, ImageStore};
use overlay_net::Net;
use tokio::sync::mpsc;

use super::stats;
use crate::backend::Containers;
use crate::build::Builder;
use crate::peers::Peers;
use crate::pull_tracker::PullTracker;
use crate::run::Event;

/// Implements `proto/node.proto`. Cheap to clone.
#[derive(Clone)]
pub struct NodeService {
    pub(crate) data_dir: Arc<std::path::Path>,
    pub(crate) runtime: Containers,
    pub(crate) builder: Arc<Builder>,
    pub(crate) images: ImageStore,
    pub(crate) volumes: ::images::volume::Volumes,
    pub(crate) net: Net,
    pub(crate) credentials: Credentials,
    pub(crate) manager: tonic::transport::Channel,
    pub(crate) peers: Peers,
    pub(crate) tracker: PullTracker,
    pub(crate) samples: stats::Samples,
    pub(crate) recording: Arc<super::recording::Recording>,
    pub(crate) archive: crate::archive::Archive,
    pub(crate) log_forwarders: crate::forwarding::Forwarders,
    /// Has a permit for each further forwarded connection.
    pub(crate) forwards: Arc<tokio::sync::Semaphore>,
    pub(crate) proxies: Arc<crate::routes::Proxies>,
    pub(crate) runs: crate::jobs::Runs,
    /// Informs the agent's loop about signals and pauses.
    pub(crate) events: mpsc::Sender<Event>,
}

impl std::fmt::Debug for NodeService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeService").finish_non_exhaustive()
    }
}
