//! Decides whether the mounts of a container still lead to their data.
//!
//! A mount has lost its data if its directory had files, and is now missing, or is a different directory without
//! files. So an application can empty its own directory, and a user can replace it with a copy.

use cluster::jobs::Location;
use cluster::{Consent, Directory, Place};
use serde::{Deserialize, Serialize};

use super::{Failure, FailureKind, Outcome};

/// A mount whose files outlive the container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DataMount {
    /// Its path in the container.
    pub(super) target: String,
    /// Its name in messages and commands.
    pub(super) place: Place,
    pub(super) location: Location,
    pub(super) is_database: bool,
    /// Whether all nodes see the same files.
    pub(super) is_shared: bool,
    /// The key under which the managers keep a copy of its record, if they do.
    pub(super) key: Option<String>,
}

/// What a node remembers about a mounted location.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataRecord {
    /// It was empty when its last container exited, or a user has given up its data.
    Empty,
    /// This directory has files, or a container may be writing some.
    Data(Directory),
}

/// The file systems of a node. All methods block.
pub trait DataDisk {
    /// Returns the directory or file at a location, or `None` if nothing is there.
    ///
    /// # Errors
    /// The location cannot be read.
    fn identify(&self, location: &Location) -> std::io::Result<Option<Directory>>;
    /// Returns whether a location is known to be a directory without files.
    fn is_empty(&self, location: &Location) -> bool;
    /// Returns whether a location is the top of a file system in memory.
    fn is_ram_disk(&self, location: &Location) -> bool;
    /// Returns whether a file system is mounted at a path.
    fn is_mounted(&self, disk: &str) -> bool;
    /// Creates the directory at a location if it can. The start reports a failure.
    fn create(&mut self, location: &Location);
    /// Reads the record of a location.
    fn record(&self, location: &Location) -> Option<DataRecord>;
    /// Replaces the record of a location.
    fn set_record(&mut self, location: &Location, record: &DataRecord);
}

/// What has happened to the data of a mount.
enum Loss {
    Replaced,
    Vanished,
    /// Nothing is mounted at the former mount point of its file system.
    Unmounted(String),
}

/// Ends the warning about an accepted loss.
pub(super) const STARTED_WITHOUT: &str = "so the container started without that data";

impl Loss {
    /// Compares a location with the directory that had its data.
    fn at(disk: &impl DataDisk, location: &Location, old: &Directory) -> Option<Self> {
        // The start reports a path that cannot be read.
        match disk.identify(location).ok()? {
            Some(new) if is_same(old, &new) || !disk.is_empty(location) => None,
            _ if !disk.is_mounted(&old.disk) => Some(Self::Unmounted(old.disk.clone())),
            Some(_) => Some(Self::Replaced),
            None => Some(Self::Vanished),
        }
    }
}

/// Returns the mount point of the disk with a location's data, if that disk is not mounted.
pub(crate) fn missing_disk(disk: &impl DataDisk, location: &Location) -> Option<String> {
    let DataRecord::Data(old) = disk.record(location)? else {
        return None;
    };
    matches!(Loss::at(disk, location, &old)?, Loss::Unmounted(_)).then_some(old.disk)
}

impl DataMount {
    fn loss(&self, disk: &impl DataDisk, old: &Directory) -> Option<Loss> {
        match Loss::at(disk, &self.location, old)? {
            Loss::Replaced if !self.is_database && disk.is_ram_disk(&self.location) => None,
            loss => Some(loss),
        }
    }

    /// Records the directory that a container is about to start with, if another one is recorded.
    fn record_replacement(&self, disk: &mut impl DataDisk) {
        if let Some(DataRecord::Data(old)) = disk.record(&self.location)
            && let Ok(Some(new)) = disk.identify(&self.location)
            && !is_same(&old, &new)
        {
            disk.set_record(&self.location, &DataRecord::Data(new));
        }
    }

    fn describe(&self, loss: &Loss) -> String {
        let what = match loss {
            Loss::Replaced => "has been replaced by an empty directory",
            Loss::Vanished => "has vanished",
            Loss::Unmounted(disk) => {
                &format!("lacks its data, because no disk is mounted at `{disk}`")
            }
        };
        self.place.describe_loss(&self.target, what)
    }

    fn refusal(&self, loss: &Loss) -> Failure {
        let remedy = match loss {
            Loss::Replaced => "put the data back",
            Loss::Vanished => "put it back, run `orc up -d` if the project has moved",
            Loss::Unmounted(_) => "mount the disk",
        };
        let (cause, command) = (self.describe(loss), self.place.forget_command());
        Failure {
            message: format!("{cause}; {remedy}, or start empty with `{command}`"),
            kind: FailureKind::Transient,
        }
    }
}

/// A file server may know a creation time that its clients do not.
pub(crate) fn is_same(old: &Directory, new: &Directory) -> bool {
    let times = old.created_ns.zip(new.created_ns);
    old.inode == new.inode && times.is_none_or(|(old, new)| old == new)
}

/// The arguments of [`super::Action::CheckData`].
#[derive(Clone, Debug, PartialEq)]
pub struct CheckData {
    pub(super) mounts: Vec<DataMount>,
    /// `None` if the managers record no consent for the service.
    pub(super) orders: Option<cluster::DataCheck>,
    /// Whether the container has run before.
    pub(super) has_run: bool,
}

impl CheckData {
    /// Checks the mounts, records the directories that replace others, and forgets the data whose loss is accepted.
    ///
    /// # Errors
    /// The container must not start.
    pub fn perform(&self, disk: &mut impl DataDisk) -> Result<Outcome, Failure> {
        let mut warnings = Vec::new();
        for mount in &self.mounts {
            let Some(loss) = self.loss(disk, mount) else {
                mount.record_replacement(disk);
                continue;
            };
            if !self.accepts(&mount.place, &loss) {
                return Err(mount.refusal(&loss));
            }
            disk.set_record(&mount.location, &DataRecord::Empty);
            // The start creates no directory on a node that `orc up` did not run on.
            if matches!(
                self.orders
                    .as_ref()
                    .and_then(|orders| orders.consent.as_ref()),
                Some(Consent::Forget(Place::Host(_)))
            ) {
                disk.create(&mount.location);
            }
            warnings.push(format!("{}, {STARTED_WITHOUT}", mount.describe(&loss)));
        }
        Ok(match warnings.is_empty() {
            true => Outcome::Done,
            false => Outcome::Warning(warnings.join("; ")),
        })
    }

    fn loss(&self, disk: &impl DataDisk, mount: &DataMount) -> Option<Loss> {
        let shared = self
            .orders
            .as_ref()
            .and_then(|orders| orders.shared.get(mount.key.as_ref()?));
        match (&disk.record(&mount.location), shared) {
            (Some(DataRecord::Empty), _) => None,
            (Some(DataRecord::Data(old)), _) | (None, Some(old)) => mount.loss(disk, old),
            // Releases before 0.5 kept no records.
            (None, None) => {
                let was_there = self.has_run && mount.place.is_on_host();
                (was_there && matches!(disk.identify(&mount.location), Ok(None)))
                    .then_some(Loss::Vanished)
            }
        }
    }

    fn accepts(&self, place: &Place, loss: &Loss) -> bool {
        let Some(orders) = &self.orders else {
            return !self.has_run || matches!(loss, Loss::Replaced);
        };
        match (&orders.consent, loss) {
            (Some(Consent::Forget(forgotten)), _) => forgotten.contains(place),
            (Some(Consent::Up), Loss::Replaced | Loss::Vanished)
            | (Some(Consent::Start), Loss::Replaced) => true,
            _ => false,
        }
    }
}

/// The arguments of [`super::Action::RecordData`].
#[derive(Clone, Debug, PartialEq)]
pub struct RecordData {
    pub(super) mounts: Vec<DataMount>,
    /// Whether a running container has them. They count as having data then, because the power can fail at any time.
    pub(super) is_in_use: bool,
}

impl RecordData {
    /// Records the directories of the mounts. Only [`CheckData`] lets another directory take the place of a recorded one.
    pub fn perform(&self, disk: &mut impl DataDisk) -> Outcome {
        let mut shared = Vec::new();
        for mount in &self.mounts {
            let old = disk.record(&mount.location);
            let Ok(Some(directory)) = disk.identify(&mount.location) else {
                continue;
            };
            // A container keeps the directory that it started with, even if its path now leads to another one.
            if matches!(&old, Some(DataRecord::Data(old)) if !is_same(old, &directory)) {
                continue;
            }
            if let Some(key) = mount.key.as_ref().filter(|_| self.is_in_use) {
                shared.push((key.clone(), directory.clone()));
            }
            // Other nodes may still write to shared storage.
            let new = match self.is_in_use || mount.is_shared || !disk.is_empty(&mount.location) {
                true => DataRecord::Data(directory),
                false => DataRecord::Empty,
            };
            if old.as_ref() != Some(&new) {
                disk.set_record(&mount.location, &new);
            }
        }
        match shared.is_empty() {
            true => Outcome::Done,
            false => Outcome::Shared(shared),
        }
    }
}
