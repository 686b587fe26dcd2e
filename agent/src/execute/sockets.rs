//! Hides the sockets in mounted directories from the copy of a stack. A read-only mount does not prevent connections.
//!
//! The copy sees only directories that were searched completely. Any other one, such as `/`, appears empty.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use runtime::{Mount, MountSource, Tmpfs};

/// What a container must not see in a directory, as relative paths.
#[derive(Default)]
struct Hidden {
    sockets: Vec<PathBuf>,
    unreadable: Vec<PathBuf>,
}

/// Covers whatever is or may contain a socket in the bind mounts. `limit` is the number of files to search in each.
pub(super) fn hide(mounts: &mut Vec<Mount>, limit: usize) {
    let empty = || MountSource::Tmpfs(Tmpfs::default());
    let targets = Vec::from_iter(mounts.iter().map(|mount| mount.target.clone()));
    let mut masks = Vec::new();
    for mount in mounts.iter_mut() {
        let MountSource::Bind { path, .. } = &mount.source else {
            continue;
        };
        let Some(hidden) = search(path, limit) else {
            // Other mounts may need their mount points in it.
            (mount.source, mount.read_only) = (empty(), false);
            continue;
        };
        let visible_at = |path: &PathBuf| {
            let target: PathBuf = Path::new(&mount.target).iter().chain(path).collect();
            let is_covered = targets
                .iter()
                .any(|other| other.len() > mount.target.len() && target.starts_with(other));
            (!is_covered).then(|| target.to_string_lossy().into_owned())
        };
        let sockets = hidden.sockets.iter().filter_map(visible_at);
        masks.extend(sockets.map(|target| Mount::of_file("/dev/null".into(), target)));
        let unreadable = hidden.unreadable.iter().filter_map(visible_at);
        masks.extend(unreadable.map(|target| Mount {
            source: empty(),
            target,
            read_only: false,
        }));
    }
    mounts.extend(masks);
}

/// Returns `None` if the directory has more than `limit` files.
fn search(top: &Path, limit: usize) -> Option<Hidden> {
    let mut hidden = Hidden::default();
    let mut unvisited = VecDeque::from_iter(
        top.metadata()
            .map(|found| (PathBuf::new(), found.file_type())),
    );
    let mut remaining = limit;
    while let Some((path, kind)) = unvisited.pop_front() {
        if kind.is_socket() {
            hidden.sockets.push(path);
        } else if kind.is_dir() {
            match top.join(&path).read_dir() {
                Ok(entries) => {
                    for entry in entries.flatten() {
                        remaining = remaining.checked_sub(1)?;
                        let child = path.join(entry.file_name());
                        unvisited.extend(entry.file_type().map(|kind| (child, kind)));
                    }
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                // A container may still be allowed to pass through it.
                Err(_) => hidden.unreadable.push(path),
            }
        }
    }
    Some(hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_mounted_only_if_all_its_sockets_are_covered() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(top.path().join("lib/db")).unwrap();
        std::os::unix::net::UnixListener::bind(top.path().join("lib/db/api")).unwrap();
        let host = Mount::of_file(top.path().into(), "/host".to_owned());
        let hidden_with = |limit| {
            let mut mounts = vec![host.clone()];
            hide(&mut mounts, limit);
            mounts
        };
        let mask = Mount::of_file("/dev/null".into(), "/host/lib/db/api".to_owned());
        assert_eq!(hidden_with(3), [host.clone(), mask]);
        let sources = Vec::from_iter(hidden_with(2).into_iter().map(|mount| mount.source));
        assert_eq!(sources, [MountSource::Tmpfs(Tmpfs::default())]);
    }
}
