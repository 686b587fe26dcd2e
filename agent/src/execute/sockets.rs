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
    unsearched: Vec<PathBuf>,
}

/// Covers whatever is or may contain a socket in the bind mounts. `limit` is the number of files to search in each.
/// `bundles` are the directories that orc has unpacked from a repository, which has no sockets.
pub(super) fn hide(mounts: &mut Vec<Mount>, bundles: &[PathBuf], limit: usize) {
    let empty = || MountSource::Tmpfs(Tmpfs::default());
    let targets = Vec::from_iter(mounts.iter().map(|mount| mount.target.clone()));
    let mut masks = Vec::new();
    for mount in mounts.iter_mut() {
        let MountSource::Bind { path, .. } = &mount.source else {
            continue;
        };
        if bundles.iter().any(|bundle| path.starts_with(bundle)) {
            continue;
        }
        let top = Path::new(&mount.target);
        let inner = targets
            .iter()
            .filter_map(|other| Path::new(other).strip_prefix(top).ok());
        let covered = Vec::from_iter(inner.filter(|inner| !inner.as_os_str().is_empty()));
        let Some(hidden) = search(path, &covered, limit) else {
            // Other mounts may need their mount points in it.
            (mount.source, mount.read_only) = (empty(), false);
            continue;
        };
        let target_of = |path: &PathBuf| {
            let target: PathBuf = top.iter().chain(path).collect();
            target.to_string_lossy().into_owned()
        };
        let sockets = hidden.sockets.iter().map(target_of);
        masks.extend(sockets.map(|target| Mount::of_file("/dev/null".into(), target)));
        let unsearched = hidden.unsearched.iter().map(target_of);
        masks.extend(unsearched.map(|target| Mount {
            source: empty(),
            target,
            read_only: false,
        }));
    }
    mounts.extend(masks);
}

/// Returns `None` if the directory has more than `limit` files outside the paths that other mounts have `covered`.
fn search(top: &Path, covered: &[&Path], limit: usize) -> Option<Hidden> {
    let mut hidden = Hidden::default();
    let mut unvisited = VecDeque::from_iter(
        top.metadata()
            .map(|found| (PathBuf::new(), found.file_type())),
    );
    let mut remaining = limit;
    while let Some((path, kind)) = unvisited.pop_front() {
        if covered.contains(&path.as_path()) {
            continue;
        }
        if kind.is_socket() {
            hidden.sockets.push(path);
        } else if kind.is_dir() && path.ends_with(units::RESTORE_DIRECTORY) {
            hidden.unsearched.push(path);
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
                Err(_) => hidden.unsearched.push(path),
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
            hide(&mut mounts, &[], limit);
            mounts
        };
        let mask = Mount::of_file("/dev/null".into(), "/host/lib/db/api".to_owned());
        assert_eq!(hidden_with(3), [host.clone(), mask]);
        let sources = Vec::from_iter(hidden_with(2).into_iter().map(|mount| mount.source));
        assert_eq!(sources, [MountSource::Tmpfs(Tmpfs::default())]);
    }

    #[test]
    fn files_that_need_no_search_do_not_count() {
        let top = tempfile::tempdir().unwrap();
        let path = |name| top.path().join(name);
        for name in ["app/uploads/a", "app/.orc-restore/a", "bundle/a/b/c"] {
            std::fs::create_dir_all(path(name)).unwrap();
        }
        let mut expected = vec![
            Mount::of_file(path("app"), "/app".to_owned()),
            Mount::of_file(path("app/uploads"), "/app/uploads".to_owned()),
            Mount::of_file(path("bundle"), "/bundle".to_owned()),
        ];
        let mut mounts = expected.clone();
        hide(&mut mounts, &[path("bundle")], 2);
        expected.push(Mount {
            source: MountSource::Tmpfs(Tmpfs::default()),
            target: "/app/.orc-restore".to_owned(),
            read_only: false,
        });
        assert_eq!(mounts, expected);
    }
}
