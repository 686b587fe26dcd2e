//! Manages all containers of one engine.

mod abilities;
mod adopt;
mod apparmor;
mod ceilings;
mod changes;
mod create;
mod exec;
mod explain;
mod freeze;
mod held;
mod host;
mod host_files;
mod inner;
mod inspect;
mod join;
mod kept_roots;
mod launch;
mod lend;
mod memory;
mod moved;
mod new_limits;
mod oci_runtime;
mod oom;
pub(crate) mod pre_start;
mod ready;
mod stopped;
mod validate;
mod volume_mounts;
mod watch;

use std::sync::Arc;

pub use ceilings::{CONFINED_GROUP, Ceilings, GroupMemory, PREVIEW_GROUP};
pub use freeze::{Frozen, Moving};
use futures_util::Stream as FuturesStream;
pub use oom::{OomKill, OomLimit};

use crate::asyncfd;
use crate::cgroup::Cgroup;
use crate::config::{ContainerConfig, RuntimeConfig};
use crate::error::{Error, Result};
use crate::status::{Exit, Found, FoundState, LogLine, LogQuery, Started};
use crate::{LogCopy, LogSearch, log};
use images::ImageStore;
use inner::{Inner, blocking, detached};
pub use inspect::{ContainerFiles, network_bytes};
use watch::Entry;

/// The containers of one engine. Cheap to clone. Open only one per data directory and process.
///
/// Changes of one container run one after another. If a caller drops a future, the operation still completes in the
/// background, so that no container remains half created.
#[derive(Clone)]
pub struct Runtime {
    inner: Arc<Inner>,
}

impl Runtime {
    /// Opens the directories, adopts existing containers, and removes what an interrupted engine left incomplete.
    ///
    /// # Errors
    /// Fails if the directories cannot be used, or if another process has opened the image store.
    pub async fn open(config: RuntimeConfig) -> Result<Runtime> {
        if config.abilities.is_root()
            && let Err(error) = crate::cgroup::nested::vacate("/sys/fs/cgroup".as_ref())
        {
            tracing::warn!("cannot enable cgroup controllers inside this container: {error}");
        }
        let inner = blocking(move || Inner::open(config)).await?;
        let runtime = Runtime {
            inner: Arc::new(inner),
        };
        runtime.adopt().await?;
        Ok(runtime)
    }

    /// Returns the image store, whose images containers use.
    pub fn images(&self) -> &ImageStore {
        &self.inner.images
    }

    /// Stores the configuration and creates the writable layer. Can be repeated, with another configuration only
    /// while the container is stopped. Repeating it also restores injected files, which a reboot removes.
    ///
    /// # Errors
    /// [`Error::Invalid`], [`Error::Image`] if the image is missing, [`Error::AlreadyRunning`].
    pub async fn create(&self, config: ContainerConfig) -> Result<()> {
        let entry = self.inner.entry(&config.id);
        let created = {
            let guard = entry.lock.clone().lock_owned().await;
            let (inner, entry) = (self.inner.clone(), entry.clone());
            detached(async move {
                let created = blocking(move || create::create(&inner, &entry, config)).await;
                drop(guard);
                created
            })
            .await
        };
        self.inner.remove_entry_if_missing(&entry);
        created
    }

    /// Checks that the container can start: its host paths, devices, remote volumes, mounts, user and program. Without
    /// `has_final_mounts`, the mounted files may still change before the start.
    ///
    /// # Errors
    /// [`Error::Host`], or [`Error::Start`] if a volume cannot be mounted.
    pub async fn check(&self, id: &str, has_final_mounts: bool) -> Result<()> {
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || ready::check(&inner, &id, has_final_mounts)).await
    }

    /// Starts the container's program. A container that ran before keeps its writable layer.
    ///
    /// # Errors
    /// [`Error::Command`] if the program does not exist, [`Error::Start`] if the container could not be created. Then
    /// only its configuration, writable layer and log remain.
    pub async fn start(&self, id: &str) -> Result<Started> {
        let entry = self.inner.find_entry(id)?;
        let guard = entry.lock.clone().lock_owned().await;
        let inner = self.inner.clone();
        detached(async move {
            let _starting = inner.starting.read().await;
            let started = launch::start(&inner, &entry).await;
            drop(guard);
            started
        })
        .await
    }

    /// Waits until the container exits, and returns how it did.
    ///
    /// # Errors
    /// [`Error::NotRunning`] if the container was never started.
    pub async fn wait(&self, id: &str) -> Result<Exit> {
        if *self.inner.find_entry(id)?.state.borrow() == FoundState::Created {
            return Err(Error::NotRunning { id: id.to_owned() });
        }
        self.wait_exit(id)?.await
    }

    /// Like [`Runtime::wait`], but can also be called before the container starts.
    ///
    /// # Errors
    /// [`Error::NotFound`]. The future returns it if the container is removed before it exits.
    pub fn wait_exit(
        &self,
        id: &str,
    ) -> Result<impl Future<Output = Result<Exit>> + Send + 'static + use<>> {
        let mut state = self.inner.find_entry(id)?.state.subscribe();
        let id = id.to_owned();
        Ok(async move {
            loop {
                if let FoundState::Exited(exit) = &*state.borrow_and_update() {
                    return Ok(exit.clone());
                }
                state
                    .changed()
                    .await
                    .map_err(|_| Error::NotFound { id: id.clone() })?;
            }
        })
    }

    /// Waits until the container's main process dies, which is when it stops serving requests. [`Runtime::wait`]
    /// returns its exit code later, because the shim first saves the last output and the exit record.
    ///
    /// # Errors
    /// [`Error::NotRunning`] if the container was never started, [`Error::System`] if the process cannot be watched.
    pub async fn wait_main_process(&self, id: &str) -> Result<()> {
        let Ok(started) = self.running(id) else {
            return self.wait(id).await.map(drop);
        };
        let directories = self.inner.directories(id);
        let process = blocking(move || watch::open_main_process(&directories, started.pid)).await?;
        let Some(process) = process else {
            return Ok(());
        };
        let failed = "cannot watch the main process of a container";
        let process = asyncfd::register(process).map_err(Error::system(failed))?;
        tokio::select! {
            dead = process.readable() => dead.map(drop).map_err(Error::system(failed)),
            // If the shim is killed, `wait` also kills the container.
            ended = self.wait(id) => ended.map(drop),
        }
    }

    /// Sends SIGKILL to every process of the container. A stopped container is not an error.
    pub async fn kill_all(&self, id: &str) -> Result<()> {
        self.inner.find_entry(id)?;
        let cgroup = self.inner.cgroup(id)?;
        // With cgroup v1, frozen processes do not die.
        blocking(move || {
            let killed = cgroup.kill().and_then(|()| cgroup.thaw());
            killed.map_err(Error::system("cannot kill a container"))
        })
        .await
    }

    /// Freezes every process of the container.
    pub async fn pause(&self, id: &str) -> Result<()> {
        let refusal = |remedy| Error::Host {
            reason: format!("pausing needs a cgroup, and this user has none; {remedy}"),
        };
        self.inner
            .config
            .abilities
            .check_cgroups(None)
            .map_err(refusal)?;
        self.freeze(id, true).await
    }

    pub async fn unpause(&self, id: &str) -> Result<()> {
        self.freeze(id, false).await
    }

    /// Returns whether the container is paused. Commands in it would not make progress either.
    #[must_use]
    pub fn is_paused(&self, id: &str) -> bool {
        self.running(id).is_ok() && self.inner.cgroup(id).is_ok_and(|cgroup| cgroup.is_frozen())
    }

    async fn freeze(&self, id: &str, frozen: bool) -> Result<()> {
        self.running(id)?;
        let cgroup = self.inner.cgroup(id)?;
        blocking(move || {
            cgroup
                .freeze(frozen)
                .map_err(Error::system("cannot freeze or thaw a container"))
        })
        .await
    }

    /// Removes the container and its pre-start container, and kills them if necessary. A missing container is not an
    /// error.
    pub async fn remove(&self, id: &str) -> Result<()> {
        self.stop_pre_start(id).await?;
        self.remove_one(id).await
    }

    async fn remove_one(&self, id: &str) -> Result<()> {
        validate::check_id(id)?;
        let entry = self.inner.entry(id);
        let guard = entry.lock.clone().lock_owned().await;
        let (runtime, id) = (self.clone(), id.to_owned());
        detached(async move {
            if matches!(*entry.state.borrow(), FoundState::Running(_)) {
                runtime.kill_all(&id).await?;
                runtime.wait(&id).await?;
            }
            let (inner, name) = (runtime.inner.clone(), id.clone());
            let parent = blocking(move || create::remove(&inner, &name)).await?;
            runtime.inner.containers().remove(&id);
            drop(guard);
            if let Some(parent) = parent {
                runtime.remove_parent_cgroup(&parent).await;
            }
            // The removal that ends last must do this, because a `cgroup_parent` may be inside.
            if runtime.inner.containers().is_empty() {
                runtime.remove_own_cgroup().await;
            }
            Ok(())
        })
        .await
    }

    /// Removes the engine's own cgroups. Waits for containers that are starting, because they create groups there.
    async fn remove_own_cgroup(&self) {
        let _guard = self.inner.starting.write().await;
        let all_engines = Cgroup::within(&self.inner.config.abilities, "/orc");
        for cgroup in [self.inner.parent_cgroup(None), all_engines]
            .iter()
            .flatten()
        {
            cgroup.remove_if_empty();
        }
    }

    /// Removes a `cgroup_parent` that this engine created, if it is empty. Waits for containers that are starting,
    /// because they may be about to use it.
    async fn remove_parent_cgroup(&self, requested: &str) {
        let _guard = self.inner.starting.write().await;
        let engine = &self.inner.config.engine_id;
        if let Ok(cgroup) = self.inner.parent_cgroup(Some(requested)) {
            cgroup.remove_if_created_by(engine);
        }
    }

    /// Returns all containers, sorted by id.
    pub async fn list(&self) -> Result<Vec<Found>> {
        let entries: Vec<Arc<Entry>> = self.inner.containers().values().cloned().collect();
        let inner = self.inner.clone();
        blocking(move || {
            let mut list = Vec::new();
            for entry in entries {
                if let Some(stored) = create::stored(&inner.directories(&entry.id))? {
                    let state = entry.state.borrow().clone();
                    let paused = matches!(state, FoundState::Running(_))
                        && inner
                            .cgroup(&entry.id)
                            .is_ok_and(|cgroup| cgroup.is_frozen());
                    list.push(Found {
                        texts: create::texts(&inner.directories(&entry.id), &stored.config),
                        config: stored.config,
                        state,
                        paused,
                    });
                }
            }
            Ok(list)
        })
        .await
    }

    /// Returns the container's output, also after it has exited. With `follow`, the stream ends when the container is
    /// removed.
    pub fn logs(
        &self,
        id: &str,
        query: LogQuery,
    ) -> impl FuturesStream<Item = Result<LogLine>> + Send + Unpin + 'static + use<> {
        log::read::lines(self.inner.directories(id).logs(), query, None)
    }

    /// Like [`Runtime::logs`], but returns only the lines that a search finds.
    pub fn search_log(
        &self,
        id: &str,
        query: LogQuery,
        search: LogSearch,
    ) -> impl FuturesStream<Item = Result<LogLine>> + Send + use<> {
        log::read::lines(self.inner.directories(id).logs(), query, Some(search))
    }

    /// Puts the log of a stopped container into an empty directory of the data directory, without copying its bytes.
    pub async fn copy_log(&self, id: &str, to: LogCopy) -> Result<()> {
        let from = self.inner.directories(id).logs();
        blocking(move || to.link(&from)).await
    }

    /// Returns the number of the last record that the container has written, or 0.
    pub async fn last_log_number(&self, id: &str) -> Result<u64> {
        let directory = self.log_directory(id);
        blocking(move || log::last_written(&directory)).await
    }

    #[must_use]
    pub fn log_directory(&self, id: &str) -> std::path::PathBuf {
        self.inner.directories(id).logs()
    }

    /// Keeps the rotation of a log from removing the records after those that a file names.
    ///
    /// # Errors
    /// The log's directory cannot be written.
    pub fn keep_unsent_log(&self, id: &str, cursor: &std::path::Path) -> std::io::Result<()> {
        crate::log::keep_unsent(&self.log_directory(id), cursor)
    }

    /// Returns the configuration of a container, without the content of injected files.
    pub async fn config(&self, id: &str) -> Result<Option<ContainerConfig>> {
        let directories = self.inner.directories(id);
        blocking(move || Ok(create::stored(&directories)?.map(|stored| stored.config))).await
    }

    fn running(&self, id: &str) -> Result<Started> {
        match &*self.inner.find_entry(id)?.state.borrow() {
            FoundState::Running(started) => Ok(*started),
            _ => Err(Error::NotRunning { id: id.to_owned() }),
        }
    }
}
