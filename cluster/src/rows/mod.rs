//! The state as rows: one for each object, with a key and a value in JSON. The log, disks, snapshots and backups hold
//! rows.
//!
//! Each service spec has a row under its hash, and other rows contain only that hash. The row `head` contains a
//! checksum of all others.
//!
//! Invariant: equal states have equal rows, whichever changes have led to them.

mod events;
mod read;
mod table;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::read::RowsError;
pub use self::table::Table;
use crate::{
    ClusterVersion, History, NetworkName, NodeId, Service, ServiceKey, ServiceSpec, SpecId,
    StackName, TaskId, Timestamp, Version, VolumeName, json,
};

/// A sequence of rows. Each key and each value follows its length: four bytes, little-endian. In a sequence of changes,
/// an empty value removes its row, and later rows replace earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows(pub Vec<u8>);

impl Rows {
    /// Appends a row.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            let length =
                u32::try_from(part.len()).expect("the limits keep each object below 4 GiB");
            self.0.extend_from_slice(&length.to_le_bytes());
            self.0.extend_from_slice(part);
        }
    }

    /// Returns the keys and values. Ends before an incomplete row.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.0.as_slice();
        let mut next = move || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            rest.split_off(..u32::from_le_bytes(*length) as usize)
        };
        std::iter::from_fn(move || Some((next()?, next()?)))
    }

    /// Returns the release that has written the rows of a whole state, unless it is a later one than this program.
    pub(crate) fn release(&self) -> Result<ClusterVersion, RowsError> {
        let release = match self.get(&json(&Key::Release)) {
            Some(value) => serde_json::from_slice(value)?,
            None => ClusterVersion::FIRST,
        };
        release.check_known()?;
        Ok(release)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.iter().find(|row| row.0 == key).map(|row| row.1)
    }

    /// Returns the rows after these changes, in the order of their keys.
    #[must_use]
    pub fn with(&self, changes: &Self) -> Self {
        let all: BTreeMap<_, _> = self.iter().chain(changes.iter()).collect();
        let mut rows = Self::default();
        for (key, value) in all.into_iter().filter(|(_, value)| !value.is_empty()) {
            rows.push(key, value);
        }
        rows
    }
}

/// The checksums of the rows that a state was built from, and the specs that they refer to.
#[derive(Clone, Debug, Default)]
pub struct KnownRows {
    rows: BTreeMap<Box<[u8]>, KnownRow>,
    specs: BTreeMap<SpecId, KnownSpec>,
    /// The sum of all checksums, which does not depend on their order.
    sum: u64,
}

#[derive(Clone, Debug)]
struct KnownRow {
    checksum: u64,
    specs: Box<[SpecId]>,
}

#[derive(Clone, Debug)]
struct KnownSpec {
    spec: Arc<ServiceSpec>,
    references: usize,
}

impl KnownRows {
    /// Returns the checksum of all rows.
    #[must_use]
    pub fn checksum(&self) -> u64 {
        self.sum
    }

    /// Returns the checksum of a row, or 0 if it does not exist.
    fn checksum_of(&self, key: &[u8]) -> u64 {
        self.rows.get(key).map_or(0, |row| row.checksum)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Key {
    Head,
    /// See [`Rows::release`]. orc 0.1 lacks this row, and quotes its name when it refuses the rows.
    #[serde(rename = "needs_newer_orc")]
    Release,
    Counters,
    Cluster,
    Spec(SpecId),
    /// A stack without its services.
    Stack(StackName),
    Service(ServiceKey),
    History(StackName),
    /// A source without its stacks. The rows of releases up to 0.5 include them.
    Source(String),
    Followed(String, StackName),
    Task(TaskId),
    Node(NodeId),
    Network(NetworkName),
    Volume(VolumeName),
    File(String),
    Homes(StackName),
    Store(NodeId),
    TokenLabels(String),
    Trust(String),
    Routing,
    Certificate(String),
    Job(crate::jobs::JobKey),
    Target(String),
    Rollback(StackName),
    VolumeIds(VolumeName),
    RestoredSite,
    User(String),
    Login(String),
    Dashboard,
    AuditEntry(u64),
    Facts(TaskId),
    Detection,
    Rights(StackName),
    VolumeMarks(VolumeName),
    Request(u64),
    Notification(crate::notifications::RecordKey),
}

#[derive(Serialize, Deserialize)]
struct Counters {
    index: Version,
    salt: u64,
    task_count: u64,
    #[serde(default)]
    changed_at: Timestamp,
    #[serde(default)]
    cluster_version: ClusterVersion,
}

/// An object with several specs. Its row has their hashes, followed by the object with empty specs.
trait HasSpecs {
    fn specs_mut(&mut self) -> impl Iterator<Item = &mut Arc<ServiceSpec>>;
}

impl HasSpecs for Service {
    fn specs_mut(&mut self) -> impl Iterator<Item = &mut Arc<ServiceSpec>> {
        let previous = self.update.as_mut().map(|update| &mut update.previous_spec);
        let former = self.former.as_mut().map(|former| &mut former.spec);
        [&mut self.spec].into_iter().chain(previous).chain(former)
    }
}

impl HasSpecs for History {
    fn specs_mut(&mut self) -> impl Iterator<Item = &mut Arc<ServiceSpec>> {
        self.specs.values_mut()
    }
}

/// Returns the checksum of a row. A removed row has the checksum 0.
fn checksum(key: &[u8], value: &[u8]) -> u64 {
    if value.is_empty() {
        return 0;
    }
    let digest = Sha256::new()
        .chain_update(key)
        .chain_update(value)
        .finalize();
    u64::from_le_bytes(std::array::from_fn(|index| digest[index]))
}
