//! Inspects containers: their files, processes and resource usage.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use host_ops::id_range::IdRange;
use serde_json::{Map, Value, json};

use super::watch::Entry;
use super::{Runtime, blocking, create, stopped};
use crate::cgroup::counters::read_counters;
use crate::error::{Error, Result};
use crate::process::open_root;
use crate::status::{FoundState, ProcessStatus, Stats};
use images::CommitOptions;
use images::copy::Tree;

impl Runtime {
    /// Returns the container's file tree as its processes see it, or, if it is stopped, as they will see it after the
    /// next start. A stopped container cannot start while the returned value exists.
    ///
    /// # Errors
    /// [`Error::NotFound`], or an error if the container's files cannot be mounted.
    pub async fn files(&self, id: &str) -> Result<ContainerFiles> {
        let entry = self.inner.find_entry(id)?;
        let running = || match *entry.state.borrow() {
            FoundState::Running(started) => Some(started.pid),
            _ => None,
        };
        if let Some(pid) = running() {
            return blocking(move || files_of_process(pid)).await;
        }
        let guard = entry.lock.clone().lock_owned().await;
        if let Some(pid) = running() {
            return blocking(move || files_of_process(pid)).await;
        }
        let (inner, id) = (self.inner.clone(), id.to_owned());
        let top = blocking(move || stopped::mount_tree(&inner, &id)).await?;
        Ok(ContainerFiles {
            tree: Tree::of(top),
            _guard: Some(guard),
        })
    }

    /// Returns the owner that files need to belong to the container's user. `root` is the top of its files.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the image does not have the user.
    pub async fn owner_of_files(&self, id: &str, root: OwnedFd) -> Result<(u32, u32)> {
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || {
            let stored = create::stored(&inner.directories(&id))?.ok_or(Error::NotFound { id })?;
            let user = crate::shim::check_process(&stored.config, &root);
            let owner = user.and_then(|user| {
                crate::confine::own_ids::owner(&stored.config, &user, &inner.config.abilities)
            });
            owner.map_err(|failure| Error::Host {
                reason: failure.reason,
            })
        })
        .await
    }

    /// Creates an image from a container: its image plus everything written since. Command, environment, user and
    /// working directory are those of the container. With `pause`, it is paused meanwhile.
    ///
    /// # Errors
    /// [`Error::NotFound`], or [`Error::Image`] if the image cannot be created.
    pub async fn commit(
        &self,
        id: &str,
        mut changes: CommitOptions,
        pause: bool,
    ) -> Result<String> {
        let directories = self.inner.directories(id);
        let name = id.to_owned();
        let stored =
            blocking(move || create::stored(&directories)?.ok_or(Error::NotFound { id: name }))
                .await?;
        let config = stored.config;
        changes.parent.clone_from(&config.image);
        let env: Vec<String> = config
            .env
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let mut settings = Map::new();
        settings.insert("Env".to_owned(), json!(env));
        settings.insert("Entrypoint".to_owned(), Value::Null);
        settings.insert("Cmd".to_owned(), json!(config.args));
        settings.insert("User".to_owned(), json!(config.user.unwrap_or_default()));
        settings.insert(
            "WorkingDir".to_owned(),
            json!(config.working_dir.unwrap_or_else(|| "/".to_owned())),
        );
        settings.append(&mut changes.config);
        changes.config = settings;
        let paused = pause && !self.is_paused(id) && self.pause(id).await.is_ok();
        let (images, image) = (self.inner.images.clone(), config.image);
        let created = blocking(move || {
            let failed = |source| Error::Image {
                id: image,
                source: Box::new(source),
            };
            images
                .commit_changes(&stored.root.upper, &changes)
                .map_err(failed)
        })
        .await;
        // The container may have exited just before the pause, or have been killed since.
        if paused
            && let Err(error) = self.unpause(id).await
            && self.is_paused(id)
        {
            return Err(error);
        }
        created
    }

    /// Returns every process of a running container, sorted by pid.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn processes(&self, id: &str) -> Result<Vec<ProcessStatus>> {
        self.running(id)?;
        let cgroup = self.inner.cgroup(id)?;
        blocking(move || {
            let pids = cgroup
                .processes()
                .map_err(Error::system("cannot list the processes of a container"))?;
            // Skips processes that have exited in the meantime.
            Ok(pids.into_iter().filter_map(ProcessStatus::of).collect())
        })
        .await
    }

    /// Returns the current resource usage of those containers that run.
    pub async fn stats(&self, ids: Vec<String>) -> BTreeMap<String, Stats> {
        let running = ids.into_iter().filter_map(|id| {
            Some((
                self.running(&id).ok()?.pid,
                self.inner.find_entry(&id).ok()?,
            ))
        });
        let (running, inner) = (Vec::from_iter(running), self.inner.clone());
        let read = move |(pid, entry): (u32, Arc<Entry>)| {
            let cgroup = entry.cgroup.get_or_init(|| inner.cgroup(&entry.id).ok());
            let (received_bytes, sent_bytes) = network_bytes(pid);
            Some((
                entry.id.clone(),
                Stats {
                    received_bytes,
                    sent_bytes,
                    ..cgroup.as_ref()?.stats()
                },
            ))
        };
        blocking(move || Ok(running.into_iter().filter_map(read).collect()))
            .await
            .unwrap_or_default()
    }
}

/// A container's files.
#[derive(Debug)]
pub struct ContainerFiles {
    /// The container's file tree, valid while this value is held.
    pub tree: Tree,
    _guard: Option<tokio::sync::OwnedMutexGuard<()>>,
}

fn files_of_process(pid: u32) -> Result<ContainerFiles> {
    let tree = Tree::with_ids(root_of(pid)?, IdRange::of_process(pid));
    Ok(ContainerFiles { tree, _guard: None })
}

pub(super) fn root_of(pid: u32) -> Result<OwnedFd> {
    open_root(pid).map_err(Error::system("cannot open the container's root directory"))
}

/// Returns the bytes received and sent in the network namespace of a process; 0 if it has ended.
#[must_use]
pub fn network_bytes(pid: u32) -> (u64, u64) {
    traffic(&read_counters(format!("/proc/{pid}/net/dev").as_ref()))
}

/// Adds up the bytes received and sent by all interfaces except `lo`, from the table in `/proc/<pid>/net/dev`.
fn traffic(table: &str) -> (u64, u64) {
    let mut sums = (0, 0);
    for line in table.lines().skip(2) {
        let Some((name, numbers)) = line.split_once(':') else {
            continue;
        };
        let numbers: Vec<u64> = numbers
            .split_ascii_whitespace()
            .map(|number| number.parse().unwrap_or(0))
            .collect();
        if name.trim() != "lo" {
            sums.0 += numbers.first().copied().unwrap_or(0);
            sums.1 += numbers.get(8).copied().unwrap_or(0);
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::traffic;

    #[test]
    fn traffic_excludes_loopback() {
        let table = "Inter-| Receive | Transmit\n face |bytes packets\n    lo: 9 1 0 0 0 0 0 0 9 1 0\n  \
                     eth0: 100 2 0 0 0 0 0 0 50 1 0\n  eth1: 1 2 0 0 0 0 0 0 5 1 0\n";
        assert_eq!(traffic(table), (101, 55));
        assert_eq!(traffic(""), (0, 0));
    }
}
