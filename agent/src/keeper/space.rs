//! Measures the free space of the data directory, reports it, and prepares the node for a full disk.

use host_ops::space::{self, reserve};

use super::Shared;
use crate::limits::DISK_CHECK;

impl Shared {
    pub(super) async fn watch_space(&self) {
        let (mut is_reserve_complete, mut was_full) = (false, false);
        loop {
            let data_dir = self.node.data_dir.clone();
            let measure = move || {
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
