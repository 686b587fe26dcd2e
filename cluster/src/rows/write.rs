//! Turns the changes of a state into rows.

use std::ops::Bound;
use std::sync::Arc;

use serde::Serialize;

use super::{Counters, HasSpecs, Key, KnownRows, Rows, Table, checksum};
use crate::{ServiceKey, ServiceSpec, SpecId, Stack, StackName, State, json};

impl State {
    /// Returns all rows of the state.
    #[must_use]
    pub fn into_rows(mut self) -> Rows {
        let mut rows = Rows::default();
        KnownRows::default().write_changes(&mut self, &mut rows);
        rows
    }

    /// Returns about how many rows [`KnownRows::write_changes`] must encode.
    #[must_use]
    pub fn changed_rows(&self) -> usize {
        self.tasks.changed_count() + self.nodes.changed_count() + self.stacks.changed_count()
    }
}

impl KnownRows {
    /// Appends the rows of `state` that have changed since the last call; all rows if none is known.
    pub fn write_changes(&mut self, state: &mut State, rows: &mut Rows) {
        let all = self.rows.is_empty();
        let mut writer = Writer {
            known: self,
            rows,
            all,
        };
        let counters = Counters {
            index: state.index,
            salt: state.salt,
            task_count: state.task_count,
        };
        writer.write(&Key::Counters, Some(counters), Vec::new());
        let version = Some(state.cluster_version).filter(|version| !crate::is_default(version));
        writer.write(&Key::ClusterVersion, version, Vec::new());
        writer.write(&Key::Cluster, state.cluster.as_ref(), Vec::new());
        writer.write_table(&mut state.token_labels, Key::TokenLabels);
        writer.write_table(&mut state.trust, Key::Trust);
        let routing = Some(&state.routing).filter(|routing| !crate::is_default(*routing));
        writer.write(&Key::Routing, routing, Vec::new());
        writer.write_table(&mut state.certificates, Key::Certificate);
        writer.write_table(&mut state.jobs, Key::Job);
        writer.write_table(&mut state.targets, Key::Target);
        writer.write_table(&mut state.rollbacks, Key::Rollback);
        writer.write_table(&mut state.sources, Key::Source);
        writer.write_table(&mut state.nodes, Key::Node);
        writer.write_table(&mut state.stores, Key::Store);
        writer.write_table(&mut state.networks, Key::Network);
        writer.write_table(&mut state.volumes, Key::Volume);
        writer.write_table(&mut state.volume_ids, Key::VolumeIds);
        writer.write_table(&mut state.volume_marks, Key::VolumeMarks);
        let site = Some(&state.restored_site).filter(|site| !crate::is_default(*site));
        writer.write(&Key::RestoredSite, site, Vec::new());
        let detection = Some(&state.detection).filter(|detection| !crate::is_default(*detection));
        writer.write(&Key::Detection, detection, Vec::new());
        writer.write_table(&mut state.users, Key::User);
        writer.write_table(&mut state.rights, Key::Rights);
        writer.write_table(&mut state.logins, Key::Login);
        writer.write(&Key::Dashboard, state.dashboard.as_ref(), Vec::new());
        writer.write_table(&mut state.audit_log, Key::AuditEntry);
        match state.has_facts() {
            true => writer.write_table(&mut state.facts, Key::Facts),
            false => state.facts.take_changes(false, |_, _| {}),
        }
        writer.write_table(&mut state.files, Key::File);
        writer.write_table(&mut state.homes, Key::Homes);
        state
            .stacks
            .take_changes(all, |name, stack| writer.write_stack(name, stack));
        state.histories.take_changes(all, |name, history| {
            writer.write_with_specs(&Key::History(name), history.cloned())
        });
        state.tasks.take_changes(all, |id, task| {
            let stored = task.as_deref().map(|task| state.lookup.specs.stored(task));
            let spec = task
                .zip(stored.as_ref())
                .map(|(task, stored)| writer.write_spec(stored.spec.clone(), &task.spec));
            writer.write(&Key::Task(id), stored, Vec::from_iter(spec));
        });
        rows.push(&json(&Key::Head), &json(&self.sum));
    }
}

struct Writer<'a> {
    known: &'a mut KnownRows,
    rows: &'a mut Rows,
    /// Whether to write unchanged objects, too.
    all: bool,
}

impl Writer<'_> {
    fn write_table<K: Ord + Clone, V: Serialize>(
        &mut self,
        table: &mut Table<K, V>,
        key: fn(K) -> Key,
    ) {
        table.take_changes(self.all, |name, value| {
            self.write(&key(name), value, Vec::new())
        });
    }

    fn write_stack(&mut self, name: StackName, mut stack: Option<&mut Stack>) {
        let mut services = stack
            .as_mut()
            .map(|stack| std::mem::take(&mut stack.services))
            .unwrap_or_default();
        // A stack that was removed, and perhaps created again, has lost the record of its removed services.
        for key in self.services_of(&name) {
            if !services.contains_key(&key.service) {
                self.write(&Key::Service(key), None::<()>, Vec::new());
            }
        }
        services.take_changes(self.all, |service, value| {
            self.write_with_specs(
                &Key::Service(ServiceKey::new(&name, &service)),
                value.cloned(),
            );
        });
        self.write(&Key::Stack(name), stack.as_deref(), Vec::new());
        if let Some(stack) = stack {
            stack.services = services;
        }
    }

    /// Returns the services of a stack that have a row.
    fn services_of(&self, stack: &StackName) -> Vec<ServiceKey> {
        let first = json(&Key::Service(ServiceKey::new(stack, "")));
        let rows = self
            .known
            .rows
            .range::<[u8], _>((Bound::Included(&*first), Bound::Unbounded));
        let service = |key: &[u8]| match serde_json::from_slice(key) {
            Ok(Key::Service(key)) if key.stack == *stack => Some(key),
            _ => None,
        };
        rows.map_while(|(key, _)| service(key)).collect()
    }

    fn write_with_specs(&mut self, key: &Key, mut value: Option<impl HasSpecs + Serialize>) {
        let empty = Arc::<ServiceSpec>::default();
        let specs = value.iter_mut().flat_map(HasSpecs::specs_mut);
        let specs = specs.map(|spec| std::mem::replace(spec, empty.clone()));
        let ids: Vec<SpecId> = specs
            .map(|spec| self.write_spec(spec.id(), &spec))
            .collect();
        self.write(key, value.map(|value| (ids.clone(), value)), ids);
    }

    /// Writes a spec unless a row refers to it already. Returns its hash.
    fn write_spec(&mut self, id: SpecId, spec: &ServiceSpec) -> SpecId {
        if !self.known.specs.contains_key(&id) {
            self.write(&Key::Spec(id.clone()), Some(spec), Vec::new());
        }
        id
    }

    /// Writes or removes a row that refers to these specs.
    fn write(&mut self, key: &Key, value: Option<impl Serialize>, specs: Vec<SpecId>) {
        self.write_json(&json(key), value.as_ref().map(json), specs);
    }

    fn write_json(&mut self, key: &[u8], value: Option<Vec<u8>>, specs: Vec<SpecId>) {
        let new = value.as_ref().map(|value| checksum(key, value));
        if self.known.rows.get(key).map(|row| row.checksum) == new {
            return;
        }
        self.rows.push(key, &value.unwrap_or_default());
        let old = self.known.rows.remove(key);
        if let Some(new) = new {
            self.known.add(key, new, specs);
        }
        if let Some(old) = old {
            self.known.sum = self.known.sum.wrapping_sub(old.checksum);
            old.specs.into_iter().for_each(|id| self.release_spec(id));
        }
    }

    /// Removes a reference to a spec, and the spec with its last reference.
    fn release_spec(&mut self, id: SpecId) {
        match self.known.specs.get_mut(&id) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.known.specs.remove(&id);
                self.write_json(&json(&Key::Spec(id)), None, Vec::new());
            }
        }
    }
}
