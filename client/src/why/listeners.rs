//! Finds servers that listen only on 127.0.0.1 in their container. Their published ports refuse every connection.

use std::collections::BTreeMap;

use api::node::InspectRequest;
use cluster::view::StackView;
use cluster::{Task, TaskId};
use tokio::task::JoinSet;

use super::{Explanation, StageState, stage};
use crate::Client;
use crate::limits::NODE_ANSWER;
use crate::report::Report;

/// The published ports of each task that only its own container can reach.
#[derive(Debug, Default)]
pub struct Unreachable {
    ports: BTreeMap<TaskId, Vec<u32>>,
    /// The number of containers whose nodes have not answered in time.
    unchecked: usize,
}

impl Unreachable {
    /// Says how many containers were left out.
    pub fn warn_if_incomplete(&self, output: &dyn Report) {
        let count = self.unchecked;
        if count > 0 {
            output.warning(&format!(
                "the published ports of {count} of the containers were not checked, because their nodes did not answer in time"
            ));
        }
    }

    /// Asks the nodes of a stack's tasks.
    pub async fn find(client: &Client, view: &StackView) -> Self {
        let tasks = view.services.values().flat_map(|own| own.tasks.values());
        let mut asked = JoinSet::new();
        for task in tasks.filter(|own| !own.is_node_down).map(|own| &own.task) {
            let (id, mut ports, mut client) = (task.id, targets(task), client.clone());
            if ports.is_empty() || !task.is_alive() {
                continue;
            }
            asked.spawn(tokio::time::timeout(NODE_ANSWER, async move {
                let request = client.request(InspectRequest {
                    task: id.to_string(),
                    with_ports: true,
                    ..InspectRequest::default()
                });
                let reply = client.node.inspect(request).await.ok()?.into_inner();
                ports.retain(|port| reply.loopback_ports.contains(port));
                Some((id, ports))
            }));
        }
        let answers = asked.join_all().await;
        Self {
            unchecked: answers.iter().filter(|answer| answer.is_err()).count(),
            ports: answers.into_iter().flatten().flatten().collect(),
        }
    }

    /// Adds the ports of a replica to its explanation.
    pub fn explain(&self, replica: &mut Explanation) {
        let ports = replica.log.and_then(|task| self.ports.get(&task));
        replica.stages.extend(ports.into_iter().flatten().map(|port| {
            let text = format!(
                "the server on port {port} listens only on localhost inside its container, so the published port cannot reach it; configure it to listen on 0.0.0.0"
            );
            stage("ports", StageState::Failed, text)
        }));
    }
}

/// Returns the TCP ports in the container that published ones lead to.
fn targets(task: &Task) -> Vec<u32> {
    task.spec
        .published_targets()
        .into_iter()
        .map(u32::from)
        .collect()
}
