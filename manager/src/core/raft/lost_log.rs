//! Protects the group from a manager whose disk was set back, for example to a snapshot of its virtual machine.
//!
//! Raft assumes that a member never forgets an entry that it has confirmed. The disk cannot tell that it is old, so the
//! managers compare their logs after each start, and check each message for signs of forgotten entries.
//!
//! Invariant: a member number starts with an empty log only once. A manager that has lost all or part of its log
//! rejoins with a new member number.

use std::collections::BTreeSet;

use cluster::view::ManagerFault;
use cluster::{NodeId, Timestamp};
use raft::eraftpb::{Message, MessageType};

use super::Group;
use crate::core::peer_message::PeerMessage;
use crate::core::stored::member_change_of;
use crate::limits::COMPARISON_TICKS;

// These message kinds are numbered after raft's own.
/// A manager has started, and asks for the end of the receiver's log.
const HELLO: i32 = 101;
/// The answer to [`HELLO`].
const LOG_END: i32 = 102;
/// The sender lacks entries that it has confirmed to the receiver.
const LOST_ENTRIES: i32 = 103;
/// The receiver has committed entries that the sender, which leads, lacks.
const CONFLICT: i32 = 104;

/// A manager's doubts about its own log.
#[derive(Default)]
pub(super) struct Doubts {
    comparison: Option<Comparison>,
    /// Whether [`Group::start`] must be called after the comparison.
    defers_campaign: bool,
    /// Whether the comparison has ended with enough answers for an election, but not from all members.
    may_repeat_term: bool,
    /// Why the manager takes no part in the group, with the term in which it has found that out.
    fault: Option<(ManagerFault, u64)>,
    /// Messages that wait to be sent.
    pub(super) outbox: Vec<PeerMessage>,
    /// On the leader: the members that have lost entries.
    forgetful: BTreeSet<u64>,
}

/// The first moments after a start, in which a manager votes only for a log that is as new as all that it hears of.
struct Comparison {
    ticks_left: u64,
    /// The members that have not answered.
    silent: BTreeSet<u64>,
    /// The nodes whose managers cannot answer, because they run another release.
    other_release: BTreeSet<NodeId>,
    /// The term and index of the newest entry that a voter has.
    newest: (u64, u64),
}

impl Comparison {
    /// Returns whether only answers are missing that will never come.
    fn is_in_vain(&self) -> bool {
        let cannot_answer = |id: &u64| self.other_release.contains(&NodeId::of_member(*id));
        !self.silent.is_empty() && self.silent.iter().all(cannot_answer)
    }
}

impl Group {
    /// Asks the other members for their logs. An election waits for their answers, but not for long.
    pub(crate) fn compare_logs(&mut self) {
        let others = self.members().all().filter(|id| *id != self.id());
        let silent = BTreeSet::from_iter(others);
        self.doubts.defers_campaign = true;
        self.doubts.comparison = Some(Comparison {
            ticks_left: COMPARISON_TICKS,
            silent,
            other_release: BTreeSet::new(),
            newest: self.log_end(),
        });
        self.greet();
    }

    /// Stops waiting for the log of a manager that runs another release.
    pub(crate) fn report_other_release(&mut self, node: NodeId) {
        if let Some(comparison) = &mut self.doubts.comparison {
            comparison.other_release.insert(node);
        }
    }

    pub(crate) fn fault(&self) -> Option<ManagerFault> {
        self.doubts.fault.map(|(fault, _)| fault)
    }

    /// Keeps the state, because the leader of a term has sent a snapshot that lacks some of its changes.
    pub(crate) fn refuse_snapshot(&mut self, term: u64) {
        if term >= self.node.raft.term {
            self.halt(ManagerFault::Diverged, term);
        }
    }

    /// Returns the members that need a new number, because they could vote twice in a term with the old one.
    pub(crate) fn take_forgetful_members(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.doubts.forgetful)
    }

    /// Returns whether a manager with this last entry may become the leader, as far as this one knows.
    pub(super) fn may_lead(&self, log_end: (u64, u64)) -> bool {
        let comparison = self.doubts.comparison.as_ref();
        self.doubts.fault.is_none()
            && comparison.is_none_or(|it| it.silent.is_empty() && log_end >= it.newest)
    }

    /// Returns the term and index of the last entry.
    pub(super) fn log_end(&self) -> (u64, u64) {
        let log = &self.node.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    pub(super) fn tick_comparison(&mut self) {
        let raft = &self.node.raft;
        // A leader of the present term has checked this log.
        let is_current = self.leader().is_some() && raft.commit_to_current_term();
        let has_leader = self.leader().is_some();
        let Some(mut comparison) = self.doubts.comparison.take() else {
            return;
        };
        comparison.ticks_left -= 1;
        if comparison.ticks_left == 0 || is_current || comparison.is_in_vain() {
            let voters = &self.members().voters;
            let answers = voters.iter().filter(|id| !comparison.silent.contains(id));
            self.doubts.may_repeat_term =
                !has_leader && !comparison.silent.is_empty() && answers.count() > voters.len() / 2;
        } else {
            self.doubts.comparison = Some(comparison);
            self.greet();
        }
    }

    /// Ends the start once the other members have answered, or the wait for them is over. The only voter then leads.
    pub(crate) fn finish_start(&mut self, now: Timestamp) -> raft::Result<()> {
        if !self.doubts.defers_campaign || !self.may_lead(self.log_end()) {
            return Ok(());
        }
        self.doubts.defers_campaign = false;
        if self.members().voters == [self.id()] || self.doubts.may_repeat_term {
            // If this log is old, it may have had the next term before. Raft takes entries with the same term and index
            // for equal, so an absent manager would not notice the difference.
            let raft = &mut self.node.raft;
            raft.become_follower(raft.term.max(now.0), raft::INVALID_ID);
        }
        self.start()
    }

    /// Handles a message of this module. Other kinds have no effect.
    pub(super) fn receive_report(&mut self, message: &PeerMessage) {
        let term = self.node.raft.term;
        match message.kind {
            HELLO => {
                // A standby has no election timeout that would make it forget its leader.
                if self.leader() == Some(message.from)
                    && !self.members().voters.contains(&self.id())
                {
                    self.step_down();
                }
                if self.doubts.fault.is_none() {
                    self.report(LOG_END, message.from);
                }
                self.record_log_end(message);
            }
            LOG_END => self.record_log_end(message),
            LOST_ENTRIES if self.is_leader() && message.term == term => {
                self.doubts.forgetful.insert(message.from);
            }
            CONFLICT if message.term >= term => self.halt(ManagerFault::Diverged, message.term),
            _ => {}
        }
    }

    /// Returns whether raft may see a message. Otherwise it would panic, or accept a log that contradicts its own.
    pub(super) fn admits(&mut self, message: &Message) -> bool {
        use MessageType::{
            MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote,
        };
        let is_from_leader = matches!(message.msg_type, MsgAppend | MsgHeartbeat);
        // The next leader was elected without this manager, and sends it whatever it lacks.
        self.doubts.fault.take_if(|(fault, term)| {
            *fault == ManagerFault::LostEntries && is_from_leader && message.term > *term
        });
        let (term, last_index) = (self.node.raft.term, self.log_end().1);
        match message.msg_type {
            _ if self.doubts.fault.is_some() => {}
            MsgRequestPreVote | MsgRequestVote => {
                return self.may_lead((message.log_term, message.index));
            }
            // A heartbeat commits only entries that the receiver has confirmed.
            MsgHeartbeat if message.term >= term && message.commit > last_index => {
                self.halt(ManagerFault::LostEntries, message.term);
            }
            MsgAppend if message.term >= term && self.contradicts_committed(message) => {
                self.halt(ManagerFault::Diverged, message.term);
            }
            MsgAppendResponse
                if self.is_leader()
                    && message.term == term
                    && !message.reject
                    && message.index > last_index =>
            {
                self.report(CONFLICT, message.from);
            }
            _ => return true,
        }
        if let Some((ManagerFault::LostEntries, term)) = self.doubts.fault
            && message.msg_type == MsgHeartbeat
        {
            let report = self.message(LOST_ENTRIES, message.from);
            self.doubts.outbox.push(PeerMessage { term, ..report });
        }
        false
    }

    /// Returns whether a leader has other entries than those that this manager knows to be committed.
    fn contradicts_committed(&self, message: &Message) -> bool {
        let committed = self.node.raft.raft_log.committed;
        let entries = message
            .entries
            .iter()
            .map(|entry| (entry.index, entry.term));
        let claims = [(message.index, message.log_term)]
            .into_iter()
            .chain(entries);
        claims
            .take_while(|(index, _)| *index <= committed)
            .any(|(index, term)| {
                self.node
                    .store()
                    .term_at(index)
                    .is_some_and(|own| own != term)
            })
    }

    fn record_log_end(&mut self, message: &PeerMessage) {
        let is_voter = self.members().voters.contains(&message.from);
        // Nothing is committed without the only voter, unless it has been joined by others meanwhile.
        let has_forgotten = self.members().voters == [self.id()]
            && message.commit > self.log_end().1
            && self
                .unapplied()
                .all(|entry| member_change_of(&entry).is_none());
        let is_leader = self.is_leader();
        let Some(comparison) = self.doubts.comparison.as_mut().filter(|_| !is_leader) else {
            return;
        };
        comparison.silent.remove(&message.from);
        if is_voter {
            comparison.newest = comparison.newest.max((message.log_term, message.index));
        }
        if has_forgotten {
            self.halt(ManagerFault::OlderThanStandby, self.node.raft.term);
        }
    }

    fn halt(&mut self, fault: ManagerFault, term: u64) {
        self.doubts.fault = Some((fault, term));
        self.step_down();
    }

    fn greet(&mut self) {
        let comparison = self.doubts.comparison.iter();
        for member in Vec::from_iter(comparison.flat_map(|it| &it.silent).copied()) {
            self.report(HELLO, member);
        }
    }

    fn report(&mut self, kind: i32, to: u64) {
        let message = self.message(kind, to);
        self.doubts.outbox.push(message);
    }

    fn message(&self, kind: i32, to: u64) -> PeerMessage {
        let (log_term, index) = self.log_end();
        PeerMessage {
            kind,
            from: self.id(),
            to,
            term: self.node.raft.term,
            log_term,
            index,
            commit: self.node.raft.raft_log.committed,
            ..PeerMessage::default()
        }
    }
}
