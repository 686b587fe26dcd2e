//! Inspects mounted directories, and stores their records.
//!
//! Each record is one file: beside `_data` for a volume, and in `mounts` in the data directory for a host path.

use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use cluster::jobs::Location;
use cluster::{Contents, Directory};
use host_ops::mounts::{file_system, mount_point};
use images::volume::Volumes;

use super::{ActionResult, Tools, survey};
use crate::core::{CheckData, DataDisk, DataRecord, Outcome, RecordData, Recorded, is_same};
use crate::limits::{DISK_RESPONSE, EMPTY_DIRECTORIES, MOUNT_RECORDS};

/// Stands for the disk of a volume's record, which moves with the volume. Releases before 0.6 read it as the root.
const BESIDE_RECORD: &str = "/.";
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
            &directory.map_or(DataRecord::Empty, |found| DataRecord::Data(found.into())),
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

pub(super) fn identify(path: &Path) -> io::Result<Option<Directory>> {
    let metadata = match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        metadata => metadata?,
    };
    let created = metadata.created().ok();
    let age = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let disk_id = rustix::fs::statvfs(path).ok().map(|disk| disk.f_fsid);
    Ok(Some(Directory {
        inode: metadata.ino(),
        created_ns: age.and_then(|age| age.as_nanos().try_into().ok()),
        disk: mount_point(path).display().to_string(),
        disk_id: disk_id.filter(|id| *id != 0),
    }))
}

impl DataDisk for HostDisk {
    fn identify(&self, location: &Location) -> io::Result<Option<Directory>> {
        let path = self.path(location);
        let found = identify(&path);
        // Each start and backup asks this first. In this order, a disk cannot appear in between unnoticed.
        if let Location::Host(_) = location {
            self.0.continue_restores();
        }
        found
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
                .filter(|entry| survey::is_data(&entry.file_name()))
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

    fn contents(&self, location: &Location) -> Contents {
        Contents {
            names: survey::names(&self.path(location)),
            changed_at_ms: api::now_ms(),
        }
    }

    fn has_copy(&self, location: &Location, of: &Contents) -> bool {
        !self.is_empty(location)
            && survey::Survey::of(&self.path(location))
                .contents
                .is_copy_of(of)
    }

    fn is_deleted(&self, location: &Location, old: &Directory) -> bool {
        let path = self.path(location);
        let is_on_its_disk =
            |path: &Path| matches!(identify(path), Ok(Some(found)) if found.is_on_disk_of(old));
        let Some(parent) = path.parent().filter(|parent| is_on_its_disk(parent)) else {
            return false;
        };
        // Otherwise it was only renamed.
        let is_other = |entry: fs::DirEntry| {
            entry.ino() != old.inode
                || !matches!(identify(&entry.path()), Ok(Some(found)) if is_same(old, &found))
        };
        (!path.exists() && !path.is_symlink() || is_on_its_disk(&path))
            && fs::read_dir(parent).is_ok_and(|entries| entries.flatten().all(is_other))
    }

    fn is_ram_disk(&self, location: &Location) -> bool {
        let path = self.path(location);
        file_system(&path) == path
            && rustix::fs::statfs(&path).is_ok_and(|disk| disk.f_type == TMPFS_MAGIC)
    }

    fn is_mounted(&self, disk: &str) -> bool {
        mount_point(Path::new(disk)) == Path::new(disk)
    }

    fn create(&mut self, location: &Location) {
        let _ = fs::create_dir_all(self.path(location));
    }

    fn record(&self, location: &Location) -> Option<DataRecord> {
        let file = self.record_file(location)?;
        let mut record = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
        if let DataRecord::Data(Recorded { directory, .. }) = &mut record
            && directory.disk == BESIDE_RECORD
        {
            let own = identify(&file).ok()??;
            (directory.disk, directory.disk_id) = (own.disk, own.disk_id);
        }
        Some(record)
    }

    /// A full disk must not keep containers from starting, so errors are only logged.
    fn set_record(&mut self, location: &Location, record: &DataRecord) {
        let Some(file) = self.record_file(location) else {
            return;
        };
        let (mut record, mut is_durable) = (record.clone(), false);
        if let DataRecord::Data(Recorded { directory, .. }) = &mut record {
            // A power cut cannot take away the disk of the record itself, so most starts need not wait for a sync.
            is_durable = mount_point(&file) != Path::new(&directory.disk);
            if !is_durable && matches!(location, Location::Volume(..)) {
                BESIDE_RECORD.clone_into(&mut directory.disk);
            }
        }
        let write = || {
            if let Location::Host(_) = location {
                fs::create_dir_all(self.host_records())?;
            }
            host_ops::file::replace_with(&file, &serde_json::to_vec(&record)?, 0o600, is_durable)
        };
        if let Err(error) = write() {
            tracing::warn!("cannot write `{}`: {error}", file.display());
        }
    }
}
