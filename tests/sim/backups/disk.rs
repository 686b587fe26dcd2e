//! The volumes and the data disk of a simulated machine, as the agent and the containers see them.

use agent::core::{DataDisk, DataRecord};
use cluster::jobs::Location;
use cluster::{Directory, TaskId, VolumeName};
use runtime::MountSource;

use crate::machine::{Machine, VolumeFiles};
use crate::rng::Rng;

/// The mount point of the data disk. Other paths of the host are not simulated.
pub(super) const DISK: &str = "/mnt/disk";
/// The image of a migration, followed by the number of its release.
pub(super) const MIGRATION: &str = "schema-job:r";

/// Returns the key in [`Machine::volumes`].
pub(super) fn name_of(location: &Location) -> &String {
    let (Location::Volume(VolumeName(name), _) | Location::Host(name)) = location;
    name
}

impl Machine {
    /// Creates the missing directories of a container that has started, and lets a migration change the database.
    pub(crate) fn use_data(&mut self, task: TaskId, rng: &mut Rng) {
        let release = self.containers[&task].config.image.split_once(MIGRATION);
        let release = release.map_or(0, |(_, number)| number.parse().expect("a number"));
        let users = Vec::from_iter(self.running().filter(|other| release > 0 || *other == task));
        for mount in users
            .iter()
            .flat_map(|user| &self.containers[user].config.mounts)
        {
            let files = match &mount.source {
                MountSource::Bind { path, .. } if path.starts_with(DISK) => Some(
                    self.volumes
                        .entry(path.display().to_string())
                        .or_insert(VolumeFiles::new(rng)),
                ),
                MountSource::Volume { path, .. } => path
                    .file_name()
                    .and_then(|name| self.volumes.get_mut(name.to_str()?)),
                _ => None,
            };
            if let Some(files) = files {
                files.schema = files.schema.max(release);
            }
        }
    }

    fn record_key(&self, location: &Location) -> Option<String> {
        match location {
            Location::Host(path) => Some(path.clone()),
            Location::Volume(name, _) => Some(format!("{name}/{}", self.volumes.get(&name.0)?.id)),
        }
    }
}

impl DataDisk for Machine {
    fn identify(&self, location: &Location) -> std::io::Result<Option<Directory>> {
        if matches!(location, Location::Host(path) if !path.starts_with(DISK)) {
            return Err(std::io::ErrorKind::Unsupported.into());
        }
        Ok(self.volumes.get(name_of(location)).map(|files| Directory {
            inode: files.inode,
            created_ns: None,
            disk: DISK.to_owned(),
            disk_id: None,
        }))
    }

    fn is_empty(&self, location: &Location) -> bool {
        self.volumes
            .get(name_of(location))
            .is_some_and(|files| files.rows.is_empty() && files.schema == 0)
    }

    fn contents(&self, _: &Location) -> cluster::Contents {
        cluster::Contents::default()
    }

    /// Nobody copies or deletes a directory here.
    fn has_copy(&self, _: &Location, _: &cluster::Contents) -> bool {
        false
    }

    fn is_deleted(&self, _: &Location, _: &Directory) -> bool {
        false
    }

    fn is_ram_disk(&self, _: &Location) -> bool {
        false
    }

    fn is_mounted(&self, _: &str) -> bool {
        !self.is_disk_missing
    }

    /// Here, every start creates missing directories.
    fn create(&mut self, _: &Location) {}

    fn record(&self, location: &Location) -> Option<DataRecord> {
        self.data_records.get(&self.record_key(location)?).cloned()
    }

    fn set_record(&mut self, location: &Location, record: &DataRecord) {
        let key = self.record_key(location);
        self.data_records
            .extend(key.map(|key| (key, record.clone())));
    }
}
