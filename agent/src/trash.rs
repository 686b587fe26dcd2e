//! Keeps the trash within its bounds, and lets it give way to everything that needs its space. Everything here blocks.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use host_ops::mounts::mount_point;
use images::volume::{Entry, Volumes};

use crate::{Space, chain};

/// When the trash last had to give way.
static SHORT_AT_MS: AtomicU64 = AtomicU64::new(0);

/// Returns whether the disk of the volumes is too full for a trash. The margin keeps the trash from making it nearly full.
fn is_short_of_space(volumes: &Volumes) -> bool {
    Space::of(volumes.path()).is_full(true) || host_ops::space::is_full(volumes.path())
}

/// Purges the oldest entries until the disk has enough free space.
pub(crate) fn give_way(volumes: &Volumes) {
    if is_short_of_space(volumes) {
        SHORT_AT_MS.store(api::now_ms(), Ordering::Relaxed);
        log_failure(volumes.purge_oldest_while(|| is_short_of_space(volumes)));
    }
}

/// Returns whether the trash has had to give way within some milliseconds.
pub(crate) fn was_short_of_space(within_ms: u64) -> bool {
    api::now_ms().saturating_sub(SHORT_AT_MS.load(Ordering::Relaxed)) <= within_ms
}

/// Purges the entries that have expired, or exceed the bounds.
pub(crate) fn purge_excess(volumes: &Volumes) {
    log_failure(volumes.purge_excess(api::now_ms(), Space::of(volumes.path()).bytes));
}

/// Returns the disk space that the trash takes.
pub(crate) fn bytes(volumes: &Volumes) -> u64 {
    volumes.trash().iter().map(Entry::bytes).sum()
}

/// Checks that a directory has room for more bytes. The trash gives up entries if that is enough.
pub(crate) fn make_room(volumes: &Volumes, directory: &Path, needed: u64) -> Result<(), String> {
    let check = |needed| Space::of(directory).check_room(needed);
    if check(needed).is_err() && mount_point(directory) == mount_point(volumes.path()) {
        check(needed.saturating_sub(bytes(volumes)))?;
        log_failure(volumes.purge_oldest_while(|| check(needed).is_err()));
    }
    check(needed)
}

fn log_failure(purged: images::Result<()>) {
    if let Err(error) = purged {
        tracing::warn!("cannot purge the trash: {}", chain(&error));
    }
}
