//! Notices when the kernel kills a process of a container for lack of memory, also if the container keeps running.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{MutexGuard, PoisonError};

use super::{CONFINED_GROUP, Inner, Runtime, blocking, create};
use crate::cgroup::counters::keyed;
use crate::limits::{OOM_KILLS, OOM_SCAN_PAUSE};
use crate::status::{Exit, FoundState};

/// The limit whose exhaustion has led to a kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OomLimit {
    /// The container's own memory limit.
    Container,
    /// [`super::Ceilings::restricted_bytes`].
    Restricted,
    /// The memory without [`super::Ceilings::reserved_bytes`].
    Reserve,
    /// The host's memory.
    Host,
}

/// The last kill in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OomKill {
    /// The id of the container.
    pub id: String,
    /// See [`crate::ContainerConfig::volatile`].
    pub is_volatile: bool,
    /// The limit that was reached.
    pub limit: OomLimit,
    /// When the engine noticed it.
    pub at_ms: u64,
}

/// The kernel's counters at the last look.
#[derive(Default)]
pub(super) struct OomCounters {
    /// The kills on the whole host.
    host: Option<u64>,
    /// The kills in each running container.
    containers: BTreeMap<String, u64>,
    /// How often the confined containers and all containers have reached their ceilings, and when that was last new.
    ceilings: [(u64, u64); 2],
}

impl Runtime {
    /// Returns a channel with the most recent kills, the oldest first.
    #[must_use]
    pub fn oom_kills(&self) -> tokio::sync::watch::Receiver<Vec<OomKill>> {
        self.inner.oom_kills.subscribe()
    }

    /// Looks for new kills. This reads one file unless there are any.
    pub async fn scan_for_oom_kills(&self) {
        let inner = self.inner.clone();
        let scanned = blocking(move || {
            scan(&inner);
            Ok(())
        });
        let _ = scanned.await;
    }

    /// Looks for new kills whenever the kernel logs something. Only root can read that log, and cgroup v1 has no other
    /// event for a host that runs out of memory.
    pub async fn follow_kernel_log(&self) {
        self.scan_for_oom_kills().await;
        let open = || {
            let mut log = File::options()
                .read(true)
                .custom_flags(libc::O_NONBLOCK)
                .open("/dev/kmsg")?;
            log.seek(SeekFrom::End(0))?;
            crate::asyncfd::register(log.into())
        };
        let Ok(log) = open() else {
            return;
        };
        while let Ok(mut ready) = log.readable().await {
            let Ok(mut reader) = log.get_ref().try_clone().map(File::from) else {
                return;
            };
            // Each read returns one record, and fails if the buffer cannot hold it.
            let (mut record, mut is_about_memory) = ([0; 8192], false);
            loop {
                match reader.read(&mut record) {
                    Ok(0) => return,
                    Ok(length) => {
                        is_about_memory |=
                            String::from_utf8_lossy(&record[..length]).contains("Killed process")
                    }
                    // Records were overwritten before they were read.
                    Err(error) if error.raw_os_error() == Some(libc::EPIPE) => {
                        is_about_memory = true
                    }
                    Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                    Err(_) => return,
                }
            }
            ready.clear_ready();
            if is_about_memory {
                self.scan_for_oom_kills().await;
                // A scan reads the cgroup of every container, so a burst of kills must not cause one each.
                tokio::time::sleep(OOM_SCAN_PAUSE).await;
            }
        }
    }
}

fn counters(inner: &Inner) -> MutexGuard<'_, OomCounters> {
    inner
        .oom_counters
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

fn scan(inner: &Inner) {
    let host = keyed(
        &fs::read_to_string("/proc/vmstat").unwrap_or_default(),
        "oom_kill",
    )
    .unwrap_or(0);
    let mut counters = counters(inner);
    let before = counters.host.replace(host);
    if before == Some(host) || host == 0 {
        return;
    }
    let entries = Vec::from_iter(inner.containers().values().cloned());
    for entry in entries
        .iter()
        .filter(|entry| matches!(*entry.state.borrow(), FoundState::Running(_)))
    {
        let count = inner
            .cgroup(&entry.id)
            .map_or(0, |cgroup| cgroup.oom_kills());
        let known = counters.containers.get(&entry.id).copied().unwrap_or(0);
        if count > known {
            counters.containers.insert(entry.id.clone(), count);
            // The kills that an earlier engine has seen may be very old.
            if before.is_some() {
                record(inner, &mut counters, &entry.id);
            }
        }
    }
}

/// Records the kill that has ended a container. Its cgroup is gone by now.
pub(super) fn note_exit(inner: &Inner, id: &str, exit: &Exit) {
    let mut counters = counters(inner);
    let was_seen = counters.containers.remove(id).is_some();
    if exit.oom && (!was_seen || exit.code == 137) {
        record(inner, &mut counters, id);
    }
}

fn record(inner: &Inner, counters: &mut OomCounters, id: &str) {
    let at_ms = crate::process::now_ms();
    let mut is_reached = [false; 2];
    for (index, group) in [Some(CONFINED_GROUP), None].into_iter().enumerate() {
        let count = inner
            .parent_cgroup(group)
            .map_or(0, |cgroup| cgroup.times_at_memory_limit());
        let (known, since_ms) = &mut counters.ceilings[index];
        // A group that was removed in between counts from zero again.
        if std::mem::replace(known, count) != count && count > 0 {
            *since_ms = at_ms;
        }
        // One shortage can kill in several containers, and a container is looked at again when it exits.
        is_reached[index] =
            count > 0 && at_ms.saturating_sub(*since_ms) < crate::limits::OOM_EPISODE_MS;
    }
    let config = create::stored(&inner.directories(id))
        .ok()
        .flatten()
        .map(|stored| stored.config)
        .unwrap_or_default();
    let parent = config.cgroup_parent.as_deref().unwrap_or_default();
    let has_own_limit = config.resources.memory_bytes.is_some();
    // With cgroup v1, a group also counts when it only had to drop cached files.
    let is_certain = host_ops::abilities::has_cgroup_v2() || !has_own_limit;
    let limit = match is_reached {
        [true, _] if is_certain && parent.starts_with(CONFINED_GROUP) => OomLimit::Restricted,
        [_, true] if is_certain && !parent.starts_with('/') => OomLimit::Reserve,
        _ if has_own_limit => OomLimit::Container,
        _ => OomLimit::Host,
    };
    inner.oom_kills.send_modify(|kills| {
        kills.retain(|kill| kill.id != id);
        kills.drain(..(kills.len() + 1).saturating_sub(OOM_KILLS));
        kills.push(OomKill {
            id: id.to_owned(),
            is_volatile: config.volatile,
            limit,
            at_ms,
        });
    });
}
