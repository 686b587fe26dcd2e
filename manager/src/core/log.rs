//! The log in memory, as raft reads it. It is always at least as new as the log on disk.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot as RaftSnapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::members::Members;
use super::stored::{LogEntry, Snapshot, Stored, Vote, is_member_change};

/// The entries since the last snapshot, and the vote.
pub(super) struct Log {
    /// Index and term of the last entry that a snapshot has replaced.
    base: (u64, u64),
    /// All entries after `base`, without gaps.
    entries: VecDeque<Entry>,
    /// The size of the data in `entries`, in bytes.
    bytes: u64,
    members: Members,
    vote: Vote,
    /// Whether a follower needs a snapshot.
    wanted: Cell<bool>,
    /// The snapshot for followers, as long as one of them needs it.
    offered: Option<Snapshot>,
}

impl Log {
    pub(super) fn new(stored: &Stored) -> Self {
        let mut log = Self {
            base: (stored.snapshot.index, stored.snapshot.term),
            entries: VecDeque::new(),
            bytes: 0,
            members: members_in(&stored.snapshot),
            vote: stored.vote,
            wanted: Cell::new(false),
            offered: None,
        };
        log.append(stored.entries.iter().map(to_raft).collect());
        log
    }

    /// Appends entries. They replace all entries from the index of the first one.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        while self
            .entries
            .back()
            .is_some_and(|last| last.index >= first.index)
        {
            self.bytes -= self.entries.pop_back().map_or(0, |entry| size(&entry));
        }
        self.bytes += entries.iter().map(size).sum::<u64>();
        self.entries.extend(entries);
    }

    /// Removes the entries up to `index`, which a snapshot has replaced.
    pub(super) fn compact(&mut self, index: u64) {
        self.offered = None;
        while self
            .entries
            .front()
            .is_some_and(|first| first.index <= index)
        {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= size(&entry);
                self.base = (entry.index, entry.term);
            }
        }
    }

    /// Replaces the whole log with the snapshot of another manager.
    pub(super) fn restore(&mut self, snapshot: &Snapshot) {
        self.entries.clear();
        self.bytes = 0;
        self.base = (snapshot.index, snapshot.term);
        self.members = members_in(snapshot);
        self.vote.committed = self.vote.committed.max(snapshot.index);
    }

    pub(super) fn set_vote(&mut self, vote: &HardState) {
        self.vote = Vote {
            term: vote.term,
            voted_for: vote.vote,
            committed: vote.commit,
        };
    }

    pub(super) fn vote(&self) -> Vote {
        self.vote
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    /// Changes the members. A snapshot for followers must list all members, so an older one is of no use now.
    pub(super) fn set_members(&mut self, state: &ConfState) {
        self.members = Members {
            voters: state.voters.clone(),
            standbys: state.learners.clone(),
        };
        self.members.voters.sort_unstable();
        self.members.standbys.sort_unstable();
        self.offered = None;
    }

    /// Returns the number and size of the entries.
    pub(super) fn size(&self) -> (u64, u64) {
        (self.entries.len() as u64, self.bytes)
    }

    pub(super) fn entries_after(&self, index: u64) -> impl Iterator<Item = LogEntry> {
        let entries = self.entries.iter();
        entries
            .filter(move |entry| entry.index > index)
            .map(from_raft)
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        self.position(index)
            .and_then(|at| self.entries.get(at))
            .map(|entry| entry.term)
    }

    /// Returns whether a follower needs a snapshot, once per request.
    pub(super) fn take_wanted(&self) -> bool {
        self.wanted.take()
    }

    pub(super) fn offer(&mut self, snapshot: Snapshot) {
        self.offered = Some(snapshot);
    }

    fn position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base.0)?.checked_sub(1)?).ok()
    }

    fn last(&self) -> u64 {
        self.entries.back().map_or(self.base.0, |entry| entry.index)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let vote = HardState {
            term: self.vote.term,
            vote: self.vote.voted_for,
            commit: self.vote.committed,
            ..HardState::default()
        };
        Ok(RaftState::new(vote, conf_state(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let (Some(from), Some(to)) = (self.position(low), self.position(high)) else {
            return Err(Error::Store(StorageError::Compacted));
        };
        if to > self.entries.len() {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let mut entries: Vec<Entry> = self.entries.range(from..to).cloned().collect();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.term_at(index)
            .ok_or(Error::Store(match index < self.base.0 {
                true => StorageError::Compacted,
                false => StorageError::Unavailable,
            }))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the snapshot for a follower. The first call requests it; a later call returns it.
    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<RaftSnapshot> {
        match &self.offered {
            Some(snapshot) if snapshot.index >= request_index.max(self.base.0) => {
                Ok(snapshot_to_raft(snapshot))
            }
            _ => {
                self.wanted.set(true);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

fn size(entry: &Entry) -> u64 {
    entry.data.len() as u64
}

fn members_in(snapshot: &Snapshot) -> Members {
    Members {
        voters: snapshot.voters.clone(),
        standbys: snapshot.standbys.clone(),
    }
}

fn conf_state(members: &Members) -> ConfState {
    ConfState {
        voters: members.voters.clone(),
        learners: members.standbys.clone(),
        ..ConfState::default()
    }
}

pub(super) fn to_raft(entry: &LogEntry) -> Entry {
    Entry {
        entry_type: match is_member_change(&entry.data) {
            true => EntryType::EntryConfChange,
            false => EntryType::EntryNormal,
        },
        index: entry.index,
        term: entry.term,
        data: entry.data.clone().into(),
        ..Entry::default()
    }
}

/// Converts an entry. The leader's own change of members has our JSON beside raft's encoding, which is not needed again.
pub(super) fn from_raft(entry: &Entry) -> LogEntry {
    let data = match entry.context.is_empty() {
        true => &entry.data,
        false => &entry.context,
    };
    LogEntry {
        index: entry.index,
        term: entry.term,
        data: data.to_vec(),
    }
}

pub(super) fn snapshot_to_raft(snapshot: &Snapshot) -> RaftSnapshot {
    let mut raft = RaftSnapshot {
        data: snapshot.state.clone().into(),
        ..RaftSnapshot::default()
    };
    let metadata = raft.mut_metadata();
    metadata.index = snapshot.index;
    metadata.term = snapshot.term;
    metadata.set_conf_state(conf_state(&members_in(snapshot)));
    raft
}

pub(super) fn snapshot_from_raft(snapshot: &RaftSnapshot) -> Snapshot {
    let metadata = snapshot.get_metadata();
    Snapshot {
        index: metadata.index,
        term: metadata.term,
        voters: metadata.get_conf_state().voters.clone(),
        standbys: metadata.get_conf_state().learners.clone(),
        state: snapshot.data.to_vec(),
    }
}
