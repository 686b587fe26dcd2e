//! Tells readers when a directory of logs changes. All share one watcher, because the kernel allows a user only 128.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use notify::{Config, Event, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::watch;

/// Calls of the watcher wait for its thread, which locks `READERS`. So callers must not hold that lock.
static WATCHER: Mutex<Option<RecommendedWatcher>> = Mutex::new(None);
static READERS: Mutex<BTreeMap<PathBuf, (usize, watch::Sender<()>)>> = Mutex::new(BTreeMap::new());

pub(super) struct Follower {
    directory: PathBuf,
    changes: watch::Receiver<()>,
}

impl Follower {
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        let mut watcher = WATCHER.lock().unwrap_or_else(PoisonError::into_inner);
        let watcher = match &mut *watcher {
            Some(watcher) => watcher,
            none => {
                let config = Config::default().with_event_kinds(EventKindMask::CORE);
                none.insert(Watcher::new(wake, config).map_err(io::Error::other)?)
            }
        };
        watcher
            .watch(directory, RecursiveMode::NonRecursive)
            .map_err(io::Error::other)?;
        let mut readers = READERS.lock().unwrap_or_else(PoisonError::into_inner);
        let (count, sender) = readers.entry(directory.to_owned()).or_default();
        *count += 1;
        Ok(Self {
            directory: directory.to_owned(),
            changes: sender.subscribe(),
        })
    }

    pub(super) async fn changed(&mut self) {
        // The sender lives as long as any reader.
        let _ = self.changes.changed().await;
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut watcher = WATCHER.lock().unwrap_or_else(PoisonError::into_inner);
        let mut readers = READERS.lock().unwrap_or_else(PoisonError::into_inner);
        readers.entry(self.directory.clone()).or_default().0 -= 1;
        if readers[&self.directory].0 > 0 {
            return;
        }
        readers.remove(&self.directory);
        let is_last = readers.is_empty();
        drop(readers);
        // The directory may be gone.
        let _ = watcher
            .as_mut()
            .map(|watcher| watcher.unwatch(&self.directory));
        watcher.take_if(|_| is_last);
    }
}

fn wake(event: notify::Result<Event>) {
    let readers = READERS.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(event) = event.ok().filter(|event| !event.need_rescan()) else {
        return readers
            .values()
            .for_each(|(_, sender)| sender.send_replace(()));
    };
    let directories = event.paths.iter().flat_map(|path| path.ancestors().take(2));
    directories
        .filter_map(|directory| readers.get(directory))
        .for_each(|(_, sender)| sender.send_replace(()));
}
