//! The shared state of a [`super::Runtime`], and helpers to run its operations.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{RwLock, watch};

use super::create;
use super::volume_mounts::VolumeMounts;
use super::watch::Entry;
use crate::cgroup::Cgroup;
use crate::config::RuntimeConfig;
use crate::container_dirs::{self, ContainerDirs};
use crate::error::{Error, Result};
use crate::sealed::Sealed;
use images::ImageStore;
use images::snapshot::Snapshots;

/// The state that all clones of a [`super::Runtime`] share.
pub(super) struct Inner {
    pub(super) config: RuntimeConfig,
    pub(super) images: ImageStore,
    pub(super) snapshots: Snapshots,
    pub(super) program: PathBuf,
    /// The loader and the libraries of `program`.
    pub(super) libraries: Vec<PathBuf>,
    /// A protected copy of `program`, from which shims run.
    pub(super) sealed: Sealed,
    pub(super) containers: Mutex<BTreeMap<String, Arc<Entry>>>,
    pub(super) volume_mounts: VolumeMounts,
    pub(super) held: super::held::Held,
    pub(super) kept_roots: super::kept_roots::KeptRoots,
    /// Whether this engine has loaded the default AppArmor profile.
    pub(super) has_profile: Mutex<bool>,
    pub(super) choosing_gpus: Mutex<()>,
    /// Read-locked while a container starts, write-locked while parent cgroups are removed.
    pub(super) starting: RwLock<()>,
    pub(super) ceilings: watch::Sender<super::Ceilings>,
    /// Held while the CPU weight of the confined containers is chosen and written.
    pub(super) limiting_groups: Mutex<()>,
    pub(super) oom_kills: watch::Sender<Vec<super::OomKill>>,
    pub(super) oom_counters: Mutex<super::oom::OomCounters>,
}

impl Inner {
    pub(super) fn open(config: RuntimeConfig) -> Result<Inner> {
        for directory in [&config.data_dir, &config.run_dir] {
            std::fs::create_dir_all(directory).map_err(Error::file("cannot create", directory))?;
        }
        for directory in [
            container_dirs::all_durable(&config),
            container_dirs::all_run(&config),
        ] {
            container_dirs::private_dir(&directory)?;
        }
        let program = match &config.program {
            Some(program) => program.clone(),
            None => std::env::current_exe()
                .map_err(Error::system("cannot find the executable of orc"))?,
        };
        let image = |source| Error::Image {
            id: String::new(),
            source: Box::new(source),
        };
        let sealed = Sealed::of(&program, &config.run_dir)
            .map_err(Error::file("cannot protect the executable", &program))?;
        Ok(Inner {
            images: ImageStore::open(&config.data_dir)
                .map_err(image)?
                .with_demo(&program),
            snapshots: Snapshots::open(&config.data_dir).map_err(image)?,
            libraries: images::libraries(&program).map_err(image)?,
            program,
            sealed,
            containers: Mutex::default(),
            volume_mounts: VolumeMounts::default(),
            held: Mutex::default(),
            kept_roots: Default::default(),
            choosing_gpus: Mutex::default(),
            has_profile: Mutex::default(),
            starting: RwLock::default(),
            ceilings: watch::Sender::new(super::Ceilings::load(&config)?),
            limiting_groups: Mutex::default(),
            oom_kills: watch::Sender::default(),
            oom_counters: Mutex::default(),
            config,
        })
    }

    /// Returns the command that starts a shim.
    pub(super) fn shim(&self) -> Command {
        let mut command = Command::new(self.sealed.path());
        let path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        command
            .arg0("orc")
            .arg("shim")
            .env_clear()
            .env("PATH", path);
        command
    }

    pub(super) fn directories(&self, id: &str) -> ContainerDirs {
        ContainerDirs::of(&self.config, id)
    }

    /// Returns the container's cgroup path. An unknown container has the default parent.
    pub(super) fn cgroup_path(&self, id: &str) -> Result<String> {
        let stored = create::stored(&self.directories(id))?;
        let requested = stored
            .as_ref()
            .and_then(|stored| stored.config.cgroup_parent.as_deref());
        Ok(format!(
            "{}/{id}",
            container_dirs::cgroup_parent_of(&self.config.engine_id, requested)
        ))
    }

    pub(super) fn cgroup(&self, id: &str) -> Result<Cgroup> {
        Cgroup::of_container(
            &self.config.abilities,
            &self.cgroup_path(id)?,
            self.directories(id),
        )
    }

    /// Returns the cgroup of all containers, or a `cgroup_parent`.
    pub(super) fn parent_cgroup(&self, requested: Option<&str>) -> std::io::Result<Cgroup> {
        let path = container_dirs::cgroup_parent_of(&self.config.engine_id, requested);
        Cgroup::within(&self.config.abilities, &path)
    }

    pub(super) fn containers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Entry>>> {
        // Each operation leaves the map consistent, so a panic in another thread does no harm.
        self.containers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the entry of a container, which is created if necessary.
    pub(super) fn entry(&self, id: &str) -> Arc<Entry> {
        self.containers()
            .entry(id.to_owned())
            .or_insert_with(|| Arc::new(Entry::new(id)))
            .clone()
    }

    pub(super) fn find_entry(&self, id: &str) -> Result<Arc<Entry>> {
        self.containers()
            .get(id)
            .cloned()
            .ok_or_else(|| Error::NotFound { id: id.to_owned() })
    }

    /// Removes the entry after a failed `create`, because it would otherwise be listed forever.
    pub(super) fn remove_entry_if_missing(&self, entry: &Entry) {
        if !self.directories(&entry.id).config().exists() {
            self.containers().remove(&entry.id);
        }
    }
}

/// Runs blocking work on a thread where it does not delay other tasks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    host_ops::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| panicked(&error))
}

/// Runs to completion even if the caller stops waiting.
pub(super) async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    host_ops::task::spawn(work)
        .await
        .unwrap_or_else(|error| panicked(&error))
}

fn panicked<T>(error: &tokio::task::JoinError) -> Result<T> {
    Err(Error::system("an internal task failed")(
        std::io::Error::other(error.to_string()),
    ))
}
