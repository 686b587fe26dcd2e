//! Wraps the `raft` crate, by which managers agree on the order of log entries. Only this module and its helpers `log` and
//! `peer_message` use it.
//!
//! The crate chooses random election timeouts. This module replaces them with values derived from a seed, so that
//! simulations are reproducible.

mod leader;
mod lost_log;
mod snapshots;

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::Message;
use raft::{Config, RawNode, ReadOnlyOption, SnapshotStatus, StateRole};

use super::log::{Log, from_raft, snapshot_from_raft};
use super::members::Members;
use super::peer_message::{self, PeerMessage};
use super::stored::{LogEntry, Persist, Snapshot, Stored};
use crate::limits::{ELECTION_TICKS, HEARTBEAT_TICKS, MAX_PEER_MESSAGE_BYTES, MAX_PEER_MESSAGES};

/// The results of raft steps, in order.
pub(super) enum RaftOutput {
    /// Must be written before [`Group::persisted`] is called.
    Persist(Persist),
    /// Must be sent to another manager. It may get lost.
    Send(PeerMessage),
    /// The group has agreed on these entries.
    Committed(Vec<LogEntry>),
    /// The manager was too far behind. The snapshot that it has just received replaces its state.
    Restored,
    /// Most voters have answered the call of [`Group::confirm_lead`] that returned this number.
    Confirmed(u64),
}

/// A manager's membership in its group.
pub(super) struct Group {
    node: RawNode<Log>,
    seed: u64,
    /// The number of elections that this manager has started.
    elections: u64,
    /// The sequence number of the last [`Persist`].
    sequence: u64,
    /// The number of the last [`Group::confirm_lead`].
    confirmations: u64,
    /// The index of the last entry that was returned as committed.
    applied: u64,
    /// The index of the last entry that was on the disk at the start.
    last_stored: u64,
    /// Pending writes, oldest first.
    writing: VecDeque<Writing>,
    /// On the leader: the ticks since the last message of each member.
    silent_ticks: BTreeMap<u64, u64>,
    /// On the leader: the ticks for which the oldest write has been pending.
    stalled_ticks: u64,
    /// While the state is wrong: the last term in which this manager has requested a snapshot.
    repair_term: Option<u64>,
    doubts: lost_log::Doubts,
}

struct Writing {
    sequence: u64,
    /// The newest raft `Ready` that is durable once this was written.
    number: Option<u64>,
    /// The last entry in the snapshot of another manager, if the write contains one.
    restored: Option<u64>,
    /// Messages that may only be sent after the write.
    messages: Vec<Message>,
}

impl Group {
    pub(super) fn new(id: u64, seed: u64, stored: &Stored) -> raft::Result<Self> {
        let config = Config {
            id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: stored.snapshot.index,
            max_size_per_msg: MAX_PEER_MESSAGE_BYTES,
            max_inflight_msgs: MAX_PEER_MESSAGES,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, Log::new(stored), &logger)?;
        let applied = stored.snapshot.index;
        let mut group = Self {
            last_stored: stored.entries.last().map_or(0, |entry| entry.index),
            node,
            seed,
            elections: 0,
            sequence: 0,
            confirmations: 0,
            applied,
            writing: VecDeque::new(),
            silent_ticks: BTreeMap::new(),
            stalled_ticks: 0,
            repair_term: None,
            doubts: lost_log::Doubts::default(),
        };
        group.set_election_timeout();
        Ok(group)
    }

    pub(super) fn id(&self) -> u64 {
        self.node.raft.id
    }

    pub(super) fn members(&self) -> &Members {
        self.node.store().members()
    }

    /// Makes the only voter the leader immediately. The committed entries must be applied, because they may add voters.
    pub(super) fn start(&mut self) -> raft::Result<()> {
        match self.members().voters == [self.id()] {
            true => self.node.campaign(),
            false => Ok(()),
        }
    }

    /// Becomes a follower that knows no leader.
    pub(super) fn step_down(&mut self) {
        let raft = &mut self.node.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    pub(super) fn tick(&mut self) {
        let may_lead = self.is_leader() || self.may_lead(self.log_end());
        self.tick_comparison();
        if self.waits_for_snapshot() || !may_lead {
            return self.tick_without_election();
        }
        let has_timed_out = self.node.tick();
        if self.is_leader() {
            return self.tick_as_leader();
        }
        self.elections += u64::from(has_timed_out);
        self.silent_ticks.clear();
    }

    /// Handles a message. Invalid and outdated messages are dropped, as if they were lost.
    pub(super) fn receive(&mut self, message: PeerMessage) {
        // The message may be for a former member on the same node.
        if message.to != self.id() {
            return;
        }
        self.receive_report(&message);
        if let Some(message) = peer_message::decode(message)
            && !self.disturbs_repair(&message)
            && self.admits(&message)
        {
            self.silent_ticks.remove(&message.from);
            let _ = self.node.step(message);
        }
    }

    /// Returns the entries that were not returned as committed yet.
    pub(super) fn unapplied(&self) -> impl Iterator<Item = LogEntry> {
        self.node.store().entries_after(self.applied)
    }

    /// Returns the entries that the rows on the disk do not include.
    pub(super) fn unsaved(&self) -> impl Iterator<Item = LogEntry> {
        let log = self.node.store();
        log.entries_after(log.saved_index())
    }

    /// Asks the voters whether this manager still leads, without writing an entry.
    pub(super) fn confirm_lead(&mut self) -> u64 {
        self.confirmations += 1;
        self.node
            .read_index(self.confirmations.to_le_bytes().into());
        self.confirmations
    }

    /// Proposes an entry. Returns its index and term, or `None` if this manager is not the leader.
    pub(super) fn propose(&mut self, data: Vec<u8>) -> Option<(u64, u64)> {
        self.node.propose(Vec::new(), data).ok()?;
        let log = &self.node.raft.raft_log;
        Some((log.last_index(), log.last_term()))
    }

    /// Records that a message could not be sent.
    pub(super) fn report_unreachable(&mut self, id: u64) {
        self.node.report_unreachable(id);
    }

    /// Records whether a snapshot has reached a follower. Until then, the follower gets nothing else.
    pub(super) fn report_snapshot(&mut self, id: u64, arrived: bool) {
        let status = match arrived {
            true => SnapshotStatus::Finish,
            false => SnapshotStatus::Failure,
        };
        self.node.report_snapshot(id, status);
    }

    /// Records that everything up to this [`Persist`] is on disk. Returns messages that can be sent now.
    pub(super) fn persisted(&mut self, sequence: u64) -> Vec<RaftOutput> {
        self.stalled_ticks = 0;
        let mut outputs = Vec::new();
        while self
            .writing
            .front()
            .is_some_and(|first| first.sequence <= sequence)
        {
            let Some(written) = self.writing.pop_front() else {
                break;
            };
            if let Some(number) = written.number {
                self.node.on_persist_ready(number);
            }
            if let Some(index) = written.restored {
                self.node.advance_apply_to(index);
            }
            outputs.extend(written.messages.into_iter().map(send));
        }
        outputs
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns whether this manager leads and has returned all entries of earlier leaders.
    pub(super) fn is_ready_to_lead(&self) -> bool {
        self.is_leader() && self.node.store().term_at(self.applied) == Some(self.node.raft.term)
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) fn has_replayed_log(&self) -> bool {
        self.applied >= self.last_stored
    }

    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|id| *id != 0)
    }

    /// Returns all outputs of raft. The caller must apply committed entries before any other call.
    pub(super) fn drain(&mut self) -> Vec<RaftOutput> {
        let mut outputs = Vec::from_iter(self.doubts.outbox.drain(..).map(RaftOutput::Send));
        while self.node.has_ready() {
            self.drain_once(&mut outputs);
        }
        self.set_election_timeout();
        outputs
    }

    fn drain_once(&mut self, outputs: &mut Vec<RaftOutput>) {
        let mut ready = self.node.ready();
        let messages = ready.take_messages().into_iter();
        outputs.extend(messages.map(send));
        let after_write = ready.take_persisted_messages();

        let snapshot = (!ready.snapshot().is_empty()).then(|| snapshot_from_raft(ready.snapshot()));
        if let Some(snapshot) = &snapshot {
            self.node.mut_store().restore(snapshot);
        }
        let entries = ready.take_entries();
        let written: Vec<LogEntry> = entries.iter().map(from_raft).collect();
        self.node.mut_store().append(entries);
        if let Some(vote) = ready.hs() {
            self.node.mut_store().set_vote(vote);
        }
        let committed: Vec<LogEntry> = ready
            .take_committed_entries()
            .iter()
            .map(from_raft)
            .collect();

        let confirmed = ready.take_read_states().into_iter();
        let confirmed = confirmed.filter_map(|read| read.request_ctx.try_into().ok());
        outputs.extend(confirmed.map(|number| RaftOutput::Confirmed(u64::from_le_bytes(number))));
        let (must_sync, number) = (ready.must_sync(), ready.number());
        self.node.advance_append_async(ready);
        let restored = snapshot.as_ref().map(|snapshot| snapshot.index);
        if must_sync {
            let persist = self.persist(snapshot, restored.is_some(), written);
            let sequence = persist.sequence;
            self.writing.push_back(Writing {
                sequence,
                number: Some(number),
                restored,
                messages: after_write,
            });
            outputs.push(RaftOutput::Persist(persist));
        } else if let Some(last) = self.writing.back_mut() {
            // There is nothing to write, but messages must not overtake pending writes.
            last.number = Some(number);
            last.messages.extend(after_write);
        } else {
            self.node.on_persist_ready(number);
            outputs.extend(after_write.into_iter().map(send));
        }

        if let Some(index) = restored {
            (self.applied, self.repair_term) = (index, None);
            outputs.push(RaftOutput::Restored);
        }
        for entry in &committed {
            self.change_members(entry);
        }
        if let Some(last) = committed.last() {
            self.applied = last.index;
            outputs.push(RaftOutput::Committed(committed));
            self.node.advance_apply_to(self.applied);
        }
    }

    fn persist(
        &mut self,
        snapshot: Option<Snapshot>,
        replaces_all: bool,
        entries: Vec<LogEntry>,
    ) -> Persist {
        self.sequence += 1;
        Persist {
            sequence: self.sequence,
            snapshot,
            replaces_all,
            entries,
            vote: self.node.store().vote(),
        }
    }

    /// Sets the time that this manager waits for a leader, derived from the seed, the term and the number of its
    /// elections. Managers with equal timeouts could otherwise block each other's election forever.
    fn set_election_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let mixed = scramble(self.seed ^ scramble(raft.term ^ scramble(self.elections)));
        let span = ELECTION_TICKS as u64;
        raft.set_randomized_election_timeout(ELECTION_TICKS + (mixed % span) as usize);
    }
}

fn send(message: Message) -> RaftOutput {
    RaftOutput::Send(peer_message::encode(&message))
}

/// Mixes the bits of a number (the finalizer of SplitMix64), so that similar inputs give unrelated results.
fn scramble(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
