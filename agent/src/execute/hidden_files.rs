//! Keeps operations on a volume from trusting its path, at which a later mount may show other files. Everything here blocks.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cluster::jobs::Location;
use cluster::{Directory, VolumeName};
use images::volume::device;
use rustix::mount::{OpenTreeFlags, open_tree};

use super::HostDisk;
use crate::core::{DataDisk, DataRecord, Loss, is_same};

const USE_VISIBLE: &str = "or start a service on the volume to use the files that are there now";
const GIVE_UP: &str = "or give that data up with `orc volume forget`, and start its service";

impl HostDisk {
    /// Checks that a location shows the directory that containers have used, or a complete copy of it.
    ///
    /// # Errors
    /// Returns the cause and the ways forward.
    pub(crate) fn check_in_place(&self, location: &Location) -> Result<(), String> {
        let path = real_path(&self.path(location));
        let recorded = match self.record(location) {
            Some(DataRecord::Data(recorded)) => Some(recorded),
            _ => None,
        };
        let visible = self.identify(location).ok().flatten();
        let is_recorded =
            matches!((&recorded, &visible), (Some(old), Some(new)) if is_same(&old.directory, new));
        let mut is_complete_copy = false;
        for point in &mount_points() {
            let hides_data = match &recorded {
                // The files on a disk inside of the volume are the current ones, and those below it are leftovers.
                _ if *point != path && point.starts_with(&path) => {
                    self.is_empty(&Location::Host(point.display().to_string()))
                        && hides_files(point, point)
                }
                // Containers have used the visible directory since it was mounted.
                _ if is_recorded || !path.starts_with(point) => false,
                Some(recorded) => {
                    let is_lacking = self.hides_recorded(point, &path, &recorded.directory);
                    is_complete_copy |= is_lacking == Some(false);
                    is_lacking == Some(true)
                }
                None => *point == path && hides_files(point, &path),
            };
            if hides_data {
                let remedy = match path.starts_with(point) {
                    true => USE_VISIBLE,
                    false => "and move these files onto it before you mount it again",
                };
                let point = point.display();
                return Err(format!(
                    "the disk at `{point}` hides files of the volume, and has no copy of them; unmount it with `umount {point}`, {remedy}"
                ));
            }
        }
        match recorded.and_then(|recorded| Loss::at(self, location, &recorded)) {
            // The comparison with the hidden files has shown that this one is complete.
            Some(Loss::OtherDisk) if is_complete_copy => Ok(()),
            Some(loss) => {
                let (what, remedy) = loss.describe();
                Err(format!("`{}` {what}; {remedy}, {GIVE_UP}", path.display()))
            }
            None => Ok(()),
        }
    }

    /// If a mount covers the recorded directory, returns whether `path` shows no complete copy of it.
    fn hides_recorded(&self, point: &Path, path: &Path, recorded: &Directory) -> Option<bool> {
        let is_recorded_disk = point == Path::new(&recorded.disk) && point.parent().is_some();
        let disks = || mount_points().into_iter().filter(|other| other == point);
        // Two disks at one mount point hide the lower one even from `Hidden`.
        if is_recorded_disk && disks().count() > 1 {
            return Some(true);
        }
        let Ok(hidden) = Hidden::open(point, path) else {
            // In rootless mode, the kernel may not show what a mount hides.
            return (point == path && !is_recorded_disk).then_some(true);
        };
        let found = self.identify(&Location::Host(hidden.path.display().to_string()));
        matches!(found, Ok(Some(found)) if is_same(recorded, &found))
            .then(|| !is_copied(&hidden.path, path).unwrap_or(false))
    }

    /// Returns a mount point that keeps the directory of a volume from being replaced.
    pub(crate) fn mount_in_volume(&self, name: &str) -> Option<PathBuf> {
        let directory = real_path(&self.0.path().join(name));
        mount_points()
            .into_iter()
            .find(|point| point.starts_with(&directory))
    }

    /// Unmounts the disks in a volume, so that its removal leaves their files alone.
    pub(super) fn unmount_disks_in(&self, name: &str) -> images::Result<()> {
        let location = Location::Volume(VolumeName(name.to_owned()), String::new());
        let path = real_path(&self.path(&location));
        let mut points = mount_points();
        points.retain(|point| point.starts_with(&path));
        // The mounts inside of a volume's `device` go with it.
        if points.contains(&path) {
            points = vec![path.clone()];
        }
        let detached = points
            .iter()
            .rev()
            .try_for_each(|point| device::detach(point));
        detached.map_err(|source| images::Error::File {
            doing: "cannot unmount a disk in",
            path,
            source,
        })
    }
}

/// Returns the mount points of the host, except the triggers of an automounter, which lie below the real mounts.
fn mount_points() -> Vec<PathBuf> {
    let mounts = host_ops::mounts::list().into_iter().flatten();
    let mounts = mounts.filter(|mount| mount.fs_type != "autofs");
    mounts.map(|mount| mount.mount_point).collect()
}

/// Resolves the links above a path. The path itself may be on a file server that is down.
fn real_path(path: &Path) -> PathBuf {
    let resolve = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    resolve().unwrap_or_else(|| path.to_owned())
}

/// Returns whether a mount is known to hide files at `path`, of which it has no copy.
fn hides_files(point: &Path, path: &Path) -> bool {
    Hidden::open(point, path).is_ok_and(|hidden| !is_copied(&hidden.path, path).unwrap_or(false))
}

/// What a path would lead to without a mount.
struct Hidden {
    /// Valid as long as `_tree` is open.
    path: PathBuf,
    _tree: OwnedFd,
}

impl Hidden {
    fn open(point: &Path, path: &Path) -> io::Result<Self> {
        let parent = point.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let below = path.strip_prefix(parent).map_err(io::Error::other)?;
        // A clone that is not recursive has none of the mounts below its top.
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let tree = open_tree(rustix::fs::CWD, parent, flags)?;
        let path = Path::new(&format!("/proc/self/fd/{}", tree.as_raw_fd())).join(below);
        Ok(Self { path, _tree: tree })
    }
}

/// Returns whether each regular file in `original` is also in `copy`.
fn is_copied(original: &Path, copy: &Path) -> io::Result<bool> {
    let mut unvisited = vec![(original.to_owned(), copy.to_owned())];
    while let Some((original, copy)) = unvisited.pop() {
        let found = match original.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found?,
        };
        if found.is_dir() {
            for entry in fs::read_dir(&original)? {
                let entry = entry?;
                unvisited.push((entry.path(), copy.join(entry.file_name())));
            }
        } else if found.is_file() && !is_same_file(&original, &found, &copy)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_same_file(original: &Path, found: &fs::Metadata, copy: &Path) -> io::Result<bool> {
    let Ok(other) = copy.symlink_metadata() else {
        return Ok(false);
    };
    if !other.is_file() || other.len() != found.len() {
        return Ok(false);
    }
    // `cp -a` and `rsync -a` keep the time, which spares reading a large volume.
    if (other.mtime(), other.mtime_nsec()) == (found.mtime(), found.mtime_nsec()) {
        return Ok(true);
    }
    let (mut original, mut copy) = (BufReader::new(File::open(original)?), File::open(copy)?);
    let mut buffer = Vec::new();
    while let part @ [_, ..] = original.fill_buf()? {
        buffer.resize(part.len(), 0);
        copy.read_exact(&mut buffer)?;
        if buffer != part {
            return Ok(false);
        }
        original.consume(buffer.len());
    }
    Ok(true)
}
