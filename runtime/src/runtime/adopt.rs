//! Adopts the containers that an earlier engine left: running ones, exited ones, and incomplete ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustix::process::{Signal, pidfd_send_signal};

use super::validate;
use super::watch::{Entry, clean_up, outcome, watch};
use super::{Inner, Runtime, blocking, create};
use crate::bundle::Bundle;
use crate::container_dirs;
use crate::error::{Error, Result, chain};
use crate::process::ProcessId;
use crate::status::{FoundState, Started};

/// The state of a container, according to its files and its shim.
enum Adopted {
    /// The container does not exist, but some of its files do.
    Leftovers,
    Stopped(FoundState),
    Running(Started, std::os::fd::OwnedFd),
}

impl Runtime {
    pub(super) async fn adopt(&self) -> Result<()> {
        let inner = self.inner.clone();
        let ids = blocking(move || {
            let ids = existing_ids(&inner)?;
            for id in &ids {
                super::moved::follow_data_directory(&inner, id)?;
            }
            Ok(ids)
        })
        .await?;
        let mut stopped = Vec::new();
        for id in ids {
            let (inner, name) = (self.inner.clone(), id.clone());
            let adopted = blocking(move || inspect(&inner, &name)).await;
            let state = match adopted {
                Ok(Adopted::Running(started, shim)) => {
                    let entry = self.inner.entry(&id);
                    entry.state.send_replace(FoundState::Running(started));
                    watch(self.inner.clone(), entry, shim, None)?;
                    continue;
                }
                Ok(Adopted::Stopped(state)) => state,
                Ok(Adopted::Leftovers) => {
                    self.remove_leftovers(id).await;
                    continue;
                }
                // A damaged container must not prevent the engine from managing the others.
                Err(error) => {
                    tracing::warn!("cannot adopt container `{id}`: {}", chain(&error));
                    continue;
                }
            };
            let entry = Arc::new(Entry::new(&id));
            entry.state.send_replace(state);
            stopped.push(id.clone());
            self.inner.containers().insert(id, entry);
        }
        let inner = self.inner.clone();
        blocking(move || unmount_unused_volumes(&inner, &stopped)).await?;
        if self.inner.containers().is_empty() {
            self.remove_own_cgroup().await;
        }
        Ok(())
    }

    async fn remove_leftovers(&self, id: String) {
        let inner = self.inner.clone();
        let removed = blocking(move || {
            kill_shim(&inner, &id)?;
            create::remove(&inner, &id).map(drop)
        })
        .await;
        if let Err(error) = removed {
            tracing::warn!("cannot remove an incomplete container: {}", chain(&error));
        }
    }
}

/// Unmounts the volumes of exited containers, unless others use them.
fn unmount_unused_volumes(inner: &Inner, stopped: &[String]) -> Result<()> {
    for id in stopped {
        if let Some(stored) = create::stored(&inner.directories(id))? {
            inner.volume_mounts.unmount_unused(&stored.config);
        }
    }
    Ok(())
}

/// Returns the id of every container that has a directory, snapshot or cgroup.
fn existing_ids(inner: &Inner) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    ids.extend(container_dirs::names(&container_dirs::all_durable(
        &inner.config,
    ))?);
    ids.extend(container_dirs::names(&container_dirs::all_run(
        &inner.config,
    ))?);
    ids.extend(inner.snapshots.list().map_err(|e| Error::Image {
        id: String::new(),
        source: Box::new(e),
    })?);
    let cgroups = inner
        .parent_cgroup(None)
        .and_then(|parent| parent.children());
    ids.extend(cgroups.map_err(Error::system("cannot list cgroups"))?);
    ids.retain(|id| validate::check_id(id).is_ok());
    Ok(ids)
}

fn inspect(inner: &Inner, id: &str) -> Result<Adopted> {
    let directories = inner.directories(id);
    let Some(stored) = create::stored(&directories)? else {
        return Ok(Adopted::Leftovers);
    };
    let shim: Option<ProcessId> =
        container_dirs::read_json(&directories.shim()).unwrap_or_default();
    let started: Option<Started> = match container_dirs::read_json(&directories.started()) {
        // It is not synced, so a power cut can leave it empty.
        Err(Error::Damaged { .. }) => None,
        other => other?,
    };
    // Checks the shim first. If it exits later, its pidfd reports that; if it exited before, its record exists.
    match (shim.and_then(ProcessId::open), started) {
        (Some(handle), Some(started)) => {
            // Version 0.1 left shims in the unit of the engine.
            shim.inspect(|shim| crate::leave_unit(shim.pid, &inner.config.abilities));
            // The bundle also has the mounts that come from other containers.
            let bundle: Option<Bundle> =
                container_dirs::read_json(&directories.bundle()).unwrap_or_default();
            inner.volume_mounts.register(
                bundle
                    .as_ref()
                    .map_or(&stored.config, |bundle| &bundle.config),
            );
            return Ok(Adopted::Running(started, handle));
        }
        // The earlier engine died while it started the container, so nobody knows about this start. It is undone.
        (Some(_), None) => kill_shim(inner, id)?,
        (None, _) => {}
    }
    if let Some(exit) = container_dirs::read_json(&directories.exit())? {
        return Ok(Adopted::Stopped(FoundState::Exited(exit)));
    }
    if directories.started().exists() {
        return outcome(inner, id).map(|exit| Adopted::Stopped(FoundState::Exited(exit)));
    }
    clean_up(&directories, &inner.cgroup(id)?)?;
    Ok(Adopted::Stopped(FoundState::Created))
}

/// Kills the shim whose pid is in the container's directory, if that is still the same process, and waits for its end.
fn kill_shim(inner: &Inner, id: &str) -> Result<()> {
    let shim: Option<ProcessId> =
        container_dirs::read_json(&inner.directories(id).shim()).unwrap_or_default();
    let Some(handle) = shim.and_then(ProcessId::open) else {
        return Ok(());
    };
    let _ = pidfd_send_signal(&handle, Signal::KILL);
    // The shim's mount namespace must be gone before the directories of its mounts can be removed.
    let mut wait = [rustix::event::PollFd::new(
        &handle,
        rustix::event::PollFlags::IN,
    )];
    let _ = rustix::event::poll(
        &mut wait,
        Some(&rustix::event::Timespec {
            tv_sec: 10,
            tv_nsec: 0,
        }),
    );
    Ok(())
}
