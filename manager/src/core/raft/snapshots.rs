//! Saves snapshots, and replaces a wrong state with the snapshot of the leader.

use cluster::rows::Rows;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::{Group, Writing};
use crate::core::stored::{Persist, Snapshot, Stored, Vote};
use crate::limits::{ELECTION_TICKS, KEPT_ENTRIES, KEPT_ENTRIES_FOR_SNAPSHOT};

impl Group {
    /// Returns the number of applied entries that the rows on the disk do not include.
    pub(crate) fn unsaved_entries(&self) -> u64 {
        self.applied - self.node.store().saved_index()
    }

    /// Returns whether a follower needs a newer snapshot than the one on the disk, once per request.
    pub(crate) fn take_snapshot_wanted(&self) -> bool {
        self.node.store().take_wanted()
    }

    /// Saves the rows that the applied entries have changed.
    pub(crate) fn save(&mut self, rows: Rows) -> Persist {
        let term = self.node.store().term_at(self.applied);
        let snapshot = Snapshot {
            index: self.applied,
            term: term.expect("the log reaches back to the last snapshot, which is applied"),
            voters: self.members().voters.clone(),
            standbys: self.members().standbys.clone(),
            rows,
        };
        let is_sending = self
            .node
            .raft
            .prs()
            .iter()
            .any(|(_, member)| member.state == ProgressState::Snapshot);
        let kept = match self.members().all().count() {
            1 => (0, 0),
            _ if is_sending => KEPT_ENTRIES_FOR_SNAPSHOT,
            _ => KEPT_ENTRIES,
        };
        self.node.mut_store().compact(&snapshot, kept);
        let persist = self.persist(Some(snapshot), false, Vec::new());
        self.writing.push_back(Writing {
            sequence: persist.sequence,
            number: None,
            restored: None,
            messages: Vec::new(),
        });
        persist
    }

    /// Replaces the group with one that consists of this manager. The rows replace the whole log.
    pub(crate) fn restart_alone(&mut self, rows: Rows) -> raft::Result<Persist> {
        let (id, raft) = (self.id(), &self.node.raft);
        let (index, term) = (raft.raft_log.last_index() + 1, raft.term + 1);
        let stored = Stored {
            member: id,
            vote: Vote {
                term,
                voted_for: 0,
                committed: index,
            },
            snapshot: Snapshot {
                index,
                term,
                voters: vec![id],
                standbys: Vec::new(),
                rows,
            },
            entries: Vec::new(),
        };
        *self = Self {
            sequence: self.sequence,
            ..Self::new(id, self.seed, &stored)?
        };
        let persist = self.persist(Some(stored.snapshot), true, Vec::new());
        self.start().map(|()| persist)
    }

    /// Gives up the lead until a snapshot has replaced the state. The log is intact, so the manager still votes.
    pub(crate) fn start_repair(&mut self) {
        self.repair_term = Some(0);
        self.step_down();
    }

    pub(crate) fn is_repairing(&self) -> bool {
        self.repair_term.is_some()
    }

    /// Returns whether a snapshot must arrive or reach the disk before this manager may lead. Before an election, raft
    /// would read entries that the snapshot has replaced.
    pub(super) fn waits_for_snapshot(&self) -> bool {
        self.is_repairing() || self.writing.iter().any(|write| write.restored.is_some())
    }

    /// Lets the time pass far enough to vote, but not to start an election. A repair asks each new leader for a snapshot.
    pub(super) fn tick_without_election(&mut self) {
        let raft = &mut self.node.raft;
        raft.election_elapsed = ELECTION_TICKS.min(raft.election_elapsed + 1);
        if self.repair_term.is_none() {
            return;
        }
        if self.repair_term.replace(raft.term) != Some(raft.term) {
            raft.pending_request_snapshot = raft::INVALID_INDEX;
        }
        // Raft refuses this while a request is pending, or the leader's first entry is missing.
        let _ = raft.request_snapshot();
    }

    /// Returns whether a message would make this manager the leader, or cost it entries that it has confirmed.
    pub(super) fn disturbs_repair(&self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgTimeoutNow => self.waits_for_snapshot(),
            MessageType::MsgSnapshot => {
                message.get_snapshot().get_metadata().index
                    < self.node.raft.pending_request_snapshot
            }
            _ => false,
        }
    }
}
