//! Gives the engine access to the sources that it follows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use cluster::{ChangeKind, SourceAction, SourceSettings, State};
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::ask::{ask, read};
use crate::blobs::Blobs;
use crate::control::failure_status;
use crate::run::Event;

/// Reads and changes the sources in the state.
#[derive(Clone)]
pub struct Sources(pub(crate) mpsc::Sender<Event>, pub(crate) Blobs);

/// The options of all sources, by name.
type Settings = Arc<BTreeMap<String, SourceSettings>>;

impl Sources {
    /// Returns the options of all sources.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn settings(&self) -> Result<Settings, Status> {
        self.read(|state| {
            let all = state.sources.iter();
            Arc::new(
                all.map(|(name, source)| (name.clone(), source.settings.clone()))
                    .collect(),
            )
        })
        .await
    }

    /// Returns the options of all sources as soon as they differ from the known ones.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn next_settings(&self, known: Settings) -> Result<Settings, Status> {
        let mut changes = self.changes().await?;
        let are_known = move |state: &State| {
            let all = state.sources.iter();
            all.map(|(name, source)| (name, &source.settings))
                .eq(&*known)
        };
        while self.read(are_known.clone()).await? && changes.changed().await.is_ok() {}
        self.settings().await
    }

    /// Returns the content of a credential.
    ///
    /// # Errors
    /// Its blob is missing or damaged.
    pub async fn blob(&self, digest: &str) -> Result<Vec<u8>, Status> {
        let (blobs, digest) = (self.1.clone(), digest.to_owned());
        let read = tokio::task::spawn_blocking(move || blobs.get(&digest)).await;
        let content = read.map_err(std::io::Error::other)??;
        content.ok_or_else(|| Status::not_found("the manager does not have them"))
    }

    /// Changes a source.
    ///
    /// # Errors
    /// The state refused the change, or the manager does not lead.
    pub async fn change(&self, name: &str, action: SourceAction) -> Result<(), Status> {
        let credentials = match &action {
            SourceAction::Follow(settings) => settings.credentials.clone(),
            _ => Default::default(),
        };
        let requested_at = Instant::now();
        let (name, action) = (name.to_owned(), Box::new(action));
        self.submit(ChangeKind::SetSource { name, action }).await?;
        self.1.used(credentials.digests(), requested_at);
        Ok(())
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
