//! Lets the nodes check their firewalls and clocks while a receiver would hear of a problem.

use client::{Client, NodeProblem};
use cluster::State;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Status;

use crate::Monitor;
use crate::delivery::receivers;
use crate::limits::{CHECK_AGAIN, CHECK_PAUSE};

impl Monitor {
    /// Publishes the problems that two checks in a row have found. A single one may have met a node that restarts.
    pub(crate) async fn check_nodes(
        &self,
        mut client: Client,
        lasting: watch::Sender<Vec<NodeProblem>>,
    ) -> Result<(), Status> {
        let (mut changes, mut last) = (self.state.changes().await?, Vec::new());
        loop {
            let size = |state: &State| (!receivers(state).is_empty()).then_some(state.nodes.len());
            let Some(nodes @ 2..) = self.state.read(size).await? else {
                changes.changed().await.map_err(|_| crate::stopped())?;
                // This joins a burst of changes into one look.
                sleep(CHECK_AGAIN).await;
                continue;
            };
            if let Ok(found) = client.node_problems().await {
                let same = |a: &NodeProblem, b: &NodeProblem| {
                    (&a.node, a.is_clock) == (&b.node, b.is_clock)
                };
                let mut confirmed = found.clone();
                confirmed.retain(|problem| last.iter().any(|other| same(problem, other)));
                lasting.send_if_modified(|known| {
                    std::mem::replace(known, confirmed.clone()) != confirmed
                });
                last = found;
            }
            // Firewalls and clocks change without an event. Each check connects to all nodes, so large clusters wait longer.
            let rounds = u32::try_from(nodes.div_ceil(100)).unwrap_or(u32::MAX);
            sleep(if last == *lasting.borrow() {
                CHECK_PAUSE * rounds
            } else {
                CHECK_AGAIN
            })
            .await;
        }
    }
}
