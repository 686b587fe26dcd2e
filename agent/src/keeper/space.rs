//! Measures the free space of the data directory, reports it, and prepares the node for a full disk.

use std::time::Instant;

use host_ops::space::{self, reserve};

use super::Shared;
use crate::limits::{DISK_CHECK, TRASH_CHECK};
use crate::trash::ExpiryClock;

impl Shared {
    /// Keeps the trash within its bounds.
    pub(super) async fn watch_trash(&self) {
        let (mut checked, mut next_expiry) = (None, Instant::now());
        let mut clock = ExpiryClock::default();
        loop {
            let volumes = self.node.volumes.clone();
            let changed_at = volumes.trash_changed_at();
            if changed_at.is_some() && (changed_at != checked || Instant::now() >= next_expiry) {
                (checked, next_expiry) = (changed_at, Instant::now() + TRASH_CHECK);
                let now_ms = clock.read(api::now_ms(), Instant::now());
                let purge = move || crate::trash::purge_excess(&volumes, now_ms);
                // Only a panic ends it early.
                let _ = host_ops::task::spawn_blocking(purge).await;
            }
            tokio::time::sleep(self.disk_period()).await;
        }
    }

    pub(super) async fn watch_space(&self) {
        let (mut is_reserve_complete, mut was_full) = (false, false);
        loop {
            let (data_dir, volumes) = (self.node.data_dir.clone(), self.node.volumes.clone());
            let measure = move || {
                crate::trash::give_way(&volumes);
                let is_exhausted = space::is_full(&data_dir);
                // Only a full disk borrows from the reserve.
                let is_complete = is_reserve_complete && !is_exhausted || reserve::fill(&data_dir);
                (is_exhausted, is_complete)
            };
            let measured = host_ops::task::spawn_blocking(measure).await;
            let (is_exhausted, is_complete) = measured.unwrap_or_default();
            is_reserve_complete = is_complete;
            // What the reserve has lent is not free.
            let is_out_of_space = is_exhausted || !is_reserve_complete;
            let space = self.node.space();
            let is_full = is_out_of_space || space.is_full(self.store.borrow().is_full);
            self.store.send_if_modified(|store| {
                let is_new = (store.is_full, store.is_out_of_space) != (is_full, is_out_of_space);
                (store.is_full, store.is_out_of_space) = (is_full, is_out_of_space);
                is_new
            });
            if std::mem::replace(&mut was_full, is_full) != is_full {
                self.node.builder.runtime().set_disk_low(is_full).await;
            }
            // The kernel has no event for free space.
            let pause = match is_full {
                true => DISK_CHECK,
                false => space.time_to_fill().clamp(DISK_CHECK, self.disk_period()),
            };
            tokio::time::sleep(pause).await;
        }
    }
}
