//! Keeps the newest commit of each source at hand: polls servers, watches local sources, and takes announced pushes.
//! Nothing here is durable or replicated. A new engine or leader fetches each source again.

mod access;
mod directory;
mod error;
mod fetch;
mod fetched;
mod followed;
mod program;
mod refs;
mod repository;
mod schedule;
mod signers;
mod submodule_url;
mod submodules;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::engine::dirs::Dirs;
use client::failure::{Failure, Outcome};
use client::now_ms;
use cluster::{SourceCheck, SourceSettings, Timestamp};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

pub(super) use directory::DirectoryReader;
pub use fetched::Fetched;
pub(super) use repository::Repository;

use super::snapshot::Snapshot;
use fetch::{Check, Fetcher, Kept, Listing};
use fetched::Results;
use followed::{Followed, branch_of, is_checked_alike, known_submodules};
use refs::Branches;
use schedule::Found;

/// Checks all sources. Clones share their state.
#[derive(Clone)]
pub(super) struct Remotes(Arc<Inner>);

struct Inner {
    sources: crate::Sources,
    fetcher: Fetcher,
    followed: Mutex<BTreeMap<String, Followed>>,
    /// Held while `followed` is compared with the state, so that older settings never replace newer ones.
    refreshing: tokio::sync::Mutex<()>,
    /// Wakes the loop that starts checks.
    wake: Notify,
    /// Marked when a check finds a new commit or other branches, or has another error than before.
    results: tokio::sync::watch::Sender<()>,
}

impl Remotes {
    pub(super) fn new(sources: crate::Sources, dirs: Dirs) -> Self {
        Self(Arc::new(Inner {
            fetcher: Fetcher::new(sources.clone(), dirs),
            sources,
            followed: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
            wake: Notify::new(),
            results: Default::default(),
        }))
    }

    /// Checks each source whenever it is due. Dropping the future forgets all sources.
    pub(super) async fn run(&self) {
        struct Forget<'a>(&'a Remotes);
        impl Drop for Forget<'_> {
            fn drop(&mut self) {
                self.0.followed().clear();
            }
        }
        let _forget = Forget(self);
        let follow_state = async {
            let mut known = Arc::default();
            while let Ok(all) = self.0.sources.next_settings(known).await {
                self.refresh().await;
                known = all;
            }
        };
        let start_checks = async {
            loop {
                // Either a check is due, or the times have changed.
                let _ = tokio::time::timeout(self.start_due_checks(), self.0.wake.notified()).await;
            }
        };
        tokio::select! {
            () = follow_state => {}
            () = start_checks => {}
        }
    }

    /// Takes over the sources of the state. A source starts from scratch if it is checked differently now.
    pub(super) async fn refresh(&self) {
        let _turn = self.0.refreshing.lock().await;
        // The manager fails only while the engine stops.
        let Ok(all) = self.0.sources.settings().await else {
            return;
        };
        let mut followed = self.followed();
        let is_outdated = |name: &String, old: &Followed| {
            all.get(name)
                .is_none_or(|(new, _)| !is_checked_alike(&old.settings, new))
        };
        let outdated: BTreeMap<_, _>;
        (outdated, *followed) = std::mem::take(&mut *followed)
            .into_iter()
            .partition(|(name, old)| is_outdated(name, old));
        // Removing local copies and closing connections takes a moment.
        host_ops::task::spawn_blocking(|| drop(outdated));
        for (name, (settings, parent)) in all.iter() {
            let source = followed.entry(name.clone()).or_insert_with(|| Followed {
                settings: Arc::new(settings.clone()),
                kept: Some(Kept::default()),
                ..Followed::default()
            });
            source.parent.clone_from(parent);
        }
        self.0.wake.notify_one();
    }

    /// Checks a source now.
    pub(super) async fn check(&self, name: &str) -> Outcome<Snapshot> {
        self.refresh().await;
        let (sender, result) = oneshot::channel();
        match self.followed().get_mut(name) {
            Some(source) => source.waiting.push(sender),
            None => return Err(Failure::new("the source does not exist").hint("see `orc git ls`")),
        }
        self.start_due_checks();
        let result = result
            .await
            .map_err(|_| Failure::new("the source or the leader changed in the meantime"))?;
        result.map_err(|error| error.to_failure(name))
    }

    /// Fetches the commit that these options select, without following it.
    pub(super) async fn fetch_once(
        &self,
        name: &str,
        settings: &SourceSettings,
    ) -> Outcome<Snapshot> {
        let check = Check {
            name,
            settings,
            listing: &Listing::new(),
            is_manual: true,
            parent_submodules: known_submodules(&self.followed(), name),
            on_listing: &|_| {},
        };
        let result = self.0.fetcher.newest(&check, &mut Kept::default()).await;
        result.map_err(|error| error.to_failure(name))
    }

    /// Requests a check because a webhook has reported a push.
    pub(super) fn announce(&self, name: &str) {
        if let Some(source) = self.followed().get_mut(name) {
            source.schedule.announce();
            self.0.wake.notify_one();
        }
    }

    /// Returns the last commit that was fetched with these options.
    pub(super) fn newest(&self, name: &str, settings: &SourceSettings) -> Option<Snapshot> {
        let followed = self.followed();
        let source = followed
            .get(name)
            .filter(|source| is_checked_alike(&source.settings, settings));
        source?.newest.clone()
    }

    pub(super) fn fetched(&self) -> Fetched {
        let followed = self.followed();
        let results = |source: &Followed| Results {
            settings: source.settings.clone(),
            newest: source.newest.as_ref().map(Snapshot::identity),
            branches: source.branches.clone(),
            listed_at: source.listed_at,
        };
        Fetched(
            (followed
                .iter()
                .map(|(name, source)| (name.clone(), results(source))))
            .collect(),
        )
    }

    pub(super) fn checks(&self) -> BTreeMap<String, SourceCheck> {
        self.followed()
            .iter()
            .map(|(name, source)| (name.clone(), source.status.clone()))
            .collect()
    }

    pub(super) fn results(&self) -> tokio::sync::watch::Receiver<()> {
        self.0.results.subscribe()
    }

    /// Returns the result of the last check.
    pub(super) fn status(&self, name: &str) -> SourceCheck {
        let status = |source: &Followed| SourceCheck {
            next_at_ms: source.schedule.due(&source.settings, now_ms()),
            ..source.status.clone()
        };
        self.followed().get(name).map(status).unwrap_or_default()
    }

    /// Returns the time until another check is due.
    fn start_due_checks(&self) -> Duration {
        let mut followed = self.followed();
        let (now, mut pause) = (now_ms(), Duration::MAX);
        let mut listings: BTreeMap<_, Arc<Listing>> = BTreeMap::new();
        let mut due = Vec::new();
        for (name, source) in followed.iter().filter(|(_, source)| source.kept.is_some()) {
            let (at, is_manual) = (
                source.schedule.due(&source.settings, now),
                !source.waiting.is_empty(),
            );
            if at > now && !is_manual {
                pause = pause.min(Duration::from_millis(at - now));
                continue;
            }
            let listing = match source.parent.as_ref().filter(|_| !is_manual) {
                Some(parent) => {
                    (followed.get(parent)).and_then(|it| it.listing_for(&source.settings))
                }
                None => {
                    let request = (&source.settings.url, &source.settings.credentials);
                    Some(listings.entry(request).or_default().clone())
                }
            };
            due.extend(
                listing.map(|listing| (name.clone(), listing, known_submodules(&followed, name))),
            );
        }
        for (name, listing, submodules) in due {
            if let Some(source) = followed.get_mut(&name) {
                source.schedule.begin(now);
                self.start(name, source, listing, submodules);
            }
        }
        pause
    }

    fn start(
        &self,
        name: String,
        source: &mut Followed,
        listing: Arc<Listing>,
        parent_submodules: Option<BTreeSet<String>>,
    ) {
        let (remotes, settings) = (self.clone(), source.settings.clone());
        let mut kept = source.kept.take().unwrap_or_default();
        let waiting = std::mem::take(&mut source.waiting);
        source.task = JoinSet::new();
        source.task.spawn(async move {
            let (began, is_preview) = (Timestamp(now_ms()), parent_submodules.is_some());
            let on_listing = |listing: &str| {
                if !is_preview
                    && let Some(branches) = refs::branches(listing, settings.reference.as_deref())
                {
                    remotes.record_listing(&name, &settings, branches, began);
                }
            };
            let check = Check {
                name: &name,
                settings: &settings,
                listing: &listing,
                is_manual: !waiting.is_empty(),
                parent_submodules,
                on_listing: &on_listing,
            };
            let result = remotes.0.fetcher.newest(&check, &mut kept).await;
            let watch = std::mem::take(&mut kept.watch);
            remotes.update(&name, &settings, |source| {
                let earlier_error = source.status.error.clone();
                let found = source.finish(&name, &result, kept);
                if found == Found::NewCommit || source.status.error != earlier_error {
                    remotes.0.results.send_replace(());
                }
            });
            // A command may have been interrupted.
            waiting
                .into_iter()
                .for_each(|command| drop(command.send(result.clone())));
            if watch.changed().await.is_ok() {
                remotes.update(&name, &settings, |source| source.schedule.request());
            }
        });
    }

    /// Keeps the branches of a source, and requests a check of each preview whose branch has moved.
    fn record_listing(
        &self,
        name: &str,
        settings: &Arc<SourceSettings>,
        new: Branches,
        at: Timestamp,
    ) {
        let (new, mut old) = (Arc::new(new), None);
        self.update(name, settings, |source| {
            (old, source.listed_at) = (source.branches.replace(new.clone()), at);
        });
        if old.as_ref() == Some(&new) {
            return;
        }
        let mut followed = self.followed();
        for preview in (followed.values_mut()).filter(|it| it.parent.as_deref() == Some(name)) {
            let branch = branch_of(&preview.settings).unwrap_or_default();
            if new.get(branch) != old.as_ref().and_then(|old| old.get(branch)) {
                preview.schedule.request();
            }
        }
        self.0.wake.notify_one();
        self.0.results.send_replace(());
    }

    /// Changes a source, unless it was replaced while its check ended.
    fn update(
        &self,
        name: &str,
        settings: &Arc<SourceSettings>,
        change: impl FnOnce(&mut Followed),
    ) {
        if let Some(source) = self.followed().get_mut(name)
            && Arc::ptr_eq(&source.settings, settings)
        {
            change(source);
            self.0.wake.notify_one();
        }
    }

    fn followed(&self) -> MutexGuard<'_, BTreeMap<String, Followed>> {
        // Each operation leaves the map consistent, so a panic in another thread does no harm.
        self.0
            .followed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
