//! Builds a state from its rows, and keeps it up to date with the rows that change. No rule runs here.

use std::sync::Arc;

use serde::de::{DeserializeOwned, Error};
use serde_json::from_slice;

use super::{Counters, HasSpecs, Key, KnownRow, KnownRows, KnownSpec, Rows, Table, checksum};
use crate::{
    Event, NewerVersion, Service, ServiceKey, ServiceSpec, Source, SpecId, Stack, StackName, State,
    Task, TaskId, Touched, json,
};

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
    /// Builds a state from all its rows, in any order. The rows of an earlier release need [`State::migrate`] instead.
    ///
    /// # Errors
    /// The rows are damaged or incomplete, or another version of orc wrote them.
    pub fn from_rows(rows: &Rows) -> Result<(Self, KnownRows), RowsError> {
        let (mut state, mut known) = (Self::default(), KnownRows::default());
        known.read_changes(&mut state, rows)?;
        state.touched = Touched::everything(&state);
        Ok((state, known))
    }
}

/// A row with an intact checksum. An empty value removes it.
struct Row<'a> {
    key: &'a [u8],
    value: &'a [u8],
    checksum: u64,
}

impl KnownRows {
    /// Applies the result of [`KnownRows::changes`] to the state that these rows describe. Returns the changed objects.
    ///
    /// # Errors
    /// [`RowsError::Damaged`] means that the changes are damaged or belong to another state, and nothing was changed.
    pub fn read_changes(
        &mut self,
        state: &mut State,
        rows: &Rows,
    ) -> Result<Vec<Event>, RowsError> {
        let (changes, sum) = self.verify(rows)?;
        // The release comes first, because it explains why other rows cannot be read.
        rows.release()?;
        let mut parsed = Vec::with_capacity(changes.len());
        for row in changes {
            parsed.push((from_slice::<Key>(row.key)?, row));
        }
        parsed.sort_by_key(|(key, row)| position(key, row));

        self.sum = sum;
        let mut reader = Reader {
            state,
            known: self,
            used: Vec::new(),
            events: Vec::new(),
        };
        for (key, row) in parsed {
            reader.announce(&key);
            reader.read(key, row.value)?;
            reader.record(&row);
        }
        Ok(reader.into_events())
    }

    /// Returns the rows without their head, and the checksum of all rows after them.
    fn verify<'a>(&self, rows: &'a Rows) -> Result<(Vec<Row<'a>>, u64), RowsError> {
        let head_key = json(&Key::Head);
        let (mut changes, mut heads, mut sum) = (Vec::new(), Vec::new(), self.sum);
        for (key, value) in rows.iter() {
            if key == head_key {
                heads.push(value);
                continue;
            }
            let checksum = checksum(key, value);
            sum = sum.wrapping_sub(self.checksum_of(key));
            sum = sum.wrapping_add(checksum);
            changes.push(Row {
                key,
                value,
                checksum,
            });
        }
        match heads == [&*json(&sum)] {
            true => Ok((changes, sum)),
            false => Err(RowsError::Damaged),
        }
    }
}

/// Orders rows so that each one finds those that it refers to.
fn position(key: &Key, row: &Row<'_>) -> u8 {
    match key {
        Key::Spec(_) | Key::Stack(_) | Key::Source(_) if row.value.is_empty() => 4,
        Key::Spec(_) | Key::Stack(_) | Key::Source(_) => 0,
        Key::Service(_) => 1,
        Key::Task(_) => 2,
        _ => 3,
    }
}

fn parse<T: DeserializeOwned>(value: &[u8]) -> serde_json::Result<Option<T>> {
    (!value.is_empty()).then(|| from_slice(value)).transpose()
}

impl<K: Ord + Clone, V: DeserializeOwned> Table<K, V> {
    fn read(&mut self, key: K, value: &[u8]) -> serde_json::Result<()> {
        self.load(key, parse(value)?);
        Ok(())
    }
}

pub(super) struct Reader<'a> {
    pub(super) state: &'a mut State,
    known: &'a mut KnownRows,
    /// The specs that the current row refers to.
    used: Vec<SpecId>,
    pub(super) events: Vec<Event>,
}

impl Reader<'_> {
    fn read(&mut self, key: Key, value: &[u8]) -> serde_json::Result<()> {
        let state = &mut *self.state;
        match key {
            Key::Head | Key::Release => {}
            Key::Counters => {
                let counters: Counters = from_slice(value)?;
                state.index = counters.index;
                state.salt = counters.salt;
                state.task_count = counters.task_count;
                state.changed_at = counters.changed_at;
                state.cluster_version = counters.cluster_version;
            }
            Key::Cluster => state.cluster = parse(value)?,
            Key::Dashboard => state.dashboard = parse(value)?,
            Key::RestoredSite => state.restored_site = parse(value)?.unwrap_or_default(),
            Key::Detection => state.detection = parse(value)?.unwrap_or_default(),
            Key::Routing => state.routing = parse(value)?.unwrap_or_default(),
            Key::Store(id) => state.stores.read(id, value)?,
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
            Key::Request(id) => state.requests.read(id, value)?,
            Key::User(name) => state.users.read(name, value)?,
            Key::Rights(name) => state.rights.read(name, value)?,
            Key::Login(hash) => state.logins.read(hash, value)?,
            Key::AuditEntry(number) => state.audit_log.read(number, value)?,
            Key::Notification(key) => state.notifications.read(key, value)?,
            Key::Facts(id) => state.facts.read(id, value)?,
            Key::Source(name) => self.read_source(name, value)?,
            Key::Followed(source, stack) => self.read_followed(&source, stack, value)?,
            Key::Network(name) => {
                let old = state.networks.load(name.clone(), parse(value)?);
                self.announce_network(name, old);
            }
            Key::Volume(name) => {
                let old = state.volumes.load(name.clone(), parse(value)?);
                self.announce_volume(name, old);
            }
            Key::Node(id) => {
                let old = state.nodes.load(id, parse(value)?);
                state.lookup.nodes.update(id, state.nodes.get(&id));
                self.announce_node(id, old.is_some());
            }
            Key::History(name) => {
                let history = self.read_with_specs(value)?;
                self.state.lookup.update_history(&name, history.as_ref());
                self.state.histories.load(name, history);
            }
            Key::Spec(id) => self.read_spec(id, value)?,
            Key::Stack(name) => self.read_stack(name, value)?,
            Key::Service(key) => self.read_service(key, value)?,
            Key::Task(id) => self.read_task(id, value)?,
        }
        Ok(())
    }

    fn read_spec(&mut self, id: SpecId, value: &[u8]) -> serde_json::Result<()> {
        let Some(spec) = parse(value)? else {
            self.known.specs.remove(&id);
            self.events.push(Event::SpecGone);
            return Ok(());
        };
        let references = 0;
        self.known.specs.insert(id, KnownSpec { spec, references });
        Ok(())
    }

    fn read_stack(&mut self, name: StackName, value: &[u8]) -> serde_json::Result<()> {
        let mut new: Option<Stack> = parse(value)?;
        let mut old = self.state.stacks.load(name.clone(), None);
        if let Some((new, old)) = new.as_mut().zip(old.as_mut()) {
            new.services = std::mem::take(&mut old.services);
        }
        self.state.stacks.load(name.clone(), new);
        self.announce_stack(name, old);
        Ok(())
    }

    fn read_source(&mut self, name: String, value: &[u8]) -> serde_json::Result<()> {
        let mut new: Option<Source> = parse(value)?;
        let mut old = self.state.sources.load(name.clone(), None);
        if let Some((new, old)) = new.as_mut().zip(old.as_mut()) {
            new.stacks.append(&mut old.stacks);
        }
        self.state.sources.load(name.clone(), new);
        self.announce_source(name, old);
        Ok(())
    }

    fn read_followed(
        &mut self,
        source: &str,
        stack: StackName,
        value: &[u8],
    ) -> serde_json::Result<()> {
        let missing = || Error::custom(format!("stack {stack} has no source"));
        let found = self.state.sources.unrecorded().get_mut(source);
        let stacks = &mut found.ok_or_else(missing)?.stacks;
        match parse(value)? {
            Some(followed) => stacks.insert(stack, followed),
            None => stacks.remove(&stack),
        };
        Ok(())
    }

    fn read_service(&mut self, key: ServiceKey, value: &[u8]) -> serde_json::Result<()> {
        let new: Option<Service> = self.read_with_specs(value)?;
        let stack = self.state.stacks.unrecorded().get_mut(&key.stack);
        let stack = stack.ok_or_else(|| Error::custom(format!("service {key} has no stack")))?;
        let old = stack.services.get(&key.service);
        self.state.lookup.replace_service(&key, old, new.as_ref());
        self.events.push(match new {
            Some(_) => Event::Service(key.clone()),
            None => Event::ServiceGone(key.clone()),
        });
        stack.services.load(key.service, new);
        Ok(())
    }

    fn read_task(&mut self, id: TaskId, value: &[u8]) -> serde_json::Result<()> {
        let new = match parse::<Task<SpecId>>(value)? {
            Some(task) => {
                let spec = self.spec(&task.spec)?;
                Some(task.with_spec(spec))
            }
            None => None,
        };
        let old = self.state.tasks.load(id, new);
        self.state.index_task(id, old.as_ref());
        self.events.extend(match self.state.tasks.get(&id) {
            Some(task) => Some(Event::Task(id, task.service.clone())),
            None => old.map(|task| Event::TaskGone(id, task.service)),
        });
        Ok(())
    }

    fn read_with_specs<T: HasSpecs + DeserializeOwned>(
        &mut self,
        value: &[u8],
    ) -> serde_json::Result<Option<T>> {
        let Some((ids, mut object)) = parse::<(Vec<SpecId>, T)>(value)? else {
            return Ok(None);
        };
        for (spec, id) in object.specs_mut().zip(&ids) {
            *spec = self.spec(id)?;
        }
        Ok(Some(object))
    }

    fn spec(&mut self, id: &SpecId) -> serde_json::Result<Arc<ServiceSpec>> {
        let missing = || Error::custom(format!("spec {} is missing", id.0));
        let (id, known) = self.known.specs.get_key_value(id).ok_or_else(missing)?;
        self.used.push(id.clone());
        Ok(known.spec.clone())
    }

    /// Records the checksum of the row that was just read, and its references to specs.
    fn record(&mut self, row: &Row<'_>) {
        let KnownRows { rows, specs, .. } = &mut *self.known;
        let new = KnownRow {
            checksum: row.checksum,
            specs: std::mem::take(&mut self.used).into(),
        };
        for id in &new.specs {
            if let Some(known) = specs.get_mut(id) {
                known.references += 1;
            }
        }
        let old = match row.value {
            [] => rows.remove(row.key),
            _ => rows.insert(row.key.into(), new),
        };
        for id in old.iter().flat_map(|old| &old.specs) {
            if let Some(known) = specs.get_mut(id) {
                known.references -= 1;
            }
        }
    }
}
