//! Leases: some containers may run only until a time that the engine keeps moving. Their shims enforce it, because the
//! engine may be dead or frozen.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::bundle::Bundle;
use crate::container_dirs;
use crate::error::Result;
use crate::limits::{LEASE_GRACE_MS, LEASE_KILL_MS};

/// The [`crate::Exit::error`] of a container that its shim stopped.
pub const LEASE_ENDED: &str = "its lease ended, because no manager renewed it";

/// How to stop a container before its lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leased {
    pub stop_signal: i32,
    /// Milliseconds between that signal and SIGKILL. At most [`LEASE_GRACE_MS`] count.
    pub grace_ms: u64,
}

/// The permission to run for an engine's containers with [`Leased`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The ids of the containers.
    pub containers: BTreeSet<String>,
    /// The [`uptime_ms`] at which they must have exited.
    pub until_ms: u64,
}

/// Returns the milliseconds since the machine booted. They include the time in which it was suspended.
#[must_use]
pub fn uptime_ms() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec.cast_unsigned() * 1_000 + time.tv_nsec.cast_unsigned() / 1_000_000
}

fn file(run_dir: &Path) -> PathBuf {
    run_dir.join("lease.json")
}

/// Replaces the lease. `None` lets all containers run without a limit.
pub(crate) fn set(run_dir: &Path, lease: Option<&Lease>) -> Result<()> {
    match lease {
        Some(lease) => {
            container_dirs::write_json(&file(run_dir), lease, false)?;
            container_dirs::prepare_record(&file(run_dir));
            Ok(())
        }
        None => container_dirs::remove_file(&file(run_dir)),
    }
}

/// Returns the milliseconds until a container must get its stop signal, and until it must be killed. Returns `None` if it
/// has no limit.
pub(crate) fn time_left(bundle: &Bundle) -> Option<(u64, u64)> {
    let grace_ms = bundle.config.leased?.grace_ms.min(LEASE_GRACE_MS);
    let run_dir = bundle.run.parent()?.parent()?;
    // A file that cannot be read allows nothing.
    let lease: Lease = container_dirs::read_json(&file(run_dir))
        .transpose()?
        .unwrap_or_default();
    // The id of a pre-start container begins with that of its container.
    let mut ids = lease.containers.iter();
    let kill_ms = match ids.any(|id| bundle.config.id.starts_with(id)) {
        true => lease.until_ms.saturating_sub(uptime_ms() + LEASE_KILL_MS),
        false => 0,
    };
    Some((kill_ms.saturating_sub(grace_ms), kill_ms))
}
