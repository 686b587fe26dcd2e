//! The operations on files that only Linux has. `portable.rs` has their replacements.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, Mode, OFlags};

pub(super) fn mount_points() -> impl Iterator<Item = PathBuf> {
    let mounts = crate::mounts::list().into_iter().flatten();
    mounts.map(|mount| mount.mount_point)
}

/// Makes the files below a directory durable. Syncing the whole file system is faster than syncing many new files one by one.
pub fn sync_file_system(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

/// Returns whether any process has this file open for writing. The kernel tells only the file's owner, and root.
#[allow(unsafe_code)] // Leases have no safe wrapper.
pub fn is_being_written(file: &std::fs::File) -> bool {
    /// Replaces SIGIO, which a writer would cause in this moment, and which ends a process.
    const F_SETSIG: libc::c_int = 10;
    let fd = file.as_raw_fd();
    // SAFETY: these commands take numbers, and the descriptor is open.
    let control = |command, value: libc::c_int| unsafe { libc::fcntl(fd, command, value) };
    control(F_SETSIG, libc::SIGURG);
    // A lease for reading is granted unless there is a writer.
    if control(libc::F_SETLEASE, libc::F_RDLCK) == 0 {
        control(libc::F_SETLEASE, libc::F_UNLCK);
        return false;
    }
    let is_refused = std::io::Error::last_os_error().kind() == std::io::ErrorKind::WouldBlock;
    // NFS and SMB give the same answer if the server has not delegated the file.
    let is_remote = |kind| [0x6969, 0xff53_4d42, 0xfe53_4d42].contains(&kind);
    is_refused
        && !rustix::fs::fstatfs(file)
            .is_ok_and(|found| u64::try_from(found.f_type).is_ok_and(is_remote))
}

/// Creates a temporary file without a name, and returns a path that leads to it while it is open.
pub fn nameless() -> io::Result<(File, PathBuf)> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = rustix::fs::open(std::env::temp_dir(), flags, Mode::RUSR | Mode::WUSR)
        // Some file systems have no files without names. Memory always works.
        .or_else(|_| rustix::fs::memfd_create("nameless", MemfdFlags::CLOEXEC))?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    Ok((file.into(), path.into()))
}
