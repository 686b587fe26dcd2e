//! Finds the mounts of a running container that are no longer what their host paths name.
//!
//! A mount keeps the directory or file that it found at the start, even if that is later renamed, deleted or covered by
//! another disk.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns what the container with this main process has at `target`, if that is known to differ from `on_host`. Blocks.
pub(crate) fn replaced(pid: u32, target: &str, on_host: &io::Result<Metadata>) -> Option<Metadata> {
    let mounted = fs::symlink_metadata(format!("/proc/{pid}/root{target}")).ok()?;
    let differs = match on_host {
        Ok(found) => (found.dev(), found.ino()) != (mounted.dev(), mounted.ino()),
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    };
    (differs && is_only_mount(pid, target)).then_some(mounted)
}

/// Returns whether exactly one mount is at a path. Otherwise the path may show something else than the container's
/// mount: it has a symbolic link, or the process has changed its root directory or mounted something itself.
fn is_only_mount(pid: u32, target: &str) -> bool {
    let table = fs::read(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let mounts = table.lines().filter_map(host_ops::mounts::parse);
    let at_target = mounts.filter(|mount| mount.mount_point == Path::new(target));
    at_target.count() == 1
}

/// Returns whether a replacement may lack something that the container has written. Editors replace a file with each
/// change, so a file counts only if the container has written to its own since then.
pub(crate) fn may_lack_writes(on_host: &Metadata, mounted: &Metadata) -> bool {
    mounted.is_dir()
        || (mounted.mtime(), mounted.mtime_nsec()) > (on_host.ctime(), on_host.ctime_nsec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_or_a_missing_file_at_a_mount_point_is_evidence() {
        let denied = || Err(ErrorKind::PermissionDenied.into());
        for (target, on_host, expect) in [
            ("/proc", fs::metadata("/proc"), false),
            ("/proc/", fs::metadata("/"), true),
            ("/proc", fs::metadata("/proc/missing"), true),
            ("/proc", denied(), false),
            ("/proc/self/fd", fs::metadata("/"), false),
            ("/proc/missing", fs::metadata("/"), false),
        ] {
            let pid = std::process::id();
            // A sandbox may have mounted `/proc` twice.
            let expect = expect && is_only_mount(pid, "/proc");
            assert_eq!(
                replaced(pid, target, &on_host).is_some(),
                expect,
                "{target}"
            );
        }
    }
}
