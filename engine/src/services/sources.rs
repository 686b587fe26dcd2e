//! Connects `gitops` with the manager of this engine.

use api::sources::StackPlan;
use cluster::{Change, ChangeKind, Refusal, SourceAction, State};
use gitops::Inspection;
use tokio::sync::watch;
use tonic::Status;

pub(super) struct LocalManager(pub(super) manager::Sources);

#[tonic::async_trait]
impl gitops::Manager for LocalManager {
    async fn inspect(&self, look: Inspection) -> Result<(), Status> {
        self.0.read(look).await
    }

    async fn changes(&self) -> Result<watch::Receiver<()>, Status> {
        self.0.changes().await
    }

    async fn blob(&self, digest: &str) -> Result<Vec<u8>, Status> {
        self.0.blob(digest).await
    }

    async fn change(&self, name: &str, action: SourceAction) -> Result<(), Status> {
        self.0.change(name, action).await
    }

    async fn submit(&self, kind: ChangeKind) -> Result<(), Status> {
        self.0.submit(kind).await
    }

    fn simulate(
        &self,
        state: &State,
        change: Change,
        plan: &mut StackPlan,
    ) -> Result<State, Refusal> {
        let (steps, after) = manager::simulate(state, change)?;
        (plan.steps, plan.steps_json) = (steps.to_string(), api::convert::to_json(&steps.steps));
        plan.downtime = steps.downtime.into_iter().collect();
        Ok(after)
    }
}
