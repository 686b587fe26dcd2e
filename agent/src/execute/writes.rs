//! Waits for the first write to a volume. The managers must hear of it at once, because the node can fail at any time.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cluster::{Timestamp, VolumeName};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use super::survey::changed_at_ms;
use super::{ActionResult, Tools};
use crate::core::Outcome;
use crate::limits::{EMPTY_DIRECTORIES, SCAN_PAUSE_FACTOR, UNWRITTEN_FILES, WRITE_WAIT};

/// All waits share one instance, because containers need them too, and a user gets only a few.
static EVENTS: LazyLock<Option<AsyncFd<OwnedFd>>> = LazyLock::new(|| {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK);
    runtime::asyncfd::register(events.ok()?).ok()
});
/// Wakes all waits when one of them has read events.
static CHANGED: Notify = Notify::const_new();

impl Tools {
    /// Performs [`crate::core::Action::AwaitWrite`]. A volume that cannot be watched counts as written.
    pub(super) async fn await_write(
        &self,
        names: Vec<VolumeName>,
        started: Timestamp,
    ) -> ActionResult {
        let top = self.volumes.path();
        let paths = Vec::from_iter(names.iter().map(|name| top.join(&name.0).join("_data")));
        let wait = tokio::time::timeout(WRITE_WAIT, first_write(paths, started));
        Ok(Outcome::Written(wait.await.is_ok()))
    }
}

async fn first_write(volumes: Vec<PathBuf>, started: Timestamp) -> io::Result<()> {
    let events = EVENTS.as_ref().ok_or(io::ErrorKind::Unsupported)?;
    loop {
        let changed = CHANGED.notified();
        let (volumes, began) = (volumes.clone(), std::time::Instant::now());
        let look = move || {
            volumes.iter().try_fold(false, |seen, path| {
                io::Result::Ok(seen || is_written(path, started, events)?)
            })
        };
        if tokio::task::spawn_blocking(look).await?? {
            return Ok(());
        }
        // Events that are no writes may never end.
        tokio::time::sleep(began.elapsed() * SCAN_PAUSE_FACTOR).await;
        tokio::select! {
            () = changed => {}
            ready = events.readable() => {
                let mut ready = ready?;
                let read = |events: &AsyncFd<OwnedFd>| Ok(rustix::io::read(events, &mut [0_u8; 4096])?);
                while matches!(ready.try_io(read), Ok(Ok(_))) {}
                CHANGED.notify_waiters();
            }
        }
    }
}

/// Watches the directories of a volume for one event each, and returns whether a container has written a file.
/// The files from its image are copied before the start, and keep their modification times.
fn is_written(volume: &Path, started: Timestamp, events: &AsyncFd<OwnedFd>) -> io::Result<bool> {
    let created = volume.metadata()?.created()?;
    let flags = WatchFlags::CREATE
        | WatchFlags::MODIFY
        | WatchFlags::MOVED_TO
        | WatchFlags::ONESHOT
        | WatchFlags::DONT_FOLLOW;
    let (mut unread, mut directories, mut files) = (BTreeSet::from([volume.to_owned()]), 0, 0);
    while let Some(directory) = unread.pop_first() {
        inotify::add_watch(events, &directory, flags)?;
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                directories += 1;
                unread.insert(entry.path());
            } else if metadata.is_file()
                && (metadata.modified()? >= created || changed_at_ms(&metadata) > started.0)
            {
                return Ok(true);
            } else {
                files += 1;
            }
            if directories > EMPTY_DIRECTORIES || files > UNWRITTEN_FILES {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
