//! Watches the changes that leaders run, because their entries contain only the results.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use cluster::{Change, ChangeKind, Event, Refusal, ResourceAction, State, Timestamp, Version};
use manager::core::{Content, LogEntry, Rules};

use crate::sabotage::Sabotage;
use crate::world::{Setup, World, node_of};

/// The time that [`Setup::has_changed_rule`] gives to each secret.
pub(crate) const MARKED_TIME: Timestamp = Timestamp(42);

/// The changes that a manager has run since its last entry.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    /// Each change, with the version of the draft after it.
    changes: Vec<(Change, Version)>,
    /// The draft, for [`Sabotage::EarlyAssignments`].
    leaked: Option<State>,
}

/// An entry with the changes that have led to it.
pub(crate) struct Proposal {
    pub(crate) data: Vec<u8>,
    pub(crate) changes: Vec<Change>,
}

/// The proposals of all leaders, by term and index.
pub(crate) type Proposals = BTreeMap<(u64, u64), Proposal>;

impl Recorder {
    /// Returns the rules for the manager on a host.
    pub(crate) fn rules(&self, host: usize, setup: Setup) -> Rules {
        let recorder = self.clone();
        Box::new(move |draft, change| {
            let mut recorded = recorder.lock();
            // The leader has given up the draft that these belong to.
            recorded
                .changes
                .retain(|(_, version)| *version <= draft.index);
            let result = run(draft, change.clone(), host, setup);
            recorded.changes.push((change, draft.index));
            if setup.sabotage == Some(Sabotage::EarlyAssignments) {
                recorded.leaked = Some(draft.clone());
            }
            result
        })
    }

    /// Returns the latest run of a forwarded request, unless it is part of an entry.
    pub(crate) fn run_of(&self, request: u64) -> Option<Change> {
        let recorded = self.lock();
        let mut changes = recorded.changes.iter().map(|(change, _)| change);
        changes
            .rfind(|change| matches!(change.kind, ChangeKind::Once(id, _) if id == request))
            .cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().expect("no panic")
    }
}

fn run(
    draft: &mut State,
    change: Change,
    host: usize,
    setup: Setup,
) -> Result<Vec<Event>, Refusal> {
    let mut secret = None;
    if let ChangeKind::Once(_, kind) = &change.kind {
        match &**kind {
            ChangeKind::Scale { .. } if setup.sabotage == Some(Sabotage::RulesSeeWrappers) => {
                return Ok(Vec::new());
            }
            ChangeKind::SetResource(ResourceAction::CreateFile { key, .. }) => {
                secret = Some(key.clone())
            }
            _ => {}
        }
    }
    let events = draft.apply(change)?;
    if setup.has_changed_rule
        && host == 0
        && !events.is_empty()
        && let Some(file) = secret.and_then(|key| draft.files.get_mut(&key))
    {
        file.created_at = MARKED_TIME;
    }
    Ok(events)
}

impl World {
    /// Records the changes behind an entry that a leader has proposed.
    pub(crate) fn record_proposal(&mut self, host: usize, entry: &LogEntry) {
        let is_known = self.proposals.contains_key(&(entry.term, entry.index));
        if is_known || !matches!(Content::of(&entry.data), Content::Changes(_)) {
            return;
        }
        let recorded = std::mem::take(&mut *self.managers[host].recorder.lock());
        let changes = Vec::from_iter(recorded.changes.into_iter().map(|(change, _)| change));
        self.log(format_args!("n{} proposes {changes:?}", host + 1));
        self.add_to_trace(&entry.data);
        let data = entry.data.clone();
        self.proposals
            .insert((entry.term, entry.index), Proposal { data, changes });
        if let Some(draft) = recorded.leaked
            && self.agents[host].core.is_some()
        {
            let assignments = draft.assignments(node_of(host));
            self.assign(host, cluster::feed::Received::Complete(assignments));
        }
    }
}
