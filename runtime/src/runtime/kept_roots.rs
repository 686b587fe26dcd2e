//! Keeps the root file systems of containers mounted from one run to the next if the disk may be full by then. A new
//! overlay mount needs blocks and inodes, which a container that keeps writing would take first.
//!
//! The engine holds each one as a descriptor without a path, so none outlives it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sched::{CloneFlags, setns, unshare};

use super::{Inner, Runtime, blocking};
use crate::container_dirs::{ContainerDirs, read_json};
use crate::detached_mount;
use crate::limits::SHORT_RUN_MS;
use crate::process::ProcessId;
use crate::status::FoundState;

/// The mounts that the engine holds.
#[derive(Default)]
pub(super) struct KeptRoots {
    is_disk_low: AtomicBool,
    by_id: Mutex<BTreeMap<String, OwnedFd>>,
}

impl KeptRoots {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, OwnedFd>> {
        // Each operation leaves the map consistent, so a panic in another thread does no harm.
        self.by_id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives up the mount of a container. That must precede each new mount, which would break this one.
    pub(super) fn take(&self, id: &str) -> Option<OwnedFd> {
        self.lock().remove(id)
    }

    /// Returns whether to keep the mount of a container that is started from this state.
    pub(super) fn is_wanted_after(&self, state: &FoundState) -> bool {
        // A container that keeps crashing is hardly ever running at the moment when the disk fills up.
        let has_crashed = matches!(state, FoundState::Exited(exit)
            if exit.code != 0 && exit.finished_at_ms < exit.started_at_ms + SHORT_RUN_MS);
        has_crashed || self.is_disk_low.load(Ordering::Relaxed)
    }
}

impl Runtime {
    /// Begins or ends keeping the root file systems of all containers that run, now or later.
    pub async fn set_disk_low(&self, is_low: bool) {
        let inner = self.inner.clone();
        inner
            .kept_roots
            .is_disk_low
            .store(is_low, Ordering::Relaxed);
        // Only a panic could fail. The last descriptor of a mount waits for the disk when it is closed.
        let _ = blocking(move || {
            if !is_low {
                let released = std::mem::take(&mut *inner.kept_roots.lock());
                drop(released);
                return Ok(());
            }
            let entries = Vec::from_iter(inner.containers().values().cloned());
            for entry in entries {
                // A container that is locked is being removed or started.
                let Ok(_guard) = entry.lock.try_lock() else {
                    continue;
                };
                if matches!(*entry.state.borrow(), FoundState::Running(_)) {
                    keep(&inner, &entry.id);
                }
            }
            Ok(())
        })
        .await;
    }
}

/// Returns a lock that keeps the next shim of a container from exiting before [`keep`] has its mount.
pub(super) fn delay_exit(inner: &Inner, id: &str) -> Option<File> {
    let lock = File::open(inner.directories(id).run).ok()?;
    lock.try_lock().ok()?;
    Some(lock)
}

/// Keeps the root file system of a running container. The caller has the container's lock. Blocking.
pub(super) fn keep(inner: &Inner, id: &str) {
    match clone_root(&inner.directories(id)) {
        Ok(root) => drop(inner.kept_roots.lock().insert(id.to_owned(), root)),
        // The container may just have exited. Its next start mounts the file system again.
        Err(error) => tracing::debug!("cannot keep the root file system of `{id}`: {error}"),
    }
}

/// Clones the mount in the namespace of the container's shim.
fn clone_root(directories: &ContainerDirs) -> io::Result<OwnedFd> {
    let shim: Option<ProcessId> = read_json(&directories.shim()).map_err(io::Error::other)?;
    let shim = shim.ok_or(io::ErrorKind::NotFound)?;
    let namespace = File::open(format!("/proc/{}/ns/mnt", shim.pid))?;
    // The namespace is the shim's only if its pid was not reused before it was opened.
    shim.open().ok_or(io::ErrorKind::NotFound)?;
    let clone = || {
        unshare(CloneFlags::CLONE_FS)?;
        setns(namespace.as_fd(), CloneFlags::CLONE_NEWNS)?;
        detached_mount::clone(&directories.rootfs(), false)
    };
    // The thread ends in that namespace.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, clone)?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
