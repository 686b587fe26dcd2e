//! Writes the log in a thread of its own, so that the main loop does not wait for fsync.

use tokio::sync::mpsc;

use super::Event;
use crate::core::Persist;
use crate::disk::Disk;
use crate::limits::REPAIR_INTERVAL;

/// Writes until the main loop stops. A write to a full disk is repeated. Every other error is final, because the kernel
/// may have dropped the data.
pub(crate) fn write_all(
    mut disk: Disk,
    mut persists: mpsc::UnboundedReceiver<Persist>,
    written: &mpsc::UnboundedSender<Event>,
) {
    while let Some(persist) = persists.blocking_recv() {
        let mut result = disk.write(&persist);
        while let Err(error) = result {
            let is_final = !error.is_disk_full();
            if written.send(Event::DiskFailed(error)).is_err() || is_final {
                return;
            }
            // The kernel does not announce free space.
            std::thread::park_timeout(REPAIR_INTERVAL);
            if written.is_closed() {
                return;
            }
            result = disk.reopen().and_then(|()| disk.write(&persist));
        }
        if written.send(Event::Persisted(persist.sequence)).is_err() {
            return;
        }
    }
}
