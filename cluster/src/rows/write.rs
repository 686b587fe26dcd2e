//! Turns the changes of a state into rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::{Counters, HasSpecs, Key, KnownRows, Rows, Table, checksum};
use crate::{
    ClusterVersion, ServiceKey, ServiceSpec, Source, SpecId, Stack, StackName, State, json,
};

impl State {
    /// Returns all rows of the state.
    #[must_use]
    pub fn into_rows(mut self) -> Rows {
        let known = KnownRows::default();
        let mut writer = Writer::new(&known);
        writer.write(&Key::Release, Some(ClusterVersion::CURRENT), Vec::new());
        writer.write_state(&Self::default(), &mut self);
        writer.finish()
    }

    /// Returns about how many rows [`KnownRows::changes`] must encode.
    #[must_use]
    pub fn changed_rows(&self) -> usize {
        self.tasks.changed_count() + self.nodes.changed_count() + self.stacks.changed_count()
    }
}

impl KnownRows {
    /// Returns the rows in which `draft` differs from `base`, the state that these rows describe; `None` if there are none.
    ///
    /// `draft` must have been equal to `base` when it was copied or last passed to this function.
    pub fn changes(&self, base: &State, draft: &mut State) -> Option<Rows> {
        let mut writer = Writer::new(self);
        writer.write_state(base, draft);
        (!writer.rows.0.is_empty()).then(|| writer.finish())
    }
}

struct Writer<'a> {
    known: &'a KnownRows,
    rows: Rows,
    /// The checksum of all rows after the written ones.
    sum: u64,
    /// The references to specs that the written rows add and remove.
    references: BTreeMap<SpecId, References>,
}

#[derive(Default)]
struct References {
    added: usize,
    removed: usize,
    /// Set if a reference was added.
    spec: Option<Arc<ServiceSpec>>,
}

type UsedSpecs = Vec<(SpecId, Arc<ServiceSpec>)>;

impl<'a> Writer<'a> {
    fn new(known: &'a KnownRows) -> Self {
        Self {
            known,
            rows: Rows::default(),
            sum: known.sum,
            references: BTreeMap::new(),
        }
    }

    /// Returns whether objects must be written although no change of them was recorded.
    fn writes_all(&self) -> bool {
        self.known.rows.is_empty()
    }

    fn write_state(&mut self, base: &State, new: &mut State) {
        let counters = Counters {
            index: new.index,
            salt: new.salt,
            task_count: new.task_count,
            changed_at: new.changed_at,
            cluster_version: new.cluster_version,
        };
        self.write(&Key::Counters, Some(counters), Vec::new());
        self.write_value(&Key::Cluster, &base.cluster, &new.cluster);
        self.write_value(&Key::Routing, &base.routing, &new.routing);
        self.write_value(&Key::RestoredSite, &base.restored_site, &new.restored_site);
        self.write_value(&Key::Detection, &base.detection, &new.detection);
        self.write_value(&Key::Dashboard, &base.dashboard, &new.dashboard);

        self.write_table(&mut new.token_labels, Key::TokenLabels);
        self.write_table(&mut new.requests, Key::Request);
        self.write_table(&mut new.trust, Key::Trust);
        self.write_table(&mut new.certificates, Key::Certificate);
        self.write_table(&mut new.jobs, Key::Job);
        self.write_table(&mut new.targets, Key::Target);
        self.write_table(&mut new.rollbacks, Key::Rollback);
        self.write_table(&mut new.nodes, Key::Node);
        self.write_table(&mut new.stores, Key::Store);
        self.write_table(&mut new.networks, Key::Network);
        self.write_table(&mut new.volumes, Key::Volume);
        self.write_table(&mut new.volume_ids, Key::VolumeIds);
        self.write_table(&mut new.volume_marks, Key::VolumeMarks);
        self.write_table(&mut new.users, Key::User);
        self.write_table(&mut new.rights, Key::Rights);
        self.write_table(&mut new.logins, Key::Login);
        self.write_table(&mut new.audit_log, Key::AuditEntry);
        self.write_table(&mut new.notifications, Key::Notification);
        self.write_table(&mut new.facts, Key::Facts);
        self.write_table(&mut new.files, Key::File);
        self.write_table(&mut new.homes, Key::Homes);

        let all = self.writes_all();
        new.sources.take_changes(all, |name, source| {
            self.write_source(base.sources.get(&name), name, source);
        });
        new.stacks.take_changes(all, |name, stack| {
            self.write_stack(base.stacks.get(&name), name, stack);
        });
        new.histories.take_changes(all, |name, history| {
            let old = base.histories.get(&name);
            self.write_with_specs(&Key::History(name), old, history.as_deref());
        });
        new.tasks.take_changes(all, |id, task| {
            let stored = task.as_deref().map(|task| new.lookup.specs.stored(task));
            let spec = task.zip(stored.as_ref());
            let spec = spec.map(|(task, stored)| (stored.spec.clone(), task.spec.clone()));
            self.write(&Key::Task(id), stored, Vec::from_iter(spec));
        });
    }

    /// Writes a value that exists once. Its default has no row.
    fn write_value<T: Default + PartialEq + Serialize>(&mut self, key: &Key, old: &T, new: &T) {
        if old != new {
            self.write(key, (!crate::is_default(new)).then_some(new), Vec::new());
        }
    }

    fn write_table<K: Ord + Clone, V: Serialize>(
        &mut self,
        table: &mut Table<K, V>,
        key: fn(K) -> Key,
    ) {
        table.take_changes(self.writes_all(), |name, value| {
            self.write(&key(name), value, Vec::new());
        });
    }

    fn write_stack(&mut self, old: Option<&Stack>, name: StackName, mut new: Option<&mut Stack>) {
        let mut services = new
            .as_mut()
            .map(|stack| std::mem::take(&mut stack.services))
            .unwrap_or_default();
        let key = |service: &str| Key::Service(ServiceKey::new(&name, service));
        // A stack that was removed, and perhaps created again, has lost the record of its removed services.
        for service in old.iter().flat_map(|old| old.services.keys()) {
            if !services.contains_key(service) {
                self.write(&key(service), None::<()>, Vec::new());
            }
        }
        services.take_changes(old.is_none(), |service, value| {
            if let Some(value) = value {
                let old = old.and_then(|old| old.services.get(&service));
                self.write_with_specs(&key(&service), old, Some(value));
            }
        });
        self.write(&Key::Stack(name), new.as_deref(), Vec::new());
        if let Some(stack) = new {
            stack.services = services;
        }
    }

    fn write_source(&mut self, old: Option<&Source>, name: String, mut new: Option<&mut Source>) {
        let stacks = new
            .as_mut()
            .map(|source| std::mem::take(&mut source.stacks))
            .unwrap_or_default();
        let key = |stack: &StackName| Key::Followed(name.clone(), stack.clone());
        // Rules replace whole sources, so only a comparison finds the stacks that have changed.
        let mut old_stacks = old.iter().flat_map(|old| &old.stacks).peekable();
        for (stack, followed) in &stacks {
            while let Some((removed, _)) = old_stacks.next_if(|(other, _)| *other < stack) {
                self.write(&key(removed), None::<()>, Vec::new());
            }
            if old_stacks.next_if(|(other, _)| *other == stack) != Some((stack, followed)) {
                self.write(&key(stack), Some(followed), Vec::new());
            }
        }
        for (removed, _) in old_stacks {
            self.write(&key(removed), None::<()>, Vec::new());
        }
        self.write(&Key::Source(name), new.as_deref(), Vec::new());
        if let Some(source) = new {
            source.stacks = stacks;
        }
    }

    fn write_with_specs<T>(&mut self, key: &Key, old: Option<&T>, new: Option<&T>)
    where
        T: HasSpecs + Clone + PartialEq + Serialize,
    {
        // A comparison costs far less than the hashes of the specs.
        if old == new {
            return;
        }
        let (mut value, empty) = (new.cloned(), Arc::<ServiceSpec>::default());
        let specs = value.iter_mut().flat_map(HasSpecs::specs_mut);
        let specs = specs.map(|spec| std::mem::replace(spec, empty.clone()));
        let specs = UsedSpecs::from_iter(specs.map(|spec| (spec.id(), spec)));
        let ids = Vec::from_iter(specs.iter().map(|(id, _)| id.clone()));
        self.write(key, value.map(|value| (ids, value)), specs);
    }

    /// Writes or removes a row that refers to these specs, unless that would change nothing.
    fn write(&mut self, key: &Key, value: Option<impl Serialize>, specs: UsedSpecs) {
        let (key, value) = (json(key), value.as_ref().map(json).unwrap_or_default());
        let (old, new) = (self.known.checksum_of(&key), checksum(&key, &value));
        if old == new {
            return;
        }
        self.rows.push(&key, &value);
        self.sum = self.sum.wrapping_sub(old).wrapping_add(new);
        for (id, spec) in specs {
            let references = self.references.entry(id).or_default();
            references.added += 1;
            references.spec = Some(spec);
        }
        for id in self.known.rows.get(&*key).iter().flat_map(|row| &row.specs) {
            self.references.entry(id.clone()).or_default().removed += 1;
        }
    }

    /// Writes the specs that have got their first reference, removes those that have lost their last, and adds the head.
    fn finish(mut self) -> Rows {
        for (id, changes) in std::mem::take(&mut self.references) {
            match self.known.specs.get(&id) {
                None => self.write(&Key::Spec(id), changes.spec, Vec::new()),
                Some(known) if known.references + changes.added == changes.removed => {
                    self.write(&Key::Spec(id), None::<()>, Vec::new());
                }
                Some(_) => {}
            }
        }
        self.rows.push(&json(&Key::Head), &json(&self.sum));
        self.rows
    }
}
