//! Translates the versions in old changes, so that exactly the stale ones are refused.
//!
//! A version counts the changes that had an effect. Today's rules may see an effect where the release saw none, or the
//! reverse, so the numbers in the log can differ from the replay's. The order of the entries still tells which
//! changes were stale.

use crate::{Change, ChangeKind, SourceAction, State, Version};

/// The versions that the entries so far have named.
pub(super) struct Versions {
    /// The version of the saved rows. Objects that have not changed since have the release's own numbers.
    saved: Version,
    /// For each entry: the replay's version before it, and the highest of the release's versions in the log up to it.
    entries: Vec<(Version, Version)>,
}

impl Versions {
    pub(super) fn new(saved: Version) -> Self {
        Self {
            saved,
            entries: Vec::new(),
        }
    }

    pub(super) fn begin_entry(&mut self, state: &State, changes: &mut [Change]) {
        let earlier = self.entries.last().map_or(self.saved, |(_, named)| *named);
        let named = changes
            .iter_mut()
            .filter_map(|change| Some(*basis(state, &mut change.kind)?.named));
        self.entries
            .push((state.index, named.fold(earlier, Ord::max)));
    }

    /// Gives a change the current version of its object, unless the object has changed since the change was made.
    pub(super) fn translate(&self, state: &State, kind: &mut ChangeKind) {
        let Some(Basis {
            named,
            current: Some(current),
            is_decision,
        }) = basis(state, kind)
        else {
            return;
        };
        // The number of entries that had begun when the object last changed.
        let begun = self
            .entries
            .partition_point(|(before, _)| *before < current);
        let is_fresh = match begun.checked_sub(1) {
            None => false,
            // The scheduler decided on the state right before the entry.
            Some(_) if is_decision => begun < self.entries.len(),
            // Whatever an entry names is older than what it changes.
            Some(entry) => *named > self.entries[entry].1,
        };
        if is_fresh {
            *named = current;
        }
    }
}

/// The object that a change is based on.
struct Basis<'a> {
    named: &'a mut Version,
    /// `None` if the object does not exist.
    current: Option<Version>,
    is_decision: bool,
}

fn basis<'a>(state: &State, kind: &'a mut ChangeKind) -> Option<Basis<'a>> {
    let (named, current, is_decision) = match kind {
        ChangeKind::Once(_, kind) => return basis(state, kind),
        ChangeKind::Allocate {
            service, version, ..
        }
        | ChangeKind::CreateTask {
            service, version, ..
        }
        | ChangeKind::AssignSlots {
            service, version, ..
        }
        | ChangeKind::Update {
            service, version, ..
        } => (
            version,
            state.service(service).map(|service| service.version),
            true,
        ),
        ChangeKind::OpenGate { task, version }
        | ChangeKind::SetOutdated { task, version, .. }
        | ChangeKind::RestartElsewhere { task, version }
        | ChangeKind::SetDesired { task, version, .. } => (
            version,
            state.tasks.get(task).map(|task| task.version),
            true,
        ),
        ChangeKind::PutNetwork(network) => {
            let current = state.networks.get(&network.spec.name);
            (
                &mut network.version,
                current.map(|network| network.version),
                true,
            )
        }
        ChangeKind::ApplyStack(request) => {
            let current = state.stacks.get(&request.spec.name);
            (
                request.expected.as_mut()?,
                current.map(|stack| stack.version),
                false,
            )
        }
        ChangeKind::NodeDown { node, version } => (
            version,
            state.nodes.get(node).map(|node| node.version),
            false,
        ),
        ChangeKind::SetSource { name, action } => match &mut **action {
            SourceAction::Read { version, .. } | SourceAction::Branches { version, .. } => (
                version,
                state.sources.get(name).map(|source| source.version),
                false,
            ),
            _ => return None,
        },
        _ => return None,
    };
    Some(Basis {
        named,
        current,
        is_decision,
    })
}
