//! Checks that a request has the same result through a follower as on a single manager.

use std::collections::BTreeMap;

use cluster::{Change, ChangeKind, Refusal, State};
use manager::core::{Applied, ManagerCore};

use super::Violation;
use crate::managers::ManagerHost;
use crate::mix::Kind;

/// A manager that receives each committed change directly, and each request with an effect only once.
#[derive(Clone)]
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
        proposals: &crate::rules::Proposals,
    ) -> Result<(), Violation> {
        if core.applied() <= self.applied {
            return Ok(());
        }
        let mut requests = Vec::new();
        for index in self.applied + 1..=core.applied() {
            let term = host.entry(index).expect("a new entry is in the log").term;
            // Other entries concern only the group.
            if let Some(proposal) = proposals.get(&(term, index)) {
                requests.extend(
                    proposal
                        .changes
                        .iter()
                        .filter_map(|change| self.apply(change.clone())),
                );
            }
        }
        self.applied = core.applied();
        // A single manager remembers no ids.
        self.state.requests.clone_from(&core.state().requests);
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

    /// Checks the answer to a forwarded request. `unwritten` is its run on the leader, if that has led to no entry.
    pub(crate) fn check_answer(
        &self,
        id: u64,
        unwritten: Option<Change>,
        answer: &Result<Applied, Refusal>,
    ) -> Result<(), Violation> {
        let mut single = self.clone();
        if let Some(change) = unwritten {
            single.apply(change);
        }
        let results = single.results.remove(&id).unwrap_or_default();
        match results.contains(answer) {
            true => Ok(()),
            false => Err(format!(
                "a follower answers with {answer:?}, and a single manager with {results:?}"
            )),
        }
    }
}
