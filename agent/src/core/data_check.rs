//! Decides whether the mounts of a container still lead to their data.
//!
//! A node has one record of each mounted directory. A container starts on that directory, on files that a user has put
//! in its place on the same disk, or on a copy that was made after the last container had exited. Each mount of the host
//! counts as a disk.

use cluster::jobs::Location;
use cluster::{Consent, Contents, Directory, Place, StackName};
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
    Data(Recorded),
}

/// A directory with data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Recorded {
    #[serde(flatten)]
    pub directory: Directory,
    /// Set if it had files before the first container started at this time. Those are not a container's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_at_ms: Option<u64>,
    /// Whether a database server has used it.
    #[serde(default, skip_serializing_if = "cluster::is_default")]
    pub is_database: bool,
    /// Its files when the last container exited; `None` while one may write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_rest: Option<Contents>,
}

impl From<Directory> for Recorded {
    fn from(directory: Directory) -> Self {
        Self {
            directory,
            is_database: false,
            found_at_ms: None,
            at_rest: None,
        }
    }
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
    /// Returns the names at the top of a location, as of now.
    fn contents(&self, location: &Location) -> Contents;
    /// Returns whether a location has a copy of these contents.
    fn has_copy(&self, location: &Location, of: &Contents) -> bool;
    /// Returns whether a directory was deleted from its parent, which is still there. It may have been created again.
    fn is_deleted(&self, location: &Location, old: &Directory) -> bool;
    /// Returns whether a location is the top of a file system in memory.
    fn is_ram_disk(&self, location: &Location) -> bool;
    /// Returns whether a disk is mounted at a path.
    fn is_mounted(&self, disk: &str) -> bool;
    /// Creates the directory at a location if it can. The start reports a failure.
    fn create(&mut self, location: &Location);
    /// Reads the record of a location.
    fn record(&self, location: &Location) -> Option<DataRecord>;
    /// Replaces the record of a location.
    fn set_record(&mut self, location: &Location, record: &DataRecord);
}

/// What has happened to the data of a mount.
pub(crate) enum Loss {
    Replaced,
    Vanished,
    /// Nothing is mounted at the former mount point of its disk.
    Unmounted(String),
    /// Another disk has files there, which are no current copy.
    OtherDisk,
}

/// Ends the warning about an accepted loss.
pub(super) const STARTED_WITHOUT: &str = "so the container started without that data";

impl Loss {
    /// Compares a location with the directory that had its data. This precedes each start, backup, export and move.
    pub(crate) fn at(
        disk: &impl DataDisk,
        location: &Location,
        recorded: &Recorded,
    ) -> Option<Self> {
        let old = &recorded.directory;
        let is_copied = || {
            (recorded.at_rest.as_ref()).is_some_and(|contents| disk.has_copy(location, contents))
        };
        // The start reports a path that cannot be read.
        match disk.identify(location).ok()? {
            Some(new) if is_same(old, &new) || is_copied() => None,
            _ if !disk.is_mounted(&old.disk) => Some(Self::Unmounted(old.disk.clone())),
            None => Some(Self::Vanished),
            Some(_) if disk.is_empty(location) => Some(Self::Replaced),
            Some(new) if new.is_on_disk_of(old) => None,
            Some(_) => Some(Self::OtherDisk),
        }
    }

    /// Returns what has happened to a place, and how to undo that.
    pub(crate) fn describe(&self) -> (String, &'static str) {
        let (what, remedy) = match self {
            Self::Replaced => (
                "has been replaced by an empty directory",
                "put the data back",
            ),
            Self::Vanished => ("has vanished", "put it back"),
            Self::Unmounted(disk) => {
                return (
                    format!("lacks its data, because no disk is mounted at `{disk}`"),
                    "mount the disk",
                );
            }
            Self::OtherDisk => (
                "is on another disk now, which has no current copy of its data",
                "correct the mount",
            ),
        };
        (what.to_owned(), remedy)
    }
}

/// Returns the mount point of the disk with a location's data, if that disk is not mounted.
pub(crate) fn missing_disk(disk: &impl DataDisk, location: &Location) -> Option<String> {
    let DataRecord::Data(old) = disk.record(location)? else {
        return None;
    };
    matches!(Loss::at(disk, location, &old)?, Loss::Unmounted(_)).then_some(old.directory.disk)
}

impl DataMount {
    fn loss(&self, disk: &impl DataDisk, old: &Recorded) -> Option<Loss> {
        match Loss::at(disk, &self.location, old)? {
            Loss::Replaced
                if !(self.is_database || old.is_database) && disk.is_ram_disk(&self.location) =>
            {
                None
            }
            loss => Some(loss),
        }
    }

    /// Returns whether a user has deleted the directory, so that waiting would not bring it back.
    fn is_deleted(&self, disk: &impl DataDisk) -> bool {
        let is_users = matches!(self.place, Place::Host(_) | Place::Checkout(..))
            && !self.is_database
            && !self.is_shared;
        matches!(disk.record(&self.location), Some(DataRecord::Data(old)) if is_users && !old.is_database && disk.is_deleted(&self.location, &old.directory))
    }

    /// Records the directory that a container is about to start with, unless that is recorded.
    fn record_found(&self, disk: &mut impl DataDisk) {
        let Ok(Some(directory)) = disk.identify(&self.location) else {
            return;
        };
        let new = match disk.record(&self.location) {
            Some(DataRecord::Data(old)) if !is_same(&old.directory, &directory) => Recorded {
                directory,
                at_rest: None,
                ..old
            },
            None if self.place.is_on_host() && !disk.is_empty(&self.location) => Recorded {
                found_at_ms: Some(disk.contents(&self.location).changed_at_ms),
                ..directory.into()
            },
            _ => return,
        };
        disk.set_record(&self.location, &DataRecord::Data(new));
    }

    fn describe(&self, loss: &Loss) -> String {
        self.place.describe_loss(&self.target, &loss.describe().0)
    }

    fn refusal(&self, loss: &Loss, stack: &StackName) -> Failure {
        let cause = self.describe(loss);
        let mut remedy = loss.describe().1.to_owned();
        if matches!((loss, &self.place), (Loss::Vanished, Place::Host(_))) {
            remedy = format!("{remedy}, {}", stack.moved_project_hint());
        }
        let command = self.place.forget_command();
        Failure {
            message: format!("{cause}; {remedy}, or start without that data with `{command}`"),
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
    pub(super) stack: StackName,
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
                mount.record_found(disk);
                continue;
            };
            if !self.accepts(&mount.place, &loss) && !mount.is_deleted(disk) {
                return Err(mount.refusal(&loss, &self.stack));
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
        warnings.sort();
        warnings.dedup();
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
            (Some(DataRecord::Data(old)), _) => mount.loss(disk, old),
            (None, Some(old)) => mount.loss(disk, &old.clone().into()),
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
            (Some(Consent::Up), Loss::Vanished) | (Some(_), Loss::Replaced | Loss::OtherDisk) => {
                true
            }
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
            let earlier = match &old {
                Some(DataRecord::Data(old)) if !is_same(&old.directory, &directory) => continue,
                Some(DataRecord::Data(old)) => old.clone(),
                _ => directory.clone().into(),
            };
            if let Some(key) = mount.key.as_ref().filter(|_| self.is_in_use) {
                shared.push((key.clone(), directory.clone()));
            }
            // Other nodes may still write to shared storage.
            let may_change = self.is_in_use || mount.is_shared;
            let new = match may_change || !disk.is_empty(&mount.location) {
                true => DataRecord::Data(Recorded {
                    directory,
                    found_at_ms: earlier.found_at_ms,
                    is_database: earlier.is_database || mount.is_database,
                    at_rest: (!may_change).then(|| disk.contents(&mount.location)),
                }),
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
