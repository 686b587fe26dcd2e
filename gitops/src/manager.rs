//! The interface to the manager that stores the sources.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::sources::StackPlan;
use cluster::{Change, ChangeKind, Refusal, Source, SourceAction, SourceSettings, State};
use tokio::sync::{oneshot, watch};
use tonic::Status;

/// A function that reads the state.
pub type Inspection = Box<dyn FnOnce(&State) + Send>;

/// Reads and changes the replicated state. Calls fail after the manager has stopped, and changes also if it does not lead.
#[tonic::async_trait]
pub trait Manager: Send + Sync + 'static {
    /// Calls a function with the current state.
    async fn inspect(&self, look: Inspection) -> Result<(), Status>;
    /// Returns a channel that is marked after each change of the state.
    async fn changes(&self) -> Result<watch::Receiver<()>, Status>;
    /// Returns the content of a blob.
    async fn blob(&self, digest: &str) -> Result<Vec<u8>, Status>;
    /// Changes a source.
    async fn change(&self, name: &str, action: SourceAction) -> Result<(), Status>;
    /// Changes the state.
    async fn submit(&self, kind: ChangeKind) -> Result<(), Status>;
    /// Writes the steps that a change would cause into a plan, and takes them in a copy of the state.
    fn simulate(
        &self,
        state: &mut State,
        change: Change,
        plan: &mut StackPlan,
    ) -> Result<(), Refusal>;
}

/// The manager, as all jobs share it.
pub(crate) type Sources = Arc<dyn Manager>;

/// The options of all sources, by name. A preview also has the name of its source.
type Settings = Arc<BTreeMap<String, (SourceSettings, Option<String>)>>;

fn parent_of(source: &Source) -> Option<&String> {
    Some(&source.preview.as_ref()?.source)
}

impl dyn Manager {
    /// Returns the options of all sources.
    pub(crate) async fn settings(&self) -> Result<Settings, Status> {
        self.read(|state| {
            let all = state.sources.iter();
            Arc::new(
                all.map(|(name, source)| {
                    (
                        name.clone(),
                        (source.settings.clone(), parent_of(source).cloned()),
                    )
                })
                .collect(),
            )
        })
        .await
    }

    /// Returns the options of all sources as soon as they differ from the known ones.
    pub(crate) async fn next_settings(&self, known: Settings) -> Result<Settings, Status> {
        let mut changes = self.changes().await?;
        let are_known = move |state: &State| {
            let all = state.sources.iter();
            let known = known.iter();
            all.map(|(name, source)| (name, &source.settings, parent_of(source)))
                .eq(known.map(|(name, (settings, parent))| (name, settings, parent.as_ref())))
        };
        while self.read(are_known.clone()).await? && changes.changed().await.is_ok() {}
        self.settings().await
    }

    /// Returns a part of the state.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        part: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (sender, answer) = oneshot::channel();
        self.inspect(Box::new(|state| drop(sender.send(part(state)))))
            .await?;
        answer
            .await
            .map_err(|_| Status::unavailable("the manager has stopped"))
    }
}
