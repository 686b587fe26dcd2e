//! Gives the engine access to the sources that it follows.

use std::collections::BTreeMap;

use cluster::{ChangeKind, Source, SourceAction, State};
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::ask::{ask, read};
use crate::control::failure_status;
use crate::run::Event;

/// Reads and changes the sources in the state.
#[derive(Clone)]
pub struct Sources(pub(crate) mpsc::Sender<Event>);

impl Sources {
    /// Returns all sources by name.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn list(&self) -> Result<BTreeMap<String, Source>, Status> {
        read(&self.0, |state| state.sources.clone()).await
    }

    /// Changes a source.
    ///
    /// # Errors
    /// The state refused the change, or the manager does not lead.
    pub async fn change(&self, name: &str, action: SourceAction) -> Result<(), Status> {
        let (name, action) = (name.to_owned(), Box::new(action));
        self.submit(ChangeKind::SetSource { name, action }).await
    }

    /// Returns a part of the state.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn read<T: Send + 'static>(
        &self,
        part: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Status> {
        read(&self.0, part).await
    }

    /// Returns a channel that is marked after each change of the state.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn changes(&self) -> Result<watch::Receiver<()>, Status> {
        ask(&self.0, Event::Subscribe).await
    }

    /// Changes the state.
    ///
    /// # Errors
    /// The state refused the change, or the manager does not lead.
    pub async fn submit(&self, kind: ChangeKind) -> Result<(), Status> {
        let kind = Box::new(kind);
        let result = ask(&self.0, |answer| Event::Request { kind, answer }).await?;
        result.map(drop).map_err(|failure| failure_status(&failure))
    }
}
