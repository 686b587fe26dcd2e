//! Measures the disks of the data directory and of writable mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::node::{DataDisk, DiskUsageReply};
use host_ops::file::disk_usage;
use host_ops::mounts::file_system;
use images::volume::TRASH;
use runtime::MountSource;
use rustix::fs::StatVfsMountFlags;
use tonic::Status;

use crate::NodeService;
use crate::limits::{DISK_RESPONSE, FASTEST_FILLING, FULL_DISK, ROOMY_DISK, TIGHT_DISK};

/// The size of a file system, and the part of it that is free. All are 0 if it cannot be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Its size in bytes.
    pub bytes: u64,
    /// The bytes that ordinary users can still write.
    pub free_bytes: u64,
    /// The number of files that it can hold; 0 if there is no such limit.
    pub inodes: u64,
    /// The number of files that can still be created.
    pub free_inodes: u64,
}

impl Space {
    /// Measures the file system that contains a directory.
    #[must_use]
    pub fn of(directory: &Path) -> Self {
        rustix::fs::statvfs(directory).map_or_else(
            |_| Self::default(),
            |disk| Self {
                bytes: disk.f_blocks * disk.f_frsize,
                free_bytes: disk.f_bavail * disk.f_frsize,
                inodes: disk.f_files,
                free_inodes: disk.f_favail,
            },
        )
    }

    /// Returns whether less is free than both a percentage and a number of bytes. The percentage alone would be too
    /// strict for a large disk. A file counts as 16 KiB.
    fn is_below(self, (percent, bytes): (u64, u64)) -> bool {
        self.free_bytes < self.threshold((percent, bytes))
            || self.free_inodes < (self.inodes / 100 * percent).min(bytes >> 14)
    }

    /// Checks that the disk would not be nearly full with these further bytes.
    pub(crate) fn check_room(self, bytes: u64) -> Result<(), String> {
        let afterwards = Self {
            free_bytes: self.free_bytes.saturating_sub(bytes),
            ..self
        };
        if !afterwards.is_full(false) {
            return Ok(());
        }
        Err(match bytes {
            0 => "the node's disk is nearly full".to_owned(),
            _ => format!(
                "{} more would fill the node's disk, which has {} left",
                api::size_text(bytes),
                api::size_text(self.free_bytes)
            ),
        })
    }

    /// Returns the bytes that the trash leaves free above the threshold of a nearly full disk.
    pub(crate) fn trash_margin(self) -> u64 {
        self.threshold(ROOMY_DISK) - self.threshold(FULL_DISK)
    }

    fn threshold(self, (percent, bytes): (u64, u64)) -> u64 {
        (self.bytes / 100 * percent).min(bytes)
    }

    /// Returns the least time in which containers could fill the disk.
    pub(crate) fn time_to_fill(self) -> Duration {
        let (bytes, inodes) = FASTEST_FILLING;
        let mut seconds = self.free_bytes / bytes;
        if self.inodes > 0 {
            seconds = seconds.min(self.free_inodes / inodes);
        }
        Duration::from_secs(seconds)
    }

    /// Returns whether the node should remove what it can get again.
    pub(crate) fn is_tight(self) -> bool {
        self.is_below(TIGHT_DISK)
    }

    /// Returns whether the disk is nearly full. A disk that `was_full` needs a margin, so that the state does not flicker.
    #[must_use]
    pub fn is_full(self, was_full: bool) -> bool {
        self.is_below(if was_full { ROOMY_DISK } else { FULL_DISK })
    }
}

impl NodeService {
    /// Measures the file systems with writable mounts by mount point, except the data directory's. Returns `None`
    /// if one of them does not respond.
    pub async fn data_disks(&self) -> Option<BTreeMap<String, Space>> {
        /// A file server that is down must block only one thread.
        static MEASURING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

        let containers = self.runtime.list().await.ok()?;
        let mounts = containers.into_iter().flat_map(|found| found.config.mounts);
        let paths = BTreeSet::from_iter(mounts.filter_map(|mount| match mount.source {
            _ if mount.read_only => None,
            MountSource::Bind { path, .. } | MountSource::Volume { path, .. } => Some(path),
            _ => None,
        }));
        let data_dir = self.data_dir.clone();
        let measurement = async {
            let turn = MEASURING.lock().await;
            let measure = move || (measure_disks(&paths, &data_dir), turn).0;
            host_ops::task::spawn_blocking(measure).await.ok()
        };
        tokio::time::timeout(DISK_RESPONSE, measurement)
            .await
            .ok()?
    }
}

fn measure_disks(paths: &BTreeSet<PathBuf>, data_dir: &Path) -> BTreeMap<String, Space> {
    let can_fill = |path: &&PathBuf| {
        (path.is_dir() || path.is_file())
            && rustix::fs::statvfs(*path).is_ok_and(|disk| {
                disk.f_blocks > 0 && !disk.f_flag.contains(StatVfsMountFlags::RDONLY)
            })
    };
    let mut disks =
        BTreeSet::from_iter(paths.iter().filter(can_fill).map(|path| file_system(path)));
    disks.remove(&file_system(data_dir));
    disks
        .iter()
        .map(|disk| (disk.display().to_string(), Space::of(disk)))
        .collect()
}

/// Measures the largest volumes by name, and the largest containers with their logs by id. Blocking.
pub(crate) fn largest(data_dir: &Path) -> BTreeMap<String, u64> {
    let mut sizes = BTreeMap::<String, u64>::new();
    for directory in ["volumes", "snapshots", "containers"] {
        for entry in std::fs::read_dir(data_dir.join(directory))
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name != TRASH {
                *sizes.entry(name).or_default() += disk_usage(&entry.path());
            }
        }
    }
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    sizes
        .into_iter()
        .take(crate::limits::LARGEST_REPORTED)
        .collect()
}

/// Returns the reply for `orc df`.
pub(crate) async fn usage(node: &NodeService) -> Result<DiskUsageReply, Status> {
    let disks = node.data_disks().await.into_iter().flatten();
    let disks = disks.map(|(mount_point, space)| DataDisk {
        mount_point,
        free: space.free_bytes,
        size: space.bytes,
        is_full: space.is_full(false),
    });
    tokio::task::block_in_place(|| add_up(node, disks.collect()))
}

/// Adds up the parts of the data directory. Blocking.
fn add_up(node: &NodeService, data_disks: Vec<DataDisk>) -> Result<DiskUsageReply, Status> {
    let (data, space) = (&node.data_dir, node.space());
    let disk_usage = host_ops::file::disk_usage_meter();
    let size = |name: &str| disk_usage(&data.join(name));
    let caches = node.builder.usage()?.bytes;
    let in_images = caches.saturating_sub(size("build/mounts"));
    let volumes = std::fs::read_dir(data.join("volumes"))
        .into_iter()
        .flatten()
        .flatten()
        .filter(|dir| dir.file_name() != TRASH);
    let volumes = Vec::from_iter(volumes.map(|own| {
        (
            own.file_name().to_string_lossy().into_owned(),
            disk_usage(&own.path()),
        )
    }));
    Ok(DiskUsageReply {
        data_disks,
        images: size("images").saturating_sub(in_images),
        volumes: volumes.iter().map(|(_, bytes)| bytes).sum(),
        each_volume: volumes.into_iter().collect(),
        trash: crate::trash::bytes(&node.volumes),
        containers: size("snapshots"),
        // The other files of a container are tiny.
        logs: size("containers") + size("logs") + size("build/logs"),
        caches: caches + size("build/received"),
        free: space.free_bytes,
        size: space.bytes,
        is_full: space.is_full(false),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_fills_up_by_its_share_or_by_its_bytes_or_by_its_inodes() {
        for (mib, free_mib, free_inodes, expect) in [
            (1_000, 200, 900, "roomy"),
            (1_000, 100, 900, "tight"),
            (1_000, 60, 900, "tight, stays full"),
            (1_000, 40, 900, "full"),
            (1_000, 900, 10, "full"),
            (1_000_000, 20_000, 900, "roomy"),
            (1_000_000, 5_000, 900, "tight"),
            (1_000_000, 1_000, 900, "full"),
        ] {
            let space = Space {
                bytes: mib << 20,
                free_bytes: free_mib << 20,
                inodes: 1_000,
                free_inodes,
            };
            let found = match (space.is_full(false), space.is_full(true), space.is_tight()) {
                (true, ..) => "full",
                (_, true, _) => "tight, stays full",
                (.., true) => "tight",
                _ => "roomy",
            };
            assert_eq!(found, expect, "{space:?}");
        }
        assert!(!Space::default().is_tight());
    }
}
