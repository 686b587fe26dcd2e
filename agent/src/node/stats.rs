//! Samples the usage of containers. A sample is taken only on request, and serves all who ask while it is fresh.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::node::{StatsReply, StatsRequest, Usage};
use cluster::load::PERIOD_MS;
use futures_util::stream;
use tokio::sync::Mutex;
use tonic::Status;

use super::command::task_id;
use super::{Answers, NodeService};
use crate::core::AgentCore;
use crate::limits::{LOG_TASKS, SAMPLE_FRESH_MS};
use crate::machine;

/// The recent samples, by task.
pub(crate) type Samples = Arc<Mutex<BTreeMap<String, Usage>>>;

impl NodeService {
    pub(super) async fn stats_of(&self, request: &StatsRequest) -> Result<StatsReply, Status> {
        if request.tasks.len() > LOG_TASKS {
            return Err(Status::invalid_argument(format!(
                "more than {LOG_TASKS} tasks at once"
            )));
        }
        let tasks = request.tasks.iter().map(|task| task_id(task));
        Ok(with_machine(
            self.sample(tasks.collect::<Result<_, _>>()?).await,
        ))
    }

    /// Returns the usage of all running containers.
    pub async fn stats_of_all(&self) -> StatsReply {
        let running = self.look(AgentCore::processes).await.unwrap_or_default();
        with_machine(
            self.sample(running.keys().map(ToString::to_string).collect())
                .await,
        )
    }

    pub(super) fn follow_stats(self) -> Answers<StatsReply> {
        Box::pin(stream::unfold((self, true), async |(node, is_first)| {
            // All streams wake at the same moments, so that they share their samples.
            let pause = if is_first {
                0
            } else {
                PERIOD_MS - api::now_ms() % PERIOD_MS
            };
            tokio::time::sleep(Duration::from_millis(pause)).await;
            // The stream must not outlive the agent.
            (!node.events.is_closed()).then_some(())?;
            Some((Ok(node.stats_of_all().await), (node, false)))
        }))
    }

    /// Returns the usage of those of the tasks that run.
    pub(super) async fn sample(&self, tasks: Vec<String>) -> Vec<Usage> {
        // An empty request only checks that the node answers, and must not wait for another one.
        if tasks.is_empty() {
            return Vec::new();
        }
        let (mut samples, now) = (self.samples.lock().await, api::now_ms());
        samples.retain(|_, usage| usage.at_ms.abs_diff(now) < SAMPLE_FRESH_MS);
        let stale = tasks.iter().filter(|task| !samples.contains_key(*task));
        let taken = self.runtime.stats(stale.cloned().collect()).await;
        for (task, stats) in taken {
            let usage = Usage {
                task: task.clone(),
                at_ms: now,
                cpu_nanos: stats.cpu_nanos,
                memory_bytes: stats.memory_bytes,
                memory_limit_bytes: stats.memory_limit_bytes,
                pids: stats.pids,
                read_bytes: stats.read_bytes,
                written_bytes: stats.written_bytes,
                received_bytes: stats.received_bytes,
                sent_bytes: stats.sent_bytes,
            };
            samples.insert(task, usage);
        }
        tasks
            .iter()
            .filter_map(|task| samples.get(task).cloned())
            .collect()
    }
}

fn with_machine(tasks: Vec<Usage>) -> StatsReply {
    let (machine_used_bytes, machine_busy_ms) = machine::usage();
    StatsReply {
        tasks,
        machine_memory_bytes: machine::memory_bytes(),
        processors: machine::processors(),
        machine_used_bytes,
        machine_busy_ms,
        at_ms: api::now_ms(),
    }
}
