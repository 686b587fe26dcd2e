//! Keeps containers of different owners from running the same program on one directory, whichever path or engine they
//! reach it through.
//!
//! The shim holds a read lock on one byte of the directory; see "Open file description locks" in fcntl(2). That cannot
//! get in the way of the container's own locks: flock(2) is independent of it, and a write lock needs a descriptor for
//! writing, which a directory never has. Each program has a range of bytes, in which each owner has one byte.

use std::os::fd::{IntoRawFd, OwnedFd};
use std::path::Path;

use nix::fcntl::{FcntlArg, fcntl};
use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::{OpenTreeFlags, open_tree};
use serde::{Deserialize, Serialize};

use crate::bundle::{Bundle, Failure};
use crate::config::MountSource;

/// The length of each program's range.
const RANGE: i64 = 1 << 28;
/// The number of ranges. The last one ends below the highest offset.
const RANGES: i64 = 1 << 34;

/// A claim on a mounted directory, which lasts while the container runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryLock {
    /// The mount's path in the container.
    pub target: String,
    /// Only containers with the same program exclude each other.
    pub program: String,
    /// Containers of one engine that have the same owner do not exclude each other.
    pub owner: String,
    /// The error of a start that finds the directory in use.
    pub refusal: String,
}

impl DirectoryLock {
    /// Holds the lock until the shim exits. If the directory cannot be opened or locked, the container runs without it.
    pub(crate) fn hold(&self, bundle: &Bundle) -> Result<(), Failure> {
        let Some(directory) = self.open(bundle) else {
            return Ok(());
        };
        // A cluster file system may keep the locks of a dead host, which must not delay its replacement.
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let engine = bundle.durable.parent().unwrap_or(&bundle.durable);
        let owner = format!("{} {}", engine.display(), self.owner);
        if !claim(&directory, &format!("{boot}{}", self.program), &owner) {
            return Err(Failure::new(&self.refusal));
        }
        let _ = directory.into_raw_fd();
        Ok(())
    }

    /// Opens the directory in a detached mount. The shim's children have the descriptor until they execute their
    /// programs, so it must not lead to the rest of the host (CVE-2024-21626). Nor does it keep the host's mount busy.
    fn open(&self, bundle: &Bundle) -> Option<OwnedFd> {
        let mut mounts = bundle.config.mounts.iter().enumerate();
        let (index, mount) = mounts.find(|(_, mount)| *Path::new(&mount.target) == self.target)?;
        let path = match &mount.source {
            MountSource::Volume {
                subpath: Some(_), ..
            } => bundle.directories().subpath_mount(index),
            MountSource::Bind { path, .. } | MountSource::Volume { path, .. } => path.clone(),
            MountSource::Image { .. } | MountSource::Tmpfs(_) => return None,
        };
        let flags = OpenTreeFlags::OPEN_TREE_CLONE
            | OpenTreeFlags::OPEN_TREE_CLOEXEC
            | OpenTreeFlags::AT_RECURSIVE;
        let tree = open_tree(CWD, &path, flags).ok()?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        rustix::fs::openat(&tree, ".", flags, Mode::empty()).ok()
    }
}

/// Locks the owner's byte, and returns whether no other owner is known to have one. The lock comes first, so that two
/// simultaneous starts cannot miss each other.
fn claim(directory: &OwnedFd, program: &str, owner: &str) -> bool {
    let start = hash(program) % RANGES * RANGE;
    // A length of 0 would mean the whole file, so both ends of the range stay free.
    let own = start + 1 + hash(owner) % (RANGE - 2);
    let _ = fcntl(
        directory,
        FcntlArg::F_OFD_SETLK(&range(libc::F_RDLCK, own, own + 1)),
    );
    let is_taken = |(from, to)| {
        let mut found = range(libc::F_WRLCK, from, to);
        let is_known = fcntl(directory, FcntlArg::F_OFD_GETLK(&mut found)).is_ok();
        // A longer lock belongs to another program.
        is_known && i32::from(found.l_type) != libc::F_UNLCK && found.l_len == 1
    };
    !is_taken((start, own)) && !is_taken((own + 1, start + RANGE))
}

fn range(kind: i32, from: i64, to: i64) -> libc::flock {
    libc::flock {
        l_type: kind.try_into().unwrap_or_default(),
        l_whence: 0,
        l_start: from,
        l_len: to - from,
        l_pid: 0,
    }
}

/// The shims of all releases must get the same result.
fn hash(text: &str) -> i64 {
    let digest = images::Digest::of(text.as_bytes());
    i64::from_str_radix(&digest.hex()[..15], 16).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FlockOperation, flock};

    use super::*;

    #[test]
    fn only_the_same_program_of_another_owner_is_excluded() {
        let directory = tempfile::tempdir().unwrap();
        let open = || OwnedFd::from(std::fs::File::open(directory.path()).unwrap());
        for (first, second) in [("shop", "store"), ("store", "shop")] {
            let held = open();
            assert!(claim(&held, "postgres", first));
            assert!(!claim(&open(), "postgres", second));
            assert!(claim(&open(), "postgres", first));
            assert!(claim(&open(), "backup", second));
            flock(open(), FlockOperation::NonBlockingLockExclusive).unwrap();
        }
    }

    #[test]
    fn a_file_without_locks_excludes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let open = || rustix::fs::open(directory.path(), OFlags::PATH, Mode::empty()).unwrap();
        let held = open();
        assert!(claim(&held, "postgres", "shop") && claim(&open(), "postgres", "store"));
    }
}
