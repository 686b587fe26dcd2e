//! Notices changes of local sources with inotify. Each check creates a new watch before it reads anything, so no change
//! is missed and no event must be interpreted.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use tokio::net::unix::pipe::Receiver;

/// Directories whose next change is awaited.
#[derive(Default)]
pub(super) struct Watch {
    inotify: Option<OwnedFd>,
    /// Whether a limit of the kernel was reached. Polling still finds all changes.
    is_full: bool,
}

impl Watch {
    /// Adds a directory, without its subdirectories.
    pub(super) fn add(&mut self, directory: &Path) {
        if !self.is_full
            && let Err(error @ (Errno::NOSPC | Errno::MFILE)) = self.try_add(directory)
        {
            self.is_full = true;
            tracing::warn!(
                "cannot watch `{}`: {error}; raise the limits in /proc/sys/fs/inotify",
                directory.display()
            );
        }
    }

    fn try_add(&mut self, directory: &Path) -> Result<(), Errno> {
        let inotify = match &mut self.inotify {
            Some(inotify) => inotify,
            none => none.insert(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?),
        };
        let reads = WatchFlags::ACCESS | WatchFlags::OPEN | WatchFlags::CLOSE_NOWRITE;
        inotify::add_watch(inotify, directory, WatchFlags::ALL_EVENTS - reads).map(drop)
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
        let inotify = self.inotify.ok_or(io::ErrorKind::NotFound)?;
        // This type waits for any descriptor, and needs no unsafe code.
        Receiver::from_owned_fd_unchecked(inotify)?.readable().await
    }
}
