//! Keeps the trash within its bounds, and lets it give way to everything that needs its space. Everything here blocks.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use host_ops::mounts::file_system;
use images::volume::{Entry, Volumes};

use crate::limits::TRASH_CLOCK_LAG;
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

/// The time by which entries expire. It follows the system's clock with a delay, because one wrong reading, as after a boot
/// with a faulty hardware clock, must not empty the trash.
#[derive(Default)]
pub(crate) struct ExpiryClock {
    confirmed_ms: u64,
    /// The reading that waits for its confirmation, and when it was taken.
    pending: Option<(u64, Instant)>,
}

impl ExpiryClock {
    /// Returns a time that the system's clock has shown for at least [`TRASH_CLOCK_LAG`], or 0 if there is none yet.
    pub(crate) fn read(&mut self, system_ms: u64, now: Instant) -> u64 {
        let (pending_ms, since) = self.pending.get_or_insert((system_ms, now));
        *pending_ms = system_ms.min(*pending_ms);
        if now.duration_since(*since) >= TRASH_CLOCK_LAG {
            self.confirmed_ms = *pending_ms;
            self.pending = Some((system_ms, now));
        }
        self.confirmed_ms.min(system_ms)
    }
}

/// Purges the entries that have expired, or exceed the bounds.
pub(crate) fn purge_excess(volumes: &Volumes, now_ms: u64) {
    log_failure(volumes.purge_excess(now_ms, Space::of(volumes.path()).bytes));
}

/// Returns the disk space that the trash takes.
pub(crate) fn bytes(volumes: &Volumes) -> u64 {
    volumes.trash().iter().map(Entry::bytes).sum()
}

/// Checks that a directory has room for more bytes. The trash gives up entries if that is enough.
pub(crate) fn make_room(volumes: &Volumes, directory: &Path, needed: u64) -> Result<(), String> {
    let check = |needed| Space::of(directory).check_room(needed);
    if check(needed).is_err() && file_system(directory) == file_system(volumes.path()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trash_follows_a_right_clock_and_ignores_one_that_is_briefly_ahead() {
        let (boot, period) = (Instant::now(), TRASH_CLOCK_LAG / 6);
        let period_ms = u64::try_from(period.as_millis()).unwrap();
        for wrong_from in 0..30 {
            for wrong_for in 0..=6 {
                let mut clock = ExpiryClock::default();
                for step in 0..60 {
                    let true_ms = u64::from(500_000 + step) * period_ms;
                    let is_wrong = (wrong_from..wrong_from + wrong_for).contains(&step);
                    let system_ms = if is_wrong { 2 * true_ms } else { true_ms };
                    let read = clock.read(system_ms, boot + period * step);
                    let case = format!("step {step}, wrong for {wrong_for} from {wrong_from}");
                    assert!(read <= true_ms, "{case}");
                    assert!(step < 6 || read + 12 * period_ms >= true_ms, "{case}");
                }
            }
        }
    }
}
