//! Finds out whether the files of a view stand still, in which case reading them needs no pause.

use std::ffi::CStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};

use crate::View;
use crate::limits::{QUIET_DEPTH, QUIET_SECONDS};

/// A write through a memory map changes no time in this file system.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

impl View {
    /// Returns a digest of all names and times, unless something has changed shortly before `since` or later, or the times
    /// prove nothing. Equal digests mean that nothing has changed in between, if [`View::sync`] has followed `since`.
    #[must_use]
    pub fn quiet_digest(&self, since: SystemTime) -> Option<u64> {
        let seconds = since.duration_since(UNIX_EPOCH).ok()?.as_secs();
        let mut walk = Walk {
            quiet_from: seconds.cast_signed() - QUIET_SECONDS,
            device: 0,
            digest: DefaultHasher::new(),
        };
        for source in &self.sources {
            let top = source.locate().ok()?;
            if rustix::fs::fstatfs(&top).ok()?.f_type == TMPFS_MAGIC {
                return None;
            }
            let stat = rustix::fs::fstat(&top).ok()?;
            walk.device = stat.st_dev;
            walk.visit(top.as_fd(), c".", &stat, 0).ok()?;
        }
        Some(walk.digest.finish())
    }
}

struct Walk {
    quiet_from: i64,
    /// The file system of the source. Others below it have not been synced.
    device: u64,
    /// Reveals changes on a file server whose clock is behind.
    digest: DefaultHasher,
}

impl Walk {
    /// Fails at the first sign of a change. Containers may replace any entry meanwhile, so no link is followed.
    fn visit(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &CStr,
        stat: &Stat,
        depth: usize,
    ) -> io::Result<()> {
        self.add(name, stat)?;
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Ok(());
        }
        if depth > QUIET_DEPTH {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name != c"." && name != c".." {
                let stat = rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
                self.visit(directory.as_fd(), name, &stat, depth + 1)?;
            }
        }
        // A changed file may have been removed during the listing.
        self.add(name, &rustix::fs::fstat(&directory)?)
    }

    fn add(&mut self, name: &CStr, stat: &Stat) -> io::Result<()> {
        if stat.st_ctime >= self.quiet_from || stat.st_dev != self.device {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let times = (
            stat.st_ctime,
            stat.st_ctime_nsec,
            stat.st_mtime,
            stat.st_mtime_nsec,
        );
        (name, stat.st_ino, stat.st_size, times).hash(&mut self.digest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;
    use crate::Source;

    #[test]
    fn every_change_ends_the_quiet() {
        let top = tempfile::tempdir().unwrap();
        let view = View {
            directory: "/unused".into(),
            sources: vec![Source {
                name: "data".to_owned(),
                root: top.path().into(),
                inner: "".into(),
            }],
            emptied: Vec::new(),
            is_writable: false,
        };
        let path = |name| top.path().join(name);
        fs::create_dir(path("a")).unwrap();
        fs::write(path("a/file"), "old").unwrap();
        assert_eq!(view.quiet_digest(SystemTime::now()), None);

        // As if the clock of the file system were an hour behind.
        let digest = || view.quiet_digest(SystemTime::now() + Duration::from_secs(3_600));
        if rustix::fs::statfs(top.path()).unwrap().f_type == TMPFS_MAGIC {
            return assert_eq!(digest(), None);
        }
        let mut seen = vec![digest().unwrap()];
        assert_eq!(digest(), Some(seen[0]));
        let changes: [&dyn Fn() -> io::Result<()>; 3] = [
            &|| fs::write(path("a/file"), "longer"),
            &|| fs::rename(path("a"), path("b")),
            &|| fs::remove_file(path("b/file")),
        ];
        for change in changes {
            change().unwrap();
            let new = digest().unwrap();
            assert!(!seen.contains(&new));
            seen.push(new);
        }
    }
}
