//! Reads the logs of the tasks on one node. Following them continues after the node was out of reach.

use std::collections::BTreeMap;

use api::node::{LogLine, LogsRequest};
use cluster::view::TaskView;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::client::{self, Client};
use crate::failure::{Failure, Outcome};
use crate::limits::LOGS_CHECK;
use api::now_ms;

/// A request to one node.
pub(super) struct Reader {
    pub(super) client: Client,
    /// Any of the tasks.
    pub(super) task: TaskView,
    pub(super) request: LogsRequest,
    pub(super) to: mpsc::Sender<Outcome<LogLine>>,
}

impl Reader {
    /// Passes on the lines, and a failure for each interruption. `doing` is the start of its message.
    pub(super) async fn run(mut self, doing: String) {
        let opened_ms = now_ms();
        let mut last_ms = BTreeMap::new();
        while let Err(failure) = self.forward(&mut last_ms).await {
            let is_alone = self.task.node.is_empty();
            let failure = if is_alone {
                failure
            } else {
                failure.while_doing(&doing)
            };
            let is_read = self.to.send(Err(failure)).await.is_ok();
            if is_alone || !is_read || !self.request.follow || !self.wait_for_node().await {
                return;
            }
            if !last_ms.is_empty() || self.request.tail == Some(0) {
                // The printer skips the lines that come twice.
                let last = |task| last_ms.get(task).copied().unwrap_or(opened_ms);
                self.request.since_ms = self.request.tasks.iter().map(last).min();
                self.request.tail = None;
            }
        }
    }

    /// Passes on lines, and notes the time of each task's last one.
    async fn forward(&self, last_ms: &mut BTreeMap<String, u64>) -> Outcome {
        let mut stream = self.node().await?.logs(self.request.clone()).await?;
        let failed = |status: tonic::Status| match self.task.node.as_str() {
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
            if self.request.follow {
                last_ms.insert(line.task.clone(), line.at_ms);
            }
            if self.to.send(Ok(line)).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn node(&self) -> Outcome<Client> {
        self.client
            .on_answering(self.task.task.node, &self.task.node)
            .await
    }

    /// Waits until the node answers again. Returns false if all tasks were replaced before that.
    async fn wait_for_node(&mut self) -> bool {
        loop {
            sleep(LOGS_CHECK).await;
            if let Ok(stack) = self.client.stack(&self.task.task.service.stack.0).await {
                let services = stack.iter().flat_map(|stack| stack.services.values());
                let ids: Vec<_> = services
                    .flat_map(|service| service.tasks.keys())
                    .map(ToString::to_string)
                    .collect();
                self.request.tasks.retain(|task| ids.contains(task));
            }
            if self.request.tasks.is_empty() || self.node().await.is_ok() {
                return !self.request.tasks.is_empty();
            }
        }
    }
}
