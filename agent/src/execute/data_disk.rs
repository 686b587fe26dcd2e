//! Inspects mounted directories, and stores their records.
//!
//! Each record is one file: beside `_data` for a volume, and in `mounts` in the data directory for a host path.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use cluster::Directory;
use cluster::jobs::Location;
use host_ops::mounts::mount_point;
use images::volume::Volumes;

use super::{ActionResult, Tools};
use crate::core::{CheckData, DataDisk, DataRecord, Outcome, RecordData};
use crate::limits::{DISK_RESPONSE, EMPTY_DIRECTORIES, MOUNT_RECORDS};

/// The value of `f_type` for tmpfs, from statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

impl Tools {
    pub(super) async fn check_data(&self, check: CheckData) -> ActionResult {
        self.on_disk(move |volumes| Ok(check.perform(&mut HostDisk(volumes))))
            .await?
    }

    /// A file server that is down must not delay the task's next step.
    pub(super) async fn record_data(&self, request: RecordData) -> Outcome {
        let work = self.on_disk(move |volumes| Ok(request.perform(&mut HostDisk(volumes))));
        match tokio::time::timeout(DISK_RESPONSE, work).await {
            Ok(Ok(outcome)) => outcome,
            _ => Outcome::Done,
        }
    }
}

/// The file systems of this machine.
pub(crate) struct HostDisk(pub(crate) Volumes);

impl HostDisk {
    pub(super) fn path(&self, location: &Location) -> PathBuf {
        let path = match location {
            Location::Host(path) => PathBuf::from(path),
            Location::Volume(name, inner) => self
                .0
                .path()
                .join(&name.0)
                .join("_data")
                .join(inner.trim_matches('/')),
        };
        path.components().collect()
    }

    fn record_file(&self, location: &Location) -> Option<PathBuf> {
        let (directory, key) = match location {
            Location::Host(path) => (self.host_records(), path.clone()),
            // An import gives a volume other data, and a new id.
            Location::Volume(name, inner) => {
                let id = self.0.identify(&name.0, None).ok()??.id?;
                (self.0.path().join(&name.0), format!("{id}/{inner}"))
            }
        };
        let hash = cluster::stable_hash(key.trim_end_matches('/').bytes());
        Some(directory.join(format!("mount-{hash:016x}.json")))
    }

    /// Records a directory that a restore has put in place. It is empty if a dump is about to fill it.
    pub(crate) fn record_restored(&mut self, location: &Location) {
        let directory = self
            .identify(location)
            .ok()
            .flatten()
            .filter(|_| !self.is_empty(location));
        self.set_record(
            location,
            &directory.map_or(DataRecord::Empty, DataRecord::Data),
        );
    }

    fn host_records(&self) -> PathBuf {
        self.0.path().with_file_name("mounts")
    }

    /// Removes the oldest records of host paths beyond their limit. Running containers get theirs back.
    pub(super) fn limit_records(&self) {
        host_ops::file::remove_unfinished(&self.host_records());
        let files = fs::read_dir(self.host_records()).into_iter().flatten();
        let mut files = Vec::from_iter(files.flatten());
        if let Some(surplus) = files.len().checked_sub(MOUNT_RECORDS) {
            files.sort_by_cached_key(|file| file.metadata().and_then(|file| file.accessed()).ok());
            for file in &files[..surplus] {
                let _ = fs::remove_file(file.path());
            }
        }
    }
}

impl DataDisk for HostDisk {
    fn identify(&self, location: &Location) -> io::Result<Option<Directory>> {
        let path = self.path(location);
        let metadata = match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };
        let age = metadata
            .created()
            .ok()
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok(Some(Directory {
            inode: metadata.ino(),
            created_ns: age.and_then(|age| age.as_nanos().try_into().ok()),
            disk: mount_point(&path).display().to_string(),
        }))
    }

    /// Subdirectories do not count, because other containers' mounts create them.
    fn is_empty(&self, location: &Location) -> bool {
        let mut unread = vec![self.path(location)];
        let mut count = 0;
        while let Some(directory) = unread.pop() {
            let Ok(entries) = fs::read_dir(directory) else {
                return false;
            };
            for entry in entries
                .flatten()
                .filter(|entry| entry.file_name() != "lost+found")
            {
                count += 1;
                if count > EMPTY_DIRECTORIES || !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    return false;
                }
                unread.push(entry.path());
            }
        }
        true
    }

    fn is_ram_disk(&self, location: &Location) -> bool {
        let path = self.path(location);
        mount_point(&path) == path
            && rustix::fs::statfs(&path).is_ok_and(|disk| disk.f_type == TMPFS_MAGIC)
    }

    fn is_mounted(&self, disk: &str) -> bool {
        mount_point(Path::new(disk)) == Path::new(disk)
    }

    fn create(&mut self, location: &Location) {
        let _ = fs::create_dir_all(self.path(location));
    }

    fn record(&self, location: &Location) -> Option<DataRecord> {
        serde_json::from_slice(&fs::read(self.record_file(location)?).ok()?).ok()
    }

    /// A full disk must not keep containers from starting, so errors are only logged.
    fn set_record(&mut self, location: &Location, record: &DataRecord) {
        let Some(file) = self.record_file(location) else {
            return;
        };
        // A power cut cannot take away the disk of the record itself, so most starts need not wait for a sync.
        let is_durable = matches!(record, DataRecord::Data(directory) if mount_point(&file) != Path::new(&directory.disk));
        let write = || {
            if let Location::Host(_) = location {
                fs::create_dir_all(self.host_records())?;
            }
            host_ops::file::replace_with(&file, &serde_json::to_vec(record)?, 0o600, is_durable)
        };
        if let Err(error) = write() {
            tracing::warn!("cannot write `{}`: {error}", file.display());
        }
    }
}
