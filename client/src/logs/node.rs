//! Reads the logs of the tasks on one node. Following them continues after the node was out of reach.

use std::collections::BTreeMap;

use api::node::{LogLine, LogsRequest, SearchRequest};
use cluster::NodeId;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::whole::WholeLines;
use crate::client::{self, Client};
use crate::failure::{Failure, Outcome};
use crate::limits::LOGS_CHECK;
use api::now_ms;

/// The location of a log.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) stack: String,
    pub(super) node: NodeId,
    /// Empty on a single machine.
    pub(super) node_name: String,
}

pub(super) struct Request {
    pub(super) logs: LogsRequest,
    pub(super) search: Option<SearchRequest>,
}

impl Request {
    pub(super) async fn send(&self, client: &mut Client) -> Result<WholeLines, tonic::Status> {
        if let Some(search) = &self.search {
            let request = client.request(SearchRequest {
                logs: Some(self.logs.clone()),
                ..search.clone()
            });
            let reply = client.node.search_logs(request).await?;
            return Ok(WholeLines::of_search(reply.into_inner()));
        }
        let reply = client.node.logs(client.request(self.logs.clone())).await?;
        Ok(WholeLines::of_parts(reply.into_inner()))
    }
}

/// A request to one node.
pub(super) struct Reader {
    pub(super) client: Client,
    pub(super) place: Place,
    pub(super) request: Request,
    pub(super) to: mpsc::Sender<Outcome<LogLine>>,
}

impl Reader {
    /// Passes on the lines, and a failure for each interruption. `doing` is the start of its message.
    pub(super) async fn run(mut self, doing: String) {
        let opened_ms = now_ms();
        let mut last_ms = BTreeMap::new();
        while let Err(failure) = self.forward(&mut last_ms).await {
            let is_alone = self.place.node_name.is_empty();
            let failure = if is_alone {
                failure
            } else {
                failure.while_doing(&doing)
            };
            let is_read = self.to.send(Err(failure)).await.is_ok();
            if is_alone || !is_read || !self.request.logs.follow || !self.wait_for_node().await {
                return;
            }
            if !last_ms.is_empty() || self.request.logs.tail == Some(0) {
                // The printer skips the lines that come twice.
                let last = |task| last_ms.get(task).copied().unwrap_or(opened_ms);
                self.request.logs.since_ms = self.request.logs.tasks.iter().map(last).min();
                self.request.logs.tail = None;
            }
        }
    }

    /// Passes on lines, and notes the time of each task's last one.
    async fn forward(&mut self, last_ms: &mut BTreeMap<String, u64>) -> Outcome {
        let mut stream = self
            .request
            .send(&mut self.node().await?)
            .await
            .map_err(|status| client::refusal("cannot read the logs", &status))?;
        let failed = |status: tonic::Status| match self.place.node_name.as_str() {
            "" => client::refusal("cannot read the logs", &status),
            node => Failure::new(format!("lost the connection to node {node}")),
        };
        loop {
            let Ok(message) = timeout(LOGS_CHECK, stream.message()).await else {
                // Quiet containers and a dead node look the same.
                self.node().await?;
                continue;
            };
            let Some(line) = message.map_err(failed)? else {
                return Ok(());
            };
            if self.request.logs.follow {
                last_ms.insert(line.task.clone(), line.at_ms);
            }
            if self.to.send(Ok(line)).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn node(&self) -> Outcome<Client> {
        self.client
            .on_answering(self.place.node, &self.place.node_name)
            .await
    }

    /// Waits until the node answers again. Returns false if all tasks were replaced before that.
    async fn wait_for_node(&mut self) -> bool {
        loop {
            sleep(LOGS_CHECK).await;
            if self.node().await.is_ok() {
                return true;
            }
            if let Ok(stack) = self.client.project(&self.place.stack).await {
                let services = stack.iter().flat_map(|stack| stack.services.values());
                let mut ids = services.flat_map(|service| service.tasks.keys());
                if !ids.any(|id| self.request.logs.tasks.contains(&id.to_string())) {
                    return false;
                }
            }
        }
    }
}
