//! The leader's care for its group: it changes the members, and hands over to another voter.

use std::collections::BTreeSet;

use raft::eraftpb::{ConfChange, ConfChangeType};

use super::Group;
use crate::core::members::{Contact, MemberChange};
use crate::core::stored::{LogEntry, encode, member_change_of};
use crate::limits::{CAUGHT_UP_ENTRIES, LOST_AFTER_MS, SILENT_AFTER_TICKS, STALLED_AFTER_TICKS};

impl Group {
    /// Proposes the next step towards a group of these members. Does nothing while another step is pending.
    pub(crate) fn propose_members(&mut self, wanted: &BTreeSet<u64>, tick_ms: u64) {
        if self.node.raft.has_pending_conf() || self.is_handing_over() {
            return;
        }
        let contact = |id| match self.silent_ticks.get(&id) {
            Some(ticks) if ticks * tick_ms >= LOST_AFTER_MS => Contact::Lost,
            _ => self.contact(id),
        };
        match self.members().next_step(wanted, contact) {
            Some(MemberChange::Demote(id)) if id == self.id() => self.hand_over(),
            // Raft keeps its own encoding in the data of the entry. Only the context is stored and sent.
            Some(step) => {
                _ = self
                    .node
                    .propose_conf_change(encode(&step), conf_change(step))
            }
            None => {}
        }
    }

    /// Applies a committed change of members. The core stops at entries that it cannot read.
    pub(super) fn change_members(&mut self, entry: &LogEntry) {
        if let Some(Ok(step)) = member_change_of(entry)
            && let Ok(members) = self.node.apply_conf_change(&conf_change(step))
        {
            self.node.mut_store().set_members(&members);
            // A manager can win an election before it knows that it has lost its vote.
            if self.is_leader() && !members.voters.contains(&self.id()) {
                self.step_down();
            }
        }
    }

    /// Lets the voter with the longest log take over, if one answers. Raft gives up after an election timeout.
    pub(crate) fn hand_over(&mut self) {
        let voters = self.members().voters.iter().copied();
        let successor = voters
            .filter(|id| self.contact(*id) == Contact::Current)
            .max_by_key(|id| {
                (
                    self.matched(*id),
                    std::cmp::Reverse(self.silent_ticks.get(id)),
                )
            });
        if let Some(id) = successor.filter(|_| self.is_leader() && !self.is_handing_over()) {
            self.node.transfer_leader(id);
        }
    }

    /// Returns whether another voter is about to take over. Raft drops proposals then.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Counts the ticks for which members are silent and the disk stalls.
    pub(super) fn tick_as_leader(&mut self) {
        let others = self.members().all().filter(|id| *id != self.id());
        let ticks = |id| self.silent_ticks.get(&id).map_or(1, |ticks| ticks + 1);
        self.silent_ticks = others.map(|id| (id, ticks(id))).collect();
        self.stalled_ticks += u64::from(!self.writing.is_empty());
        if self.stalled_ticks >= STALLED_AFTER_TICKS {
            self.hand_over();
        }
    }

    fn contact(&self, id: u64) -> Contact {
        let matched = self.matched(id);
        let last = self.node.raft.raft_log.last_index();
        match self.silent_ticks.get(&id) {
            _ if id == self.id() => Contact::Leader,
            Some(SILENT_AFTER_TICKS..) => Contact::Silent,
            _ if matched > 0 && matched + CAUGHT_UP_ENTRIES >= last => Contact::Current,
            _ => Contact::Behind,
        }
    }

    /// Returns the last entry that a member has confirmed to this leader.
    fn matched(&self, id: u64) -> u64 {
        self.node
            .raft
            .prs()
            .get(id)
            .map_or(0, |progress| progress.matched)
    }
}

fn conf_change(step: MemberChange) -> ConfChange {
    let (change_type, node_id) = match step {
        MemberChange::AddStandby(id) | MemberChange::Demote(id) => {
            (ConfChangeType::AddLearnerNode, id)
        }
        MemberChange::Promote(id) => (ConfChangeType::AddNode, id),
        MemberChange::Remove(id) => (ConfChangeType::RemoveNode, id),
    };
    ConfChange {
        change_type,
        node_id,
        ..ConfChange::default()
    }
}
