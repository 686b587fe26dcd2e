//! Builds a state from its rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::{DeserializeOwned, Error};
use serde_json::from_slice;

use super::{Counters, HasSpecs, Key, KnownRows, Rows, Table, checksum};
use crate::index::Index;
use crate::{ClusterVersion, NewerVersion, ServiceSpec, SpecId, State, Task, Touched, json};

/// The reason why rows do not form a state.
#[derive(Debug, thiserror::Error)]
pub enum RowsError {
    /// The checksum of all rows is wrong.
    #[error("rows of the state are damaged or missing")]
    Damaged,
    /// A later release wrote the rows.
    #[error(transparent)]
    Newer(#[from] NewerVersion),
    /// The rows are intact, but this program does not understand them.
    #[error("another version of orc wrote the state: {0}")]
    OtherVersion(#[from] serde_json::Error),
}

impl State {
    /// Builds a state from all its rows, in any order.
    ///
    /// # Errors
    /// The rows are damaged or incomplete, or another version of orc wrote them.
    pub fn from_rows(rows: &Rows) -> Result<(Self, KnownRows), RowsError> {
        let head_key = json(&Key::Head);
        let (head, others): (Vec<_>, Vec<_>) = rows.iter().partition(|(key, _)| *key == head_key);
        let sums: Vec<u64> = others
            .iter()
            .map(|(key, value)| checksum(key, value))
            .collect();
        if head
            != [(
                &*head_key,
                &*json(&sums.iter().copied().fold(0, u64::wrapping_add)),
            )]
        {
            return Err(RowsError::Damaged);
        }
        // The version comes first, because it explains why other rows cannot be read.
        let version_key = json(&Key::ClusterVersion);
        if let Some((_, value)) = others.iter().find(|(key, _)| *key == version_key) {
            from_slice::<ClusterVersion>(value)?.check_known()?;
        }
        let (mut reader, mut known, mut later) =
            (Reader::default(), KnownRows::default(), Vec::new());
        for ((bytes, value), sum) in others.into_iter().zip(sums) {
            match from_slice(bytes)? {
                // Other rows refer to these.
                key @ (Key::Spec(_) | Key::Stack(_)) => {
                    known.add(bytes, sum, reader.read(key, value)?)
                }
                key => later.push((bytes, sum, key, value)),
            }
        }
        for (bytes, sum, key, value) in later {
            known.add(bytes, sum, reader.read(key, value)?);
        }
        let mut state = reader.state;
        state.lookup = Index::of(&state);
        state.touched = Touched::everything(&state);
        Ok((state, known))
    }
}

impl<K: Ord + Clone, V: DeserializeOwned> Table<K, V> {
    fn read(&mut self, key: K, value: &[u8]) -> serde_json::Result<()> {
        self.unrecorded().insert(key, from_slice(value)?);
        Ok(())
    }
}

#[derive(Default)]
struct Reader {
    state: State,
    specs: BTreeMap<SpecId, Arc<ServiceSpec>>,
    /// The specs that the current row refers to.
    used: Vec<SpecId>,
}

impl Reader {
    /// Adds a row to the state. Returns the specs that it refers to.
    fn read(&mut self, key: Key, value: &[u8]) -> serde_json::Result<Vec<SpecId>> {
        let state = &mut self.state;
        match key {
            Key::Head => {}
            Key::ClusterVersion => state.cluster_version = from_slice(value)?,
            Key::Counters => {
                let Counters {
                    index,
                    salt,
                    task_count,
                } = from_slice(value)?;
                (state.index, state.salt, state.task_count) = (index, salt, task_count);
            }
            Key::Cluster => state.cluster = from_slice(value)?,
            Key::Spec(id) => _ = self.specs.insert(id, from_slice(value)?),
            Key::Stack(name) => state.stacks.read(name, value)?,
            Key::Source(name) => state.sources.read(name, value)?,
            Key::Node(id) => state.nodes.read(id, value)?,
            Key::Store(id) => state.stores.read(id, value)?,
            Key::Network(name) => state.networks.read(name, value)?,
            Key::Volume(name) => state.volumes.read(name, value)?,
            Key::Homes(name) => state.homes.read(name, value)?,
            Key::File(name) => state.files.read(name, value)?,
            Key::Trust(prefix) => state.trust.read(prefix, value)?,
            Key::Job(key) => state.jobs.read(key, value)?,
            Key::Target(name) => state.targets.read(name, value)?,
            Key::Rollback(name) => state.rollbacks.read(name, value)?,
            Key::VolumeIds(name) => state.volume_ids.read(name, value)?,
            Key::VolumeMarks(name) => state.volume_marks.read(name, value)?,
            Key::Certificate(host) => state.certificates.read(host, value)?,
            Key::TokenLabels(id) => state.token_labels.read(id, value)?,
            Key::User(name) => state.users.read(name, value)?,
            Key::Rights(name) => state.rights.read(name, value)?,
            Key::Login(hash) => state.logins.read(hash, value)?,
            Key::AuditEntry(number) => state.audit_log.read(number, value)?,
            Key::Facts(id) => state.facts.read(id, value)?,
            Key::RestoredSite => state.restored_site = from_slice(value)?,
            Key::Detection => state.detection = from_slice(value)?,
            Key::Routing => state.routing = from_slice(value)?,
            Key::Dashboard => state.dashboard = from_slice(value)?,
            Key::Service(key) => {
                let service = self.read_with_specs(value)?;
                let stack = self.state.stacks.unrecorded().get_mut(&key.stack);
                let stack =
                    stack.ok_or_else(|| Error::custom(format!("service {key} has no stack")))?;
                stack.services.unrecorded().insert(key.service, service);
            }
            Key::History(name) => {
                let history = self.read_with_specs(value)?;
                self.state.histories.unrecorded().insert(name, history);
            }
            Key::Task(id) => {
                let task: Task<SpecId> = from_slice(value)?;
                let spec = self.spec(&task.spec)?;
                self.state
                    .tasks
                    .unrecorded()
                    .insert(id, task.with_spec(spec));
            }
        }
        Ok(self.used.split_off(0))
    }

    fn read_with_specs<T: HasSpecs + DeserializeOwned>(
        &mut self,
        value: &[u8],
    ) -> serde_json::Result<T> {
        let (ids, mut object): (Vec<SpecId>, T) = from_slice(value)?;
        for (spec, id) in object.specs_mut().zip(&ids) {
            *spec = self.spec(id)?;
        }
        Ok(object)
    }

    fn spec(&mut self, id: &SpecId) -> serde_json::Result<Arc<ServiceSpec>> {
        let missing = || Error::custom(format!("spec {} is missing", id.0));
        let (id, spec) = self.specs.get_key_value(id).ok_or_else(missing)?;
        self.used.push(id.clone());
        Ok(spec.clone())
    }
}
