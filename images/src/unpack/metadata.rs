//! Sets owners, modes, times and extended attributes of unpacked files.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, Timespec, Timestamps, XattrFlags};

use super::path::LayerPath;
use super::tarball::Entry;
use super::tree::{Outcome, Tree};
use crate::{owners, xattr};

const CAPABILITY: &[u8] = b"security.capability";

impl Tree {
    /// Sets the owner first, because changing it clears setuid bits and capabilities.
    pub(super) fn set_metadata(
        &self,
        fd: BorrowedFd<'_>,
        entry: &Entry,
        path: &LayerPath,
    ) -> Outcome {
        let fail = |e| self.entry_error(path, e);
        let (uid, gid) =
            owners::available(entry.uid, entry.gid).map_err(|e| self.io_error(path, e))?;
        rustix::fs::fchown(fd, Some(uid), Some(gid)).map_err(fail)?;
        if self.is_exact {
            // New files inherit the default ACL of their directory, and old ones may have lost an attribute.
            for (name, _) in
                xattr::read(fd, xattr::is_data).map_err(|error| self.io_error(path, error))?
            {
                rustix::fs::fremovexattr(fd, name).map_err(fail)?;
            }
        }
        let is_kept = if self.is_exact {
            xattr::is_data
        } else {
            is_kept
        };
        rustix::fs::fchmod(fd, Mode::from_raw_mode(entry.mode)).map_err(fail)?;
        for (name, value) in entry.xattrs.iter().filter(|(name, _)| is_kept(name)) {
            match rustix::fs::fsetxattr(fd, name.as_slice(), value, XattrFlags::empty()) {
                // Some file systems do not support ACLs. Only a missing capability would break a program.
                Err(_) if name != CAPABILITY && !self.is_exact => {}
                other => other.map_err(fail)?,
            }
        }
        owners::remember(fd, entry.uid, entry.gid);
        Ok(())
    }

    /// Gives a file the owner and mode that the archive has for a further name of it, unless this is a layer.
    pub(super) fn update_linked(
        &self,
        parent: &OwnedFd,
        name: &OsStr,
        stat: &Stat,
        entry: &Entry,
        path: &LayerPath,
    ) -> Outcome {
        let found = (stat.st_uid, stat.st_gid, stat.st_mode & 0o7777);
        let is_file = FileType::from_raw_mode(stat.st_mode).is_file();
        // Setting the same values again would clear the file's capabilities.
        let is_same = found == (entry.uid, entry.gid, entry.mode & 0o7777);
        if !self.links_have_metadata || !is_file || is_same {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = rustix::fs::openat(parent, name, flags, Mode::empty());
        let file = file.map_err(|error| self.entry_error(path, error))?;
        self.set_metadata(file.as_fd(), entry, path)
    }

    pub(super) fn set_metadata_at(
        &self,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &Entry,
        path: &LayerPath,
    ) -> Outcome {
        let (uid, gid) =
            owners::available(entry.uid, entry.gid).map_err(|e| self.io_error(path, e))?;
        let nofollow = AtFlags::SYMLINK_NOFOLLOW;
        rustix::fs::chownat(parent, name, Some(uid), Some(gid), nofollow)
            .map_err(|e| self.entry_error(path, e))?;
        rustix::fs::utimensat(parent, name, &times(entry.mtime), nofollow)
            .map_err(|e| self.entry_error(path, e))
    }
}

/// Returns whether an attribute is unpacked. Labels of SELinux, IMA and similar systems belong to the host that
/// built the image, and only orc may set the attributes that control overlayfs.
fn is_kept(name: &[u8]) -> bool {
    xattr::is_portable(name) || name.starts_with(b"system.posix_acl_")
}

/// Returns a modification time, which is also used as the access time.
pub(super) fn times((seconds, nanos): (i64, u32)) -> Timestamps {
    let time = Timespec {
        tv_sec: seconds,
        tv_nsec: nanos.into(),
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}
