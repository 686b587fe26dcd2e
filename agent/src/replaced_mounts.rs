//! Finds the mounts of a running container that are no longer what their host paths name.
//!
//! A mount keeps the directory or file that it found at the start, even if that is later renamed, deleted or covered by
//! another disk. Everything here blocks.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use backup::Source;
use runtime::{Mount, MountSource, Recursive};

/// A program can write this long before its start time is recorded.
const START_MARGIN_MS: u64 = 100;

/// Returns the host path of a mount, if it has one.
pub(crate) fn source_of(mount: &Mount) -> Option<Source> {
    let (root, subpath) = match &mount.source {
        MountSource::Bind { path, .. } => (path.as_path(), None),
        MountSource::Volume {
            path,
            subpath,
            device,
            ..
        } => match device {
            Some(device) => (device.bound_directory()?, subpath.as_deref()),
            None => (path.as_path(), subpath.as_deref()),
        },
        MountSource::Image { .. } | MountSource::Tmpfs(_) => return None,
    };
    Some(Source {
        name: backup::name_of_mount(&mount.target),
        root: root.to_owned(),
        inner: subpath.unwrap_or_default().trim_matches('/').into(),
    })
}

/// The mount points of a running container and of the host.
pub(crate) struct MountPoints {
    pid: u32,
    in_container: Vec<PathBuf>,
    on_host: Vec<PathBuf>,
}

/// A mount, or a directory in it, where a container has other files than the host.
pub(crate) struct Replaced {
    target: PathBuf,
    source: Source,
    /// `None` if the container has nothing there.
    mounted: Option<Metadata>,
}

impl MountPoints {
    /// Reads the mount points for the container with this main process.
    pub(crate) fn read(pid: u32) -> Self {
        let table = fs::read(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        let in_container = table.lines().filter_map(host_ops::mounts::parse);
        let on_host = host_ops::mounts::list().into_iter().flatten();
        Self {
            pid,
            in_container: in_container.map(|mount| mount.mount_point).collect(),
            on_host: on_host.map(|mount| mount.mount_point).collect(),
        }
    }

    /// Returns the parts of a mount that are known to differ from the host's.
    pub(crate) fn replaced(&self, mount: &Mount) -> Vec<Replaced> {
        let target = Path::new(&mount.target);
        // Without exactly one mount there, the path may show something else than the container's mount: it has a
        // symbolic link, or the process has changed its root directory or mounted something itself.
        let at_target = self.in_container.iter().filter(|point| *point == target);
        let is_comparable = match at_target.count() {
            0 => self.is_detached(target),
            count => count == 1,
        };
        let (Some(source), true) = (source_of(mount), is_comparable) else {
            return Vec::new();
        };
        if let Some(whole) = self.compare(target.to_owned(), source.clone()) {
            return vec![whole];
        }
        let includes_disks = match &mount.source {
            MountSource::Bind { recursive, .. } => *recursive != Recursive::No,
            source => matches!(source, MountSource::Volume { device: None, .. }),
        };
        // Monitoring tools read the whole host, where mounts come and go.
        match includes_disks && !mount.read_only {
            true => self.covered_directories(target, &source),
            false => Vec::new(),
        }
    }

    /// Returns whether a target without a mount has lost it. The kernel detaches a mount when the host deletes its mount
    /// point, which it can do inside another mount, as with `./uploads` below `.:/app`.
    fn is_detached(&self, target: &Path) -> bool {
        let below_root = || target.ancestors().filter(|path| path.parent().is_some());
        below_root().any(|path| self.is_mount_point(path))
            && !below_root().any(|path| self.outside(path).is_symlink())
    }

    /// Returns the directories in a mount whose files a later mount has hidden on the host.
    fn covered_directories(&self, target: &Path, source: &Source) -> Vec<Replaced> {
        let Ok(top) = source.root.join(&source.inner).canonicalize() else {
            return Vec::new();
        };
        let covered = self.on_host.iter().filter_map(|point| {
            let below = point.strip_prefix(&top).ok()?;
            let path = target.join(below);
            let mut parents = path.ancestors().take_while(|parent| *parent != target);
            if *point == top || parents.any(|parent| self.is_mount_point(parent)) {
                return None;
            }
            // An empty directory has nothing to lose.
            fs::read_dir(self.outside(&path)).ok()?.next()?.ok()?;
            self.compare(path, part_of(source, below))
        });
        covered.collect()
    }

    fn compare(&self, target: PathBuf, source: Source) -> Option<Replaced> {
        let mounted = match fs::symlink_metadata(self.outside(&target)) {
            Ok(mounted) => Some(mounted),
            // The container may also have ended.
            Err(error) if error.kind() == ErrorKind::NotFound && !self.is_mount_point(&target) => {
                self.outside(Path::new("/")).metadata().ok()?;
                None
            }
            Err(_) => return None,
        };
        let identity = |file: &Metadata| (file.dev(), file.ino());
        let differs = match source.metadata() {
            Ok(found) => Some(identity(&found)) != mounted.as_ref().map(identity),
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        };
        differs.then_some(Replaced {
            target,
            source,
            mounted,
        })
    }

    /// Returns whether the host's files may lack something that the container has written. Editors and deployments
    /// replace files and directories with each change, so a replacement alone does not count.
    pub(crate) fn may_lack_writes(&self, replaced: &Replaced, started_at_ms: u64) -> bool {
        let Some(mounted) = &replaced.mounted else {
            return false;
        };
        let on_host = replaced.source.metadata();
        // A deleted directory has no files and can get none.
        if on_host.is_err() && mounted.is_dir() && mounted.nlink() == 0 {
            return false;
        }
        // Another disk may also lack what earlier containers have written.
        let since_ms = match on_host.is_ok_and(|found| found.dev() == mounted.dev()) {
            true => started_at_ms.saturating_sub(START_MARGIN_MS),
            false => 0,
        };
        let is_lacking = |path: &Path, file: &Metadata| {
            let Ok(below) = path.strip_prefix(&replaced.target) else {
                return false;
            };
            let written = (file.mtime(), file.mtime_nsec());
            let is_older = |copy: Metadata| (copy.ctime(), copy.ctime_nsec()) < written;
            let copy = || part_of(&replaced.source, below).metadata().ok();
            file.is_file()
                && file.mtime().saturating_mul(1000) + file.mtime_nsec() / 1_000_000
                    >= since_ms.cast_signed()
                && copy().is_none_or(is_older)
        };
        let mut unvisited = vec![(replaced.target.clone(), mounted.clone())];
        unvisited.extend(self.deleted_open_files());
        while let Some((path, found)) = unvisited.pop() {
            if is_lacking(&path, &found) {
                return true;
            }
            if found.is_dir() {
                let children = entries(self.outside(&path)).filter_map(|entry| {
                    let child = path.join(entry.file_name());
                    let is_own = !self.is_mount_point(&child);
                    Some((child, is_own.then(|| entry.metadata())?.ok()?))
                });
                unvisited.extend(children);
            }
        }
        false
    }

    /// Returns the deleted files that the container has open, with their former paths. A database keeps writing to
    /// these after its directory was moved to another disk.
    fn deleted_open_files(&self) -> impl Iterator<Item = (PathBuf, Metadata)> {
        let processes = entries(self.outside(Path::new("/proc")));
        let descriptors = processes.flat_map(|process| entries(process.path().join("fd")));
        descriptors.filter_map(|descriptor| {
            let link = fs::read_link(descriptor.path()).ok()?;
            let path = link.to_str()?.strip_suffix(" (deleted)")?;
            let file = fs::metadata(descriptor.path()).ok()?;
            file.is_file().then(|| (path.into(), file))
        })
    }

    fn is_mount_point(&self, path: &Path) -> bool {
        self.in_container.iter().any(|point| point == path)
    }

    /// Returns the path by which this process reaches a path of the container.
    fn outside(&self, path: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.pid));
        root.join(path.strip_prefix("/").unwrap_or(path))
    }
}

fn part_of(source: &Source, below: &Path) -> Source {
    Source {
        inner: source.inner.iter().chain(below).collect(),
        ..source.clone()
    }
}

fn entries(directory: PathBuf) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_or_a_missing_file_at_a_mount_point_is_evidence() {
        let points = MountPoints {
            pid: std::process::id(),
            in_container: ["/proc", "/dev", "/dev", "/proc/missing"]
                .map(PathBuf::from)
                .into(),
            on_host: Vec::new(),
        };
        let unreadable = "x".repeat(300);
        for (target, source, expect) in [
            ("/proc", "/proc", false),
            ("/proc/", "/", true),
            ("/proc", "/proc/missing", true),
            ("/proc", &unreadable, false),
            ("/dev", "/", false),
            ("/proc/self/fd", "/", false),
            ("/proc/missing", "/", false),
            ("/proc/detached", "/proc/detached", true),
            ("/proc/sys", "/proc/sys", false),
            ("/proc/sys", "/", true),
            ("/detached", "/", false),
        ] {
            let mount = Mount::of_file(source.into(), target.into());
            let is_replaced = !points.replaced(&mount).is_empty();
            assert_eq!(is_replaced, expect, "{target} {source}");
        }
    }

    #[test]
    fn a_replaced_directory_counts_only_with_writes_that_the_host_lacks() {
        const HOUR_MS: u64 = 3_600_000;
        let started_at_ms = api::now_ms() - HOUR_MS;
        let (before_start, before_copy) = (started_at_ms - HOUR_MS, started_at_ms + 1);
        let after_copy = started_at_ms + 2 * HOUR_MS;
        // A deleted file stays open.
        for (written_ms, has_copy, is_deleted, expect) in [
            (before_start, false, false, false),
            (before_copy, false, false, true),
            (before_copy, true, false, false),
            (after_copy, true, false, true),
            (before_copy, true, true, false),
            (after_copy, true, true, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let top = directory.path().canonicalize().unwrap();
            let (old, new) = (top.join("old"), top.join("new"));
            fs::create_dir_all(old.join("inner")).unwrap();
            fs::create_dir_all(new.join("inner")).unwrap();
            let file = fs::File::create(old.join("inner/file")).unwrap();
            let written = std::time::UNIX_EPOCH + std::time::Duration::from_millis(written_ms);
            file.set_modified(written).unwrap();
            if has_copy {
                fs::write(new.join("inner/file"), "").unwrap();
            }
            if is_deleted {
                fs::remove_dir_all(old.join("inner")).unwrap();
            }
            let mount = Mount::of_file(new, old.to_str().unwrap().to_owned());
            let points = MountPoints {
                pid: std::process::id(),
                in_container: vec![old],
                on_host: Vec::new(),
            };
            let lacks_writes = points.may_lack_writes(&points.replaced(&mount)[0], started_at_ms);
            assert_eq!(lacks_writes, expect, "{written_ms} {has_copy} {is_deleted}");
        }
    }
}
