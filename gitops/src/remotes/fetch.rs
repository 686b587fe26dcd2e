//! Gets the newest commit of a source, whatever its kind.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};

use client::engine::dirs::Dirs;
use client::engine::identity::engine_id;
use client::source::Remote;
use cluster::{Commit, SourceCredentials, SourceSettings};
use tokio::sync::{Mutex, OnceCell, Semaphore};

use super::access::{Access, remove_leftovers};
use super::error::CheckError;
use super::refs::{self, Target};
use super::watch::Watch;
use super::{Repository, directory, signers};
use crate::limits::{FETCH_BYTES, PARALLEL_PREVIEWS};
use crate::snapshot::{Snapshot, Store, TEMPORARY};

/// The refs of a repository. Sources of one URL that are due together share them.
pub(super) type Listing = OnceCell<Result<String, CheckError>>;

/// Everything that a check leaves for the next one.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) newest: Option<Snapshot>,
    pub(super) watch: Watch,
    /// Keeps the connection to the server open.
    access: Option<Arc<Access>>,
}

/// A request for the newest commit of a source.
pub(super) struct Check<'a> {
    pub(super) name: &'a str,
    pub(super) settings: &'a SourceSettings,
    pub(super) listing: &'a Listing,
    /// Whether a user waits for it.
    pub(super) is_manual: bool,
    /// For a preview, the URLs of its source's submodules.
    pub(super) parent_submodules: Option<BTreeSet<String>>,
    /// Receives the listing before anything is fetched.
    pub(super) on_listing: &'a (dyn Fn(&str) + Sync),
}

/// Fetches commits.
pub(super) struct Fetcher {
    sources: crate::Sources,
    dirs: Dirs,
    servers: Mutex<BTreeMap<(String, SourceCredentials), Weak<Access>>>,
    /// Previews must leave connections to the server free for their source.
    previews: Semaphore,
}

impl Fetcher {
    pub(super) fn new(sources: crate::Sources, dirs: Dirs) -> Self {
        remove_leftovers(&dirs.run.join(TEMPORARY));
        remove_leftovers(&dirs.data.join(TEMPORARY));
        Self {
            sources,
            dirs,
            servers: Mutex::default(),
            previews: Semaphore::new(PARALLEL_PREVIEWS),
        }
    }

    /// Returns the commit that a source selects now.
    pub(super) async fn newest(
        &self,
        check: &Check<'_>,
        kept: &mut Kept,
    ) -> Result<Snapshot, CheckError> {
        let (name, settings, url) = (check.name, check.settings, &check.settings.url);
        if let Some(home) = &settings.home
            && !engine_id(&self.dirs.data).is_ok_and(|id| id == home.engine)
        {
            let message = format!(
                "`{url}` is on node `{}`, but the leader is on another node",
                home.node
            );
            return Err(CheckError::new(message).hint("use a URL that all managers can reach"));
        }
        let remote = Remote::parse(url).map_err(CheckError::new)?;
        match remote {
            Remote::Directory(path) => return read_directory(name, path, &mut kept.watch).await,
            // The source of a preview watches the same refs.
            Remote::Repository(path) if check.parent_submodules.is_none() => {
                kept.watch.add_refs(path)
            }
            _ => {}
        }
        let access = kept
            .access
            .insert(self.access(remote, &settings.credentials).await?);
        let listing = check.listing.get_or_init(|| access.list(url)).await;
        let listing = listing.as_ref().map_err(Clone::clone)?;
        let target = refs::select(listing, settings.reference.as_deref())?;
        (check.on_listing)(listing);
        kept.newest
            .take_if(|old| matches!(&old.store, Store::Repository(copy) if copy.is_damaged()));
        let old = kept.newest.as_ref();
        let old_copy = old.and_then(|old| match &old.store {
            Store::Repository(copy) => Some(copy),
            Store::Directory(..) => None,
        });
        let same = old.filter(|old| {
            old.commit.id == target.commit && old.commit.reference == target.short_name()
        });
        let earlier = old.map_or(&[][..], |old| &old.submodules);
        let is_complete = !check.is_manual && !earlier.iter().any(|it| it.content.is_due(false));
        if let Some(same) = same.filter(|_| is_complete) {
            return Ok(same.clone());
        }
        let _turn = match check.parent_submodules {
            Some(_) => self.previews.acquire().await.ok(),
            None => None,
        };
        let (commit, copy) = match same.zip(old_copy) {
            Some((same, copy)) => (same.commit.clone(), copy.clone()),
            None => {
                let limit = check.parent_submodules.is_some().then_some(FETCH_BYTES);
                let (commit, copy) = self.fetch(access, url, &target, old_copy, limit).await?;
                let last = old.map(|old| &old.commit);
                self.verify(check, (&copy, access), &target, (last, &commit))
                    .await?;
                (commit, copy)
            }
        };
        Ok(Snapshot {
            submodules: self
                .submodules(check, (&copy, &commit.id), earlier)
                .await
                .into(),
            commit,
            source: name.to_owned(),
            store: Store::Repository(copy),
        })
    }

    /// Checks a commit, if its source requires signatures. `last` is the commit that this engine has accepted before.
    async fn verify(
        &self,
        check: &Check<'_>,
        (copy, access): (&Repository, &Access),
        target: &Target,
        (last, commit): (Option<&Commit>, &Commit),
    ) -> Result<(), CheckError> {
        let settings = check.settings;
        let Some(digest) = &settings.credentials.signers else {
            return Ok(());
        };
        let failed = |status: tonic::Status| CheckError::new(status.message());
        let signers = self.sources.blob(digest).await.map_err(failed)?;
        signers::check(copy, (settings, target), commit, &signers).await?;
        // Branches get rebased, and whoever can push an old commit to one can also create another branch with it.
        if check.parent_submodules.is_some() {
            return Ok(());
        }
        let source = check.name.to_owned();
        let read = self
            .sources
            .read(move |state| state.sources.get(&source)?.commit.clone());
        match last.or(read.await.map_err(failed)?.as_ref()) {
            Some(last) => {
                signers::check_order((copy, access), settings, target, (last, commit)).await
            }
            None => Ok(()),
        }
    }

    /// Fetches into the copy of the previous commit, or else into a new copy.
    pub(super) async fn fetch(
        &self,
        access: &Access,
        url: &str,
        target: &Target,
        previous: Option<&Arc<Repository>>,
        limit: Option<u64>,
    ) -> Result<(Commit, Arc<Repository>), CheckError> {
        if let Some(copy) = previous.filter(|copy| !copy.is_too_large())
            && let Ok(commit) = copy.fetch_within(access, url, target, limit).await
            && !copy.is_too_large()
        {
            return Ok((commit, copy.clone()));
        }
        let copy = Repository::create(&self.dirs.data, access, target).await?;
        Ok((
            copy.fetch_within(access, url, target, limit).await?,
            Arc::new(copy),
        ))
    }

    pub(super) async fn access(
        &self,
        remote: Remote<'_>,
        credentials: &SourceCredentials,
    ) -> Result<Arc<Access>, CheckError> {
        let server = match remote {
            Remote::Http { origin, .. } => origin,
            Remote::Ssh { login, .. } => login,
            Remote::Repository(_) | Remote::Directory(_) => "",
        };
        let key = (server.to_owned(), credentials.clone());
        let mut servers = self.servers.lock().await;
        if let Some(access) = servers.get(&key).and_then(Weak::upgrade) {
            return Ok(access);
        }
        let access =
            Arc::new(Access::new(&self.dirs.run, remote, credentials, &self.sources).await?);
        servers.retain(|_, access| access.strong_count() > 0);
        servers.insert(key, Arc::downgrade(&access));
        Ok(access)
    }
}

async fn read_directory(
    name: &str,
    path: &Path,
    watch: &mut Watch,
) -> Result<Snapshot, CheckError> {
    let tree = directory::read(path, watch).await?;
    let id = tree.get(Path::new("")).map(|root| root.id.clone());
    Ok(Snapshot {
        commit: Commit {
            id: id.unwrap_or_default(),
            author: "orc".to_owned(),
            ..Commit::default()
        },
        source: name.to_owned(),
        store: Store::Directory(path.to_owned(), Arc::new(tree)),
        submodules: Arc::default(),
    })
}
