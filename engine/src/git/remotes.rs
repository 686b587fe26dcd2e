//! Checks sources at intervals and on request, and fetches their newest commit.
//!
//! The last check is kept in memory, because polling must not write to the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::engine::dirs::Dirs;
use client::failure::{Failure, Outcome};
use client::now_ms;
use cluster::{SourceCheck, SourceSettings};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::program::{self, Repository};
use super::snapshot::Snapshot;
use super::webhook::Listeners;

/// Milliseconds between two checks that webhooks request.
const REQUEST_INTERVAL_MS: u64 = 1_000;

/// The repositories of all sources. Clones share their state.
#[derive(Clone)]
pub(super) struct Remotes(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) sources: manager::Sources,
    dirs: Dirs,
    remotes: Mutex<BTreeMap<String, Remote>>,
    /// Held while a local copy changes.
    fetching: tokio::sync::Mutex<()>,
    due: Notify,
    fetched: Notify,
}

#[derive(Clone, Default)]
struct Remote {
    check: SourceCheck,
    /// Whether a webhook has requested another check.
    requested: bool,
    newest: Option<Snapshot>,
}

impl Remotes {
    pub(super) fn new(sources: manager::Sources, dirs: Dirs) -> Self {
        Self(Arc::new(Inner {
            sources,
            dirs,
            remotes: Mutex::default(),
            fetching: Default::default(),
            due: Notify::new(),
            fetched: Notify::new(),
        }))
    }

    /// Checks each source at its interval. Returns only if the manager has stopped.
    pub(super) async fn run(&self) {
        let (mut listeners, mut checks) = (Listeners::default(), JoinSet::new());
        while let Ok(sources) = self.0.sources.list().await {
            while checks.try_join_next().is_some() {}
            let addresses = sources
                .values()
                .filter_map(|source| source.settings.webhook_listener);
            listeners.update(&addresses.collect(), self).await;
            let (now, mut next) = (now_ms(), u64::MAX);
            for (name, source) in sources {
                let mut remotes = self.remotes();
                let remote = remotes.entry(name.clone()).or_default();
                let interval_ms = match remote.requested {
                    true => REQUEST_INTERVAL_MS,
                    false => source.settings.interval_ms,
                };
                if remote.check.at_ms + interval_ms <= now {
                    (remote.check.at_ms, remote.requested) = (now, false);
                    let remotes = self.clone();
                    checks.spawn(async move { drop(remotes.check(&name).await) });
                }
                next = next.min(remote.check.at_ms + interval_ms);
            }
            let _ = tokio::time::timeout(Duration::from_millis(next - now), self.0.due.notified())
                .await;
        }
    }

    /// Requests a check. The first one starts immediately; many requests cause one check per second.
    pub(super) fn request_sync(&self, name: &str) {
        self.remotes().entry(name.to_owned()).or_default().requested = true;
        self.0.due.notify_one();
    }

    /// Forgets the last check of a source that was added, changed or removed.
    pub(super) async fn settings_changed(&self, name: &str) {
        let _guard = self.0.fetching.lock().await;
        self.remotes().remove(name);
        if self
            .0
            .sources
            .list()
            .await
            .is_ok_and(|all| !all.contains_key(name))
        {
            let _ = self.repository(name).remove();
            // Fails if there are other sources.
            let _ = std::fs::remove_dir(self.0.dirs.data.join("git"));
        }
        self.0.due.notify_one();
    }

    /// Checks a source now, and returns its newest commit.
    pub(super) async fn check(&self, name: &str) -> Outcome<Snapshot> {
        let _guard = self.0.fetching.lock().await;
        let source = self.0.sources.list().await.unwrap_or_default().remove(name);
        let source = source.ok_or_else(|| Failure::new(format!("there is no source `{name}`")))?;
        let result = self.fetch(name, &source.settings).await;
        let mut remotes = self.remotes();
        let remote = remotes.entry(name.to_owned()).or_default();
        remote.check = SourceCheck {
            at_ms: now_ms(),
            error: result.as_ref().err().cloned().unwrap_or_default(),
        };
        let snapshot = result.map_err(Failure::new)?;
        remote.newest = Some(snapshot.clone());
        self.0.fetched.notify_one();
        Ok(snapshot)
    }

    /// Returns the commit that a source with these options would follow.
    pub(super) async fn preview(&self, name: &str, settings: &SourceSettings) -> Outcome<Snapshot> {
        let _guard = self.0.fetching.lock().await;
        self.fetch(name, settings).await.map_err(Failure::new)
    }

    async fn fetch(&self, name: &str, settings: &SourceSettings) -> Result<Snapshot, String> {
        let repository = self.repository(name);
        let head = repository
            .head(&settings.url, settings.branch.as_deref())
            .await?;
        if let Some(known) = self
            .newest(name)
            .filter(|known| known.commit.id == head.commit)
        {
            return Ok(known);
        }
        let commit = repository.fetch(&settings.url, &head.branch).await?;
        let tree = repository.tree(&commit.id).await?.into();
        Ok(Snapshot {
            commit,
            source: name.to_owned(),
            repository,
            tree,
        })
    }

    /// Returns the last fetched commit of a source.
    pub(super) fn newest(&self, name: &str) -> Option<Snapshot> {
        self.remotes().get(name)?.newest.clone()
    }

    /// Returns when a source has another commit.
    pub(super) async fn changed(&self) {
        self.0.fetched.notified().await;
    }

    /// Returns the last check of a source.
    pub(super) fn status(&self, name: &str) -> SourceCheck {
        self.remotes()
            .get(name)
            .map(|remote| remote.check.clone())
            .unwrap_or_default()
    }

    fn repository(&self, name: &str) -> Repository {
        Repository::new(program::directory(&self.0.dirs.data, name))
    }

    fn remotes(&self) -> MutexGuard<'_, BTreeMap<String, Remote>> {
        // Each operation leaves the map consistent, so a panic in another thread does no harm.
        self.0
            .remotes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
