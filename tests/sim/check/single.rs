//! Checks that a request has the same result through a follower as on a single manager.

use std::collections::BTreeMap;

use cluster::{Change, ChangeKind, Refusal, State};
use manager::core::{Applied, ManagerCore};

use super::Violation;
use crate::managers::ManagerHost;
use crate::mix::Kind;
use crate::world::World;

/// A manager that receives each committed change directly, and each request with an effect only once.
pub(crate) struct SingleManager {
    state: State,
    /// The index of the last entry that the state includes.
    applied: u64,
    /// The results of each request, one for each of its copies in the log.
    results: BTreeMap<u64, Vec<Result<Applied, Refusal>>>,
}

impl SingleManager {
    /// Starts with the state of a leader that has not received any wrapped request.
    pub(crate) fn new(leader: &ManagerCore) -> Self {
        Self {
            state: leader.state().clone(),
            applied: leader.applied(),
            results: BTreeMap::new(),
        }
    }

    /// Applies the entries that no manager has applied before this one, and compares the states.
    pub(super) fn follow(
        &mut self,
        host: &ManagerHost,
        core: &ManagerCore,
    ) -> Result<(), Violation> {
        if core.applied() <= self.applied {
            return Ok(());
        }
        let mut requests = Vec::new();
        for index in self.applied + 1..=core.applied() {
            let data = &host.entry(index).expect("a new entry is in the log").data;
            // Other entries concern only the group.
            if data.starts_with(b"[") {
                let changes: Vec<Change> = serde_json::from_slice(data).expect("changes");
                requests.extend(changes.into_iter().filter_map(|change| self.apply(change)));
            }
        }
        self.applied = core.applied();
        // A single manager remembers no ids.
        if let Some((own, managers)) = self.state.cluster.as_mut().zip(core.state().managers()) {
            own.managers.requests.clone_from(&managers.requests);
        }
        match self.state == *core.state() {
            true => Ok(()),
            false => Err(format!(
                "a single manager has another state after {requests:?}"
            )),
        }
    }

    /// Applies a change without its wrapper. Returns its kind if it had one.
    fn apply(&mut self, Change { at, kind }: Change) -> Option<Kind> {
        let ChangeKind::Once(id, kind) = kind else {
            let _ = self.state.apply(Change { at, kind });
            return None;
        };
        let (class, results) = (Kind::of(&kind), self.results.entry(id).or_default());
        let changed = match results.iter().flatten().any(|applied| applied.changed) {
            true => Ok(true),
            false => (self.state.apply(Change { at, kind: *kind })).map(|all| !all.is_empty()),
        };
        let version = self.state.index;
        results.push(changed.map(|changed| Applied { version, changed }));
        class
    }

    /// Checks the answer to a forwarded request.
    pub(crate) fn check_answer(
        &self,
        id: u64,
        kind: &ChangeKind,
        answer: &Result<Applied, Refusal>,
    ) -> Result<(), Violation> {
        let results = self.results.get(&id).map_or(&[][..], Vec::as_slice);
        // A leader may refuse a request before it enters the log.
        let is_refused_early = |refusal: &Refusal| {
            let (at, kind) = (World::START, kind.clone());
            self.state.clone().apply(Change { at, kind }).as_ref() == Err(refusal)
        };
        match results.contains(answer) || answer.as_ref().is_err_and(is_refused_early) {
            true => Ok(()),
            false => Err(format!(
                "a follower answers {:?} with {answer:?}, and a single manager with {results:?}",
                Kind::of(kind)
            )),
        }
    }
}
