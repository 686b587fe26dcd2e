//! Hides the sockets in mounted directories from the copy of a stack. A read-only mount does not prevent connections.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use runtime::{Mount, MountSource};

use crate::limits::SEARCHED_FOR_SOCKETS;

/// Returns the mounts that cover each socket in the bind mounts.
pub(super) fn masks(mounts: &[Mount]) -> Vec<Mount> {
    let mut masks = Vec::new();
    for mount in mounts {
        let MountSource::Bind { path, .. } = &mount.source else {
            continue;
        };
        for socket in sockets_in(path) {
            let target: PathBuf = Path::new(&mount.target).iter().chain(&socket).collect();
            let is_covered = mounts.iter().any(|other| {
                other.target.len() > mount.target.len() && target.starts_with(&other.target)
            });
            if !is_covered {
                let target = target.to_string_lossy().into_owned();
                masks.push(Mount::of_file("/dev/null".into(), target));
            }
        }
    }
    masks
}

/// Returns relative paths. Upper levels are searched first, because servers put their sockets there.
fn sockets_in(top: &Path) -> Vec<PathBuf> {
    if top
        .metadata()
        .is_ok_and(|found| found.file_type().is_socket())
    {
        return vec![PathBuf::new()];
    }
    let mut sockets = Vec::new();
    let mut directories = std::collections::VecDeque::from([PathBuf::new()]);
    let mut remaining = SEARCHED_FOR_SOCKETS;
    while let Some(directory) = directories.pop_front() {
        let entries = top
            .join(&directory)
            .read_dir()
            .into_iter()
            .flatten()
            .flatten();
        for entry in entries.take(remaining) {
            remaining -= 1;
            match entry.file_type() {
                Ok(kind) if kind.is_socket() => sockets.push(directory.join(entry.file_name())),
                Ok(kind) if kind.is_dir() => {
                    directories.push_back(directory.join(entry.file_name()))
                }
                _ => {}
            }
        }
    }
    sockets
}
