//! Notices changes of local sources. Each check creates a new watch before it reads anything, so no change
//! is missed and no event must be interpreted.

use std::io;
use std::path::Path;
use std::sync::Arc;

use notify::{Config, ErrorKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::Notify;

/// Directories whose next change is awaited.
#[derive(Default)]
pub(super) struct Watch {
    watcher: Option<RecommendedWatcher>,
    change: Arc<Notify>,
    /// Whether a limit of the kernel was reached. Polling still finds all changes.
    is_full: bool,
}

impl Watch {
    /// Adds a directory, without its subdirectories.
    pub(super) fn add(&mut self, directory: &Path) {
        if !self.is_full
            && let Err(error) = self.try_add(directory)
            && (self.watcher.is_none() || matches!(error.kind, ErrorKind::MaxFilesWatch))
        {
            self.is_full = true;
            tracing::warn!(
                "cannot watch `{}`: {error}; raise the limits in /proc/sys/fs/inotify",
                directory.display()
            );
        }
    }

    fn try_add(&mut self, directory: &Path) -> notify::Result<()> {
        let change = self.change.clone();
        let writes =
            Config::default().with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE);
        let watcher = match &mut self.watcher {
            Some(watcher) => watcher,
            none => none.insert(Watcher::new(move |_| change.notify_one(), writes)?),
        };
        watcher.watch(directory, RecursiveMode::NonRecursive)
    }

    /// Adds the directories with the refs of a repository, bare or not.
    pub(super) fn add_refs(&mut self, repository: &Path) {
        let bases = [repository.join(".git"), repository.to_owned()];
        let Some(base) = bases.iter().find(|base| base.join("HEAD").exists()) else {
            return;
        };
        let mut rest = vec![
            base.join("refs/heads"),
            base.join("refs/tags"),
            base.join("reftable"),
        ];
        while let Some(directory) = rest.pop() {
            self.add(&directory);
            let entries = directory.read_dir().into_iter().flatten().flatten();
            let directories =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            rest.extend(directories.map(|entry| entry.path()));
        }
    }

    /// Waits for a change. Fails if no directory was added.
    pub(super) async fn changed(self) -> io::Result<()> {
        let _watcher = self.watcher.ok_or(io::ErrorKind::NotFound)?;
        self.change.notified().await;
        Ok(())
    }
}
