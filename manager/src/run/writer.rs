//! Writes the log in a thread of its own, so that the main loop does not wait for fsync.

use tokio::sync::{mpsc, oneshot};

use super::Event;
use crate::core::{Persist, Snapshot};
use crate::disk::{Disk, DiskError, Reader};
use crate::limits::REPAIR_INTERVAL;

/// Work for the disk.
pub(crate) enum Job {
    Write(Persist),
    /// Begins to read the snapshot, after all earlier writes.
    ReadSnapshot(oneshot::Sender<Result<(Snapshot, Reader), DiskError>>),
}

/// Writes until the main loop stops. A write to a full disk is repeated. Every other error is final, because the kernel
/// may have dropped the data.
pub(crate) fn write_all(
    mut disk: Disk,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    written: &mpsc::UnboundedSender<Event>,
) {
    while let Some(job) = jobs.blocking_recv() {
        let persist = match job {
            Job::Write(persist) => persist,
            Job::ReadSnapshot(answer) => {
                drop(answer.send(disk.read_snapshot()));
                continue;
            }
        };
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
            result = disk.write(&persist);
        }
        if written.send(Event::Persisted(persist.sequence)).is_err() {
            return;
        }
    }
}
