//! Lists mounts from proc_pid_mountinfo(5). This never blocks, even if a file server is down.

use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

pub use procfs::process::{MountInfo, MountOptFields};
use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, statx};

/// Returns the mounts of this process. Of several mounts at one path, the last one is visible.
pub fn list() -> io::Result<impl Iterator<Item = MountInfo>> {
    let lines = io::Cursor::new(std::fs::read("/proc/self/mountinfo")?).split(b'\n');
    Ok(lines.filter_map(|line| parse(&String::from_utf8_lossy(&line.ok()?))))
}

/// Returns the top directory of the file system that contains a path, or that would contain it if it were created.
/// Unlike [`list`], this blocks while a file server is down.
#[must_use]
pub fn file_system(path: &Path) -> PathBuf {
    top_with_same(path, |found| (found.stx_dev_major, found.stx_dev_minor))
}

/// Like [`file_system`], but also stops at a bind mount from the same file system.
#[must_use]
pub fn mount_point(path: &Path) -> PathBuf {
    top_with_same(path, |found| {
        (found.stx_dev_major, found.stx_dev_minor, found.stx_mnt_id)
    })
}

/// Returns the highest ancestor of a path up to which a property stays the same.
fn top_with_same<T: PartialEq>(path: &Path, property: fn(Statx) -> T) -> PathBuf {
    let property = |path: &Path| {
        let found = statx(CWD, path, AtFlags::NO_AUTOMOUNT, StatxFlags::MNT_ID);
        found.ok().map(property)
    };
    let existing = path
        .ancestors()
        .find_map(|path| path.canonicalize().ok())
        .unwrap_or_default();
    let own = property(&existing);
    let same = existing
        .ancestors()
        .take_while(|path| property(path) == own);
    same.last().unwrap_or(&existing).to_owned()
}

/// Parses one line. Decodes the mount point, which `procfs` leaves as the kernel has escaped it.
pub fn parse(line: &str) -> Option<MountInfo> {
    let mut mount = MountInfo::from_line(line).ok()?;
    let point = mount.mount_point.to_str()?.replace(r"\040", " ");
    let point = point.replace(r"\011", "\t").replace(r"\012", "\n");
    mount.mount_point = point.replace(r"\134", r"\").into();
    Some(mount)
}

#[cfg(test)]
mod tests {
    #[test]
    fn escaped_mount_points_are_decoded_once() {
        let mount = super::parse(r"2 1 0:2 / /a\040b\134040 rw - tmpfs tmpfs rw").unwrap();
        assert_eq!(mount.mount_point.to_str(), Some(r"/a b\040"));
    }
}
