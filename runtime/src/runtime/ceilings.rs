//! The limits that groups of containers share:
//!
//! ```text
//! /orc/ENGINE                 all containers: the host's memory without the reserve
//!   .orc-confined             confined stacks and their builds: the restricted memory, and half of the host's processes
//!     previews                a quarter of the host's processes, and the lowest CPU weight
//! ```
//!
//! These cgroups exist only while they have containers, so each start writes their limits.

use std::path::PathBuf;
use std::sync::PoisonError;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::{Inner, Runtime, blocking};
use crate::cgroup::Cgroup;
use crate::config::{ContainerConfig, Resources, RuntimeConfig};
use crate::container_dirs::{read_json, write_json};
use crate::error::{Error, Result};
use crate::limits::{LEAST_CEILING_BYTES, LOWEST_CPU_SHARES};
use crate::process::host_process_limit;

/// The `cgroup_parent` of confined containers.
pub const CONFINED_GROUP: &str = "orc-confined";
/// The `cgroup_parent` of the containers of previews.
pub const PREVIEW_GROUP: &str = "orc-confined/previews";

/// The memory ceilings of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ceilings {
    /// The memory that containers must leave to the host.
    pub reserved_bytes: Option<u64>,
    /// The memory that all confined containers share.
    pub restricted_bytes: Option<u64>,
}

/// The memory that a group of containers uses, and its ceiling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupMemory {
    /// The bytes that the kernel cannot easily reclaim.
    pub used_bytes: u64,
    /// `None` if the group has no ceiling.
    pub limit_bytes: Option<u64>,
}

impl Ceilings {
    fn file(config: &RuntimeConfig) -> PathBuf {
        config.data_dir.join("ceilings.json")
    }

    pub(super) fn load(config: &RuntimeConfig) -> Result<Self> {
        Ok(read_json(&Self::file(config))?.unwrap_or_default())
    }

    fn save(self, config: &RuntimeConfig) -> Result<()> {
        write_json(&Self::file(config), &self, true)?;
        if self == Self::default() {
            // A file that stays has the same meaning.
            let _ = fs::remove_file(Self::file(config));
        }
        Ok(())
    }

    /// Returns the ceiling of all containers. If the host has lost memory since it was set, they keep at least a tenth.
    fn limit_of_all(self) -> Option<u64> {
        let total = host_memory_bytes();
        self.reserved_bytes
            .map(|reserved| total.saturating_sub(reserved).max(total / 10))
    }
}

impl ContainerConfig {
    /// Returns whether the container is in one of the groups of confined containers.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        matches!(
            self.cgroup_parent.as_deref(),
            Some(CONFINED_GROUP | PREVIEW_GROUP)
        )
    }

    /// Returns the capabilities to add if the container gets no user namespace. `SYS_NICE` would then let a confined
    /// container take the CPU from all others.
    #[must_use]
    pub fn capabilities_on_host(&self) -> Vec<String> {
        let is_allowed =
            |name: &&String| !self.is_confined() || !name.to_uppercase().ends_with("SYS_NICE");
        self.cap_add.iter().filter(is_allowed).cloned().collect()
    }
}

impl Runtime {
    /// Returns a channel with the current ceilings.
    #[must_use]
    pub fn ceilings(&self) -> tokio::sync::watch::Receiver<Ceilings> {
        self.inner.ceilings.subscribe()
    }

    /// Returns the memory usage of two groups: all containers, and the confined ones.
    #[must_use]
    pub fn group_memory(&self) -> [GroupMemory; 2] {
        group_memory(&self.inner, *self.inner.ceilings.borrow())
    }

    /// Changes the ceilings, also for running containers.
    ///
    /// # Errors
    /// The engine cannot enforce a ceiling, or the kernel would kill containers to meet it. The old ones stay then.
    pub async fn set_ceilings(&self, new: Ceilings) -> Result<()> {
        let _guard = self.inner.starting.write().await;
        let inner = self.inner.clone();
        blocking(move || {
            let old = *inner.ceilings.borrow();
            check(&inner, old, new).map_err(|reason| Error::Host { reason })?;
            let applied =
                apply(&inner, new).map_err(Error::system("cannot limit the memory of containers"));
            applied
                .and_then(|()| new.save(&inner.config))
                .inspect_err(|_| drop(apply(&inner, old)))?;
            inner.ceilings.send_replace(new);
            Ok(())
        })
        .await
    }
}

fn group_memory(inner: &Inner, ceilings: Ceilings) -> [GroupMemory; 2] {
    let groups = [
        (None, ceilings.limit_of_all()),
        (Some(CONFINED_GROUP), ceilings.restricted_bytes),
    ];
    groups.map(|(group, limit_bytes)| GroupMemory {
        used_bytes: inner
            .parent_cgroup(group)
            .map_or(0, |cgroup| cgroup.stats().memory_bytes),
        limit_bytes,
    })
}

fn check(inner: &Inner, old: Ceilings, new: Ceilings) -> Result<(), String> {
    if new != Ceilings::default() {
        let checked = inner.config.abilities.check_cgroups(Some("memory"));
        checked.map_err(|remedy| {
            format!(
                "a ceiling needs the cgroup controller `memory`, which this user lacks; {remedy}"
            )
        })?;
    }
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let total = host_memory_bytes();
    if new
        .reserved_bytes
        .is_some_and(|reserved| reserved > total / 10 * 9)
    {
        return Err(format!(
            "the reserve can be at most 90% of the host's {} MiB",
            mib(total)
        ));
    }
    let groups = group_memory(inner, new)
        .into_iter()
        .zip(group_memory(inner, old));
    for ((new, old), name) in groups.zip(["containers", "confined containers"]) {
        match new
            .limit_bytes
            .filter(|_| new.limit_bytes != old.limit_bytes)
        {
            Some(limit) if limit < LEAST_CEILING_BYTES => {
                return Err(format!(
                    "{name} need at least {} MiB",
                    mib(LEAST_CEILING_BYTES)
                ));
            }
            Some(limit) if limit <= new.used_bytes => {
                return Err(format!(
                    "{name} use {} MiB now, so a ceiling of {} MiB would kill some of them",
                    mib(new.used_bytes),
                    mib(limit)
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Writes the memory limits of the groups that exist.
fn apply(inner: &Inner, ceilings: Ceilings) -> io::Result<()> {
    for (group, limit) in [
        (None, ceilings.limit_of_all()),
        (Some(CONFINED_GROUP), ceilings.restricted_bytes),
    ] {
        let cgroup = inner.parent_cgroup(group)?;
        if cgroup.exists() {
            cgroup.create_path(false)?;
            // With cgroup v1, recent kernels count only the hits of the limit without swap, so that one must be the lower.
            let margin = if host_ops::abilities::has_cgroup_v2() {
                0
            } else {
                1 << 20
            };
            let limits = Resources {
                memory_bytes: limit,
                memory_swap_bytes: limit
                    .and_then(|bytes| bytes.saturating_add(margin).try_into().ok()),
                ..Resources::default()
            };
            cgroup.write_group_limits(&limits, &["memory"], limit.is_some())?;
        }
    }
    Ok(())
}

/// Writes the limits of the groups that a starting container will be in.
pub(super) fn limit_groups(inner: &Inner, parent: Option<&str>) -> io::Result<()> {
    let ceilings = *inner.ceilings.borrow();
    if ceilings != Ceilings::default() {
        apply(inner, ceilings)?;
    }
    if !matches!(parent, Some(CONFINED_GROUP | PREVIEW_GROUP)) {
        return Ok(());
    }
    let _turn = inner
        .limiting_groups
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let (confined, is_preview) = (
        inner.parent_cgroup(Some(CONFINED_GROUP))?,
        parent == Some(PREVIEW_GROUP),
    );
    let processes = host_process_limit().unwrap_or(32_768);
    let limit = |cgroup: &Cgroup, share: i64, yields: bool| {
        cgroup.create_path(false)?;
        let cpu_shares = yields.then_some(LOWEST_CPU_SHARES);
        let limits = Resources {
            pids: Some(processes / share),
            cpu_shares,
            ..Resources::default()
        };
        cgroup.write_group_limits(&limits, &["pids", "cpu"], false)
    };
    // Previews would inherit the weight of the outer group while they are alone in it.
    let has_only_previews = is_preview && !has_confined_containers(inner);
    limit(&confined, 2, has_only_previews)?;
    match is_preview {
        true => limit(&inner.parent_cgroup(parent)?, 4, true),
        false => Ok(()),
    }
}

fn has_confined_containers(inner: &Inner) -> bool {
    let ids = Vec::from_iter(inner.containers().keys().cloned());
    ids.iter().any(|id| {
        let stored = super::create::stored(&inner.directories(id)).ok().flatten();
        stored.is_some_and(|stored| stored.config.cgroup_parent.as_deref() == Some(CONFINED_GROUP))
    })
}

fn host_memory_bytes() -> u64 {
    let host = rustix::system::sysinfo();
    host.totalram * u64::from(host.mem_unit)
}
