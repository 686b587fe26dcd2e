//! The calls of other parts of the engine to this node.

use cluster::view::StackView;
use cluster::{TaskId, Timestamp};
use tokio::sync::oneshot;

use super::NodeService;
use crate::core::AgentCore;
use crate::run::Event;

impl NodeService {
    /// Returns the problems of the ways to all other nodes, as sentences without their subject.
    pub async fn path_problems(&self) -> Vec<String> {
        self.peers.path_problems(&self.net).await
    }

    /// Returns the tasks, networks and volumes of this node with their current status. Returns nothing if the agent has
    /// stopped.
    pub async fn stacks(&self) -> Vec<StackView> {
        self.look(AgentCore::stacks).await.unwrap_or_default()
    }

    /// Records that Docker's API has refused a request of a task, for `orc why`.
    pub fn note_refusal(&self, task: TaskId, request: String) {
        // A busy agent hears of the next one.
        let _ = self.events.try_send(Event::Refused(task, request));
    }

    /// Reads the core. Returns nothing if the agent has stopped.
    pub(super) async fn look<T: Send + 'static>(
        &self,
        read: impl FnOnce(&AgentCore, Timestamp) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let viewer = Box::new(move |core: &AgentCore, now| drop(answer.send(read(core, now))));
        self.events.send(Event::Look(viewer)).await.ok()?;
        answered.await.ok()
    }
}
