//! Performs orders by the rules of `agent/src/jobs`, on volumes whose content is a single value.

use std::collections::{BTreeMap, BTreeSet};

use cluster::VolumeName;
use cluster::jobs::{Location, Order, Saved, Snapshot, Step, VERIFY, Verdict};
use controllers::jobs::core::{Reply, RunError};

use crate::sabotage::Sabotage;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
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
    loads: BTreeMap<String, u32>,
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
        let restarted = |verdict| {
            Some(Err(RunError {
                verdict,
                reason: "its engine has restarted".to_owned(),
            }))
        };
        match &order.step {
            Step::Fetch(fetch) => {
                self.fetched.insert(slot(&fetch.service), engine);
            }
            Step::Switch(service) => {
                if !self.receipts.contains(&slot(service)) {
                    if self.fetched.get(&slot(service)) != Some(&engine) {
                        return restarted(Verdict::Failed);
                    }
                    self.receipts.insert(slot(service));
                    self.write(
                        order,
                        service,
                        if snapshot_of(service).is_dump() {
                            Content::Empty
                        } else {
                            Content::Restored
                        },
                    );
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
            Step::Load(service, ..) => match self
                .loaded
                .get(&slot(service))
                .filter(|_| !world.has(Sabotage::ForgottenLoads))
            {
                Some(loader) if *loader == engine => {}
                Some(_) => return restarted(Verdict::Unknown),
                None => {
                    self.loaded.insert(slot(service), engine);
                    *self.loads.entry(service.clone()).or_default() += 1;
                    self.write(order, service, Content::Restored);
                }
            },
            _ => {}
        }
        Some(Ok(Reply::DONE))
    }

    fn write(&mut self, order: &Order, service: &str, content: Content) {
        if order.job.name != VERIFY {
            self.contents.insert(service.to_owned(), content);
        }
    }

    pub(super) fn check_loads(&self) -> Result<(), String> {
        match self.loads.iter().find(|(_, count)| **count > 1) {
            Some((service, _)) => Err(format!("the dump of `{service}` was loaded twice")),
            None => Ok(()),
        }
    }
}
