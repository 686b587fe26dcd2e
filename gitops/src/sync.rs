//! Performs the jobs of a sync. The state refuses the result of a job that is outdated.

use std::sync::Arc;

use client::Client;
use client::failure::{Failure, Outcome};
use cluster::{ChangeKind, Refusal, RolloutStep, Source, StackName, State, Version};
use tokio::sync::Mutex;
use tonic::Status;

use crate::host::HostFiles;
use crate::load::{CommitReader, Known, KnownStacks, Reading};
use crate::names::Names;
use crate::prepare::{EarlierNames, Prepared};
use crate::snapshot::Snapshot;
use crate::storage::{Storage, shared_path_warning, warn_of_shared_paths};
use crate::{ConcurrencyLimits, Follower, lock};

/// The commit of a source that was read last, with its stacks.
#[derive(Default)]
pub(crate) struct Cache {
    snapshot: Option<Snapshot>,
    /// The version of the source's options at that time.
    version: Version,
    stacks: KnownStacks,
}

/// Its lock also keeps the reads of a source in order.
pub(crate) type SharedCache = Arc<Mutex<Cache>>;

/// Empties all caches when it is dropped. A manager that no longer leads must not keep local copies.
pub(crate) struct CacheGuard<'a>(pub(super) &'a Follower);

impl Drop for CacheGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.0.caches).clear();
        lock(&self.0.0.warnings).clear();
    }
}

impl Follower {
    /// Records what the newest commit of a source defines. `retries` also loads unchanged stacks that had a mistake,
    /// because some mistakes depend on the host.
    pub(crate) async fn read_newest(&self, name: &str, retries: bool) -> Result<(), Status> {
        let mut cache = self.cache_of(name).lock_owned().await;
        let source = self.source(name).await?;
        let Some(snapshot) = self.0.remotes.newest(name, &source.settings) else {
            return Ok(());
        };
        let mut stacks = std::mem::take(&mut cache.stacks);
        // A request names its commit. Without one, a stack that is still due must open the commit again.
        let last_read = cache.snapshot.as_ref().map(Snapshot::identity);
        if last_read != Some(snapshot.identity()) || cache.version != source.version {
            stacks.values_mut().for_each(|stack| stack.prepared = None);
        }
        // A submodule that was missing may be there now.
        let may_pass = retries || !snapshot.submodules.is_empty();
        stacks.retain(|_, stack| !may_pass || stack.definition.mistake.is_none());
        let read = move |reader: &CommitReader<'_>| (reader.read(&mut stacks), stacks);
        let (reading, mut stacks) = self
            .with_reader(name, source.clone(), snapshot.clone(), read)
            .await?;
        let action = match reading {
            Ok(Reading { shared, action }) => {
                self.create_shared(name, shared).await?.map(|()| action)
            }
            Err(mistake) => Err(mistake),
        };
        let action =
            action.unwrap_or_else(|mistake| source.read(snapshot.commit.clone(), Err(mistake)));
        warn_of_shared_paths(&mut stacks);
        self.renew_warnings(name, &source, &mut stacks).await;
        *cache = Cache {
            snapshot: Some(snapshot),
            version: source.version,
            stacks,
        };
        self.0.sources.change(name, action).await?;
        match cache
            .stacks
            .iter()
            .find(|(_, stack)| stack.is_incomplete && !retries)
        {
            Some((stack, _)) => Err(Status::unavailable(format!(
                "cannot read the files of stack `{stack}`"
            ))),
            None => Ok(()),
        }
    }

    /// Stores the last listing of a source's branches. The state then adds and removes previews.
    pub(crate) async fn record_branches(&self, name: &str) -> Result<(), Status> {
        // An older listing must not arrive after a newer one.
        let _turn = self.cache_of(name).lock_owned().await;
        let (source, fetched) = (self.source(name).await?, self.fetched());
        let results = fetched.of(name, &source.settings);
        match results.and_then(|results| results.to_record(&source)) {
            Some(action) => self.0.sources.change(name, action).await,
            None => Ok(()),
        }
    }

    /// Stores the warnings of the stacks that were just loaded, and drops the requests that are applied already.
    async fn renew_warnings(&self, name: &str, source: &Source, stacks: &mut KnownStacks) {
        let is_valid = |known: &Known| known.definition.mistake.is_none();
        lock(&self.0.warnings)
            .retain(|(owner, stack), _| owner != name || stacks.get(stack).is_some_and(is_valid));
        for (stack, known) in stacks {
            let followed = source.stacks.get(stack);
            let is_applied = followed.is_some_and(|old| old.has_applied(&known.definition.inputs));
            let warnings = match &known.prepared {
                None => continue,
                // The warnings of its sync were lost with the former leader's memory.
                Some(prepared) if is_applied => self.check(prepared).await.1,
                Some(prepared) => prepared.warnings.clone(),
            };
            known.prepared.take_if(|_| is_applied);
            lock(&self.0.warnings).insert((name.to_owned(), stack.clone()), warnings);
        }
    }

    /// Returns the request that reading the commit has created, or else loads the stack again.
    pub(crate) async fn take_request(
        &self,
        name: &str,
        stack: &StackName,
        inputs: &str,
        earlier: EarlierNames,
    ) -> Result<Box<Prepared>, Status> {
        let mut cache = self.cache_of(name).lock_owned().await;
        let snapshot = cache.snapshot.clone();
        let known = cache
            .stacks
            .get_mut(stack)
            .filter(|known| known.definition.inputs == inputs);
        let (known, snapshot) = known
            .zip(snapshot)
            .ok_or_else(|| Status::aborted("the source has changed during the sync"))?;
        let key = (name.to_owned(), stack.clone());
        let update = self.0.sources.read(move |state| {
            let followed = state.sources.get(&key.0)?.stacks.get(&key.1)?;
            followed.update.clone()
        });
        let update = update.await?;
        if let Some(prepared) = known.prepared.take()
            && earlier.is_empty()
            && prepared.request.put.update == update
        {
            return Ok(prepared);
        }
        let (stack, entry) = (stack.clone(), known.entry.clone());
        let warning = shared_path_warning(&cache.stacks, &stack);
        let written: Vec<_> = cache
            .stacks
            .values()
            .flat_map(|known| known.inputs.written())
            .collect();
        let load = move |reader: &CommitReader<'_>| {
            reader.storage.written.borrow_mut().extend(written);
            reader.prepare(&reader.recorder(), Some(&stack), &entry, &earlier)
        };
        let loaded = self
            .with_reader(name, self.source(name).await?, snapshot, load)
            .await?;
        let mut prepared = loaded.map_err(Status::invalid_argument)?;
        prepared.warnings.extend(warning);
        Ok(prepared)
    }

    /// Ends a failed rollout with the last output of its container. If this takes too long, the scheduler ends it.
    pub(crate) async fn explain(&self, stack: &StackName, revision: u64) -> Result<(), Status> {
        let output = async {
            let mut client = self.client().await.ok()?;
            let view = client.stack(&stack.0).await.ok()??;
            // The line goes into the history and into notifications.
            let mut secrets = Vec::new();
            for spec in view.services.values().map(|service| &service.spec) {
                for file in (spec.files.iter()).filter(|file| spec.is_secret(&file.digest)) {
                    let content = self.0.sources.blob(&file.digest).await.ok()?;
                    secrets.extend(String::from_utf8(content));
                }
            }
            client::history::last_words(&client, &view, &secrets).await
        };
        let (stack, step) = (
            stack.clone(),
            RolloutStep::End {
                output: output.await,
            },
        );
        self.0
            .sources
            .submit(ChangeKind::FailRollout {
                stack,
                revision,
                step,
            })
            .await
    }

    /// Opens a commit, and reads it on a thread that may block.
    pub(crate) async fn with_reader<T: Send + 'static>(
        &self,
        name: &str,
        mut source: Source,
        snapshot: Snapshot,
        read: impl FnOnce(&CommitReader<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let _permit = self
            .limits(source.preview.is_some())
            .reading
            .acquire()
            .await;
        let name = name.to_owned();
        let site = self.0.site.clone();
        for (variable, digest) in &source.settings.secret_env {
            let value = String::from_utf8_lossy(&self.0.sources.blob(digest).await?).into_owned();
            source.settings.env.insert(variable.clone(), value);
        }
        let age_key = match &source.settings.credentials.age_key {
            Some(digest) => {
                Some(String::from_utf8_lossy(&self.0.sources.blob(digest).await?).into_owned())
            }
            None => None,
        };
        let follower = self.clone();
        let look = move |state: &State| {
            let (names, host) = (
                Names::of(state, &name, &source),
                HostFiles::of(state, &source, follower),
            );
            (Storage::of(state, &source), names, host, name, source)
        };
        let (storage, names, host, name, source) = self.0.sources.read(look).await?;
        let work = host_ops::task::spawn_blocking(move || {
            let files = snapshot.open()?;
            Ok(read(&CommitReader {
                name: &name,
                source: &source,
                commit: &snapshot.commit,
                files,
                site,
                storage,
                names,
                host,
                age_key,
            }))
        });
        let result = work
            .await
            .unwrap_or_else(|error| Err(std::io::Error::from(error)));
        result.map_err(|error| Status::internal(format!("cannot read the commit: {error}")))
    }

    pub(crate) async fn source(&self, name: &str) -> Result<Source, Status> {
        let (object, name) = (format!("source `{name}`"), name.to_owned());
        let source = self
            .0
            .sources
            .read(move |state| state.sources.get(&name).cloned())
            .await?;
        source.ok_or_else(|| api::refusal::to_status(&Refusal::NotFound { object }))
    }

    pub(crate) async fn client(&self) -> Outcome<Client> {
        let client = self.0.site.running().await?;
        client.ok_or_else(|| Failure::new("the engine is stopping"))
    }

    fn cache_of(&self, name: &str) -> SharedCache {
        let mut caches = lock(&self.0.caches);
        caches.entry(name.to_owned()).or_default().clone()
    }

    pub(crate) fn limits(&self, is_preview: bool) -> &ConcurrencyLimits {
        match is_preview {
            true => &self.0.preview_limits,
            false => &self.0.limits,
        }
    }

    /// Frees the memory and the commits of sources that were removed or renamed.
    pub(crate) async fn forget_removed(&self) {
        let follower = self.clone();
        let forget = move |state: &State| {
            lock(&follower.0.warnings).retain(|(name, _), _| state.sources.contains_key(name));
            let mut caches = lock(&follower.0.caches);
            Vec::from_iter(caches.extract_if(.., |name, _| !state.sources.contains_key(name)))
        };
        // Removing local copies takes a moment.
        let removed = self.0.sources.read(forget).await.unwrap_or_default();
        if !removed.is_empty() {
            host_ops::task::spawn_blocking(|| drop(removed));
        }
    }
}
