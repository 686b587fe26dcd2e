//! Performs orders by the rules of `agent/src/jobs`, on volumes whose content is a single value.

use std::collections::{BTreeMap, BTreeSet};

use cluster::jobs::{Location, Order, Saved, Snapshot, Step, VERIFY, Verdict};
use cluster::{State, TaskId, VolumeName};
use controllers::jobs::core::{Reply, RunError};

use crate::sabotage::Sabotage;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// No data, or only a part of a dump.
    Empty,
    Restored,
}

/// A host, a run and a service.
type Slot = (usize, String, String);

#[derive(Default)]
pub(super) struct Nodes {
    /// The services of the real stack whose live data has been replaced.
    pub(super) contents: BTreeMap<String, Content>,
    /// These two live in an engine's memory, so each has the number of that engine's start.
    fetched: BTreeMap<Slot, u64>,
    loaded: BTreeMap<Slot, u64>,
    /// This is on the disk.
    receipts: BTreeSet<Slot>,
    /// The number of loads of each run and service.
    loads: BTreeMap<(String, String), u32>,
    /// The content of `db` in each kept dump; `None` is the original data.
    kept_dumps: BTreeMap<(usize, VolumeName), Option<Content>>,
    /// The number of further `load` commands that fail halfway.
    pub(super) failing_loads: u32,
    /// The loads that have failed.
    failed: BTreeSet<Slot>,
    /// The generation that each container had when it loaded a dump.
    loaders: BTreeMap<TaskId, u64>,
    pub(super) is_target_missing: bool,
}

/// The backup of `db` is a dump, and all others are files.
pub(super) fn snapshot_of(service: &str) -> Snapshot {
    let mount = Saved {
        target: "/data".to_owned(),
        empty: (service == "db").then_some((0, 0, 0o700)),
    };
    Snapshot {
        id: service.to_owned(),
        is_complete: true,
        mounts: vec![mount],
        bytes: 1,
        ..Snapshot::default()
    }
}

fn restarted(verdict: Verdict) -> Option<Result<Reply, RunError>> {
    let reason = "its engine has restarted".to_owned();
    Some(Err(RunError { verdict, reason }))
}

impl Nodes {
    /// Returns `None` if the node is out of the leader's reach.
    pub(super) fn perform(
        &mut self,
        world: &mut World,
        leader: usize,
        host: usize,
        order: &Order,
    ) -> Option<Result<Reply, RunError>> {
        if !world.are_connected(leader, host) || world.agents[host].core.is_none() {
            return None;
        }
        let engine = world.agents[host].stops;
        let slot = |service: &String| (host, order.run.clone(), service.clone());
        match &order.step {
            Step::Save(_) if self.is_target_missing => {
                return Some(Err("the target is missing".to_owned().into()));
            }
            Step::Fetch(fetch) => {
                self.fetched.insert(slot(&fetch.service), engine);
            }
            Step::Switch(service) => {
                if !self.receipts.contains(&slot(service)) {
                    if self.fetched.get(&slot(service)) != Some(&engine) {
                        return restarted(Verdict::Failed);
                    }
                    self.receipts.insert(slot(service));
                    let content = match snapshot_of(service).is_dump() {
                        true => Content::Empty,
                        false => Content::Restored,
                    };
                    self.write(order, service, content);
                }
                let kept = vec![Location::Volume(
                    VolumeName(format!("{service}-before")),
                    String::new(),
                )];
                return Some(Ok(Reply::Switched { kept }));
            }
            Step::Revert { service } => {
                self.contents.remove(service);
                return Some(Ok(Reply::Switched { kept: Vec::new() }));
            }
            Step::Load(service, task, ..) => match self
                .loaded
                .get(&slot(service))
                .filter(|_| !world.has(Sabotage::ForgottenLoads))
            {
                Some(loader) if *loader == engine => return Some(self.result_of(&slot(service))),
                Some(_) => return restarted(Verdict::Unknown),
                None => {
                    self.note_loader(world, leader, *task);
                    self.loaded.insert(slot(service), engine);
                    *self
                        .loads
                        .entry((order.run.clone(), service.clone()))
                        .or_default() += 1;
                    self.write(order, service, Content::Restored);
                    return Some(self.finish_load(slot(service)));
                }
            },
            Step::KeepDump { volume, .. } => {
                let content = self.contents.get("db").copied();
                self.kept_dumps
                    .entry((host, volume.clone()))
                    .or_insert(content);
            }
            Step::LoadKeptDump { volume, .. } => {
                match self.kept_dumps[&(host, volume.clone())] {
                    Some(content) => self.contents.insert("db".to_owned(), content),
                    None => self.contents.remove("db"),
                };
                return Some(self.finish_load(slot(&volume.0)));
            }
            _ => {}
        }
        Some(Ok(Reply::DONE))
    }

    fn note_loader(&mut self, world: &World, leader: usize, id: TaskId) {
        let core = world.managers[leader].as_leader();
        let task = core.and_then(|core| core.state().tasks.get(&id));
        self.loaders.extend(task.map(|task| (id, task.generation)));
    }

    /// A program that ran during a load may still use the files that `load` has replaced.
    pub(super) fn check_loaders_ended(&self, state: &State) -> Result<(), String> {
        for (id, generation) in &self.loaders {
            let task = state.tasks.get(id).filter(|task| task.is_alive());
            let container = task.and_then(|task| task.container());
            if container.is_some_and(|container| container.generation == *generation) {
                return Err("the program that has loaded the dump still runs".to_owned());
            }
        }
        Ok(())
    }

    /// Lets a load fail halfway, if any should.
    fn finish_load(&mut self, slot: Slot) -> Result<Reply, RunError> {
        if self.failing_loads > 0 || self.failed.contains(&slot) {
            self.failing_loads -= u32::from(self.failed.insert(slot.clone()));
            self.contents.insert("db".to_owned(), Content::Empty);
        }
        self.result_of(&slot)
    }

    fn result_of(&self, slot: &Slot) -> Result<Reply, RunError> {
        match self.failed.contains(slot) {
            true => Err("its command exited with code 1".to_owned().into()),
            false => Ok(Reply::DONE),
        }
    }

    fn write(&mut self, order: &Order, service: &str, content: Content) {
        if order.job.name != VERIFY {
            self.contents.insert(service.to_owned(), content);
        }
    }

    pub(super) fn check_loads(&self) -> Result<(), String> {
        match self.loads.iter().find(|(_, count)| **count > 1) {
            Some(((_, service), _)) => Err(format!("the dump of `{service}` was loaded twice")),
            None => Ok(()),
        }
    }
}
