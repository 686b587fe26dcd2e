//! The log in memory, as raft reads it. It is always at least as new as the log on disk.

use std::cell::Cell;
use std::collections::VecDeque;

use cluster::rows::Rows;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot as RaftSnapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::members::Members;
use super::stored::{LogEntry, Snapshot, Stored, Vote, is_member_change};

/// The latest entries, and the vote.
pub(super) struct Log {
    /// Index and term of the last entry that a snapshot has replaced.
    base: (u64, u64),
    /// All entries after `base`, without gaps.
    entries: VecDeque<Entry>,
    /// The size of the data in `entries`, in bytes.
    bytes: u64,
    members: Members,
    vote: Vote,
    /// Whether a follower needs a newer snapshot.
    wanted: Cell<bool>,
    /// The snapshot on the disk, without its rows. The shell adds them when it sends the snapshot.
    saved: Snapshot,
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
            saved: without_rows(&stored.snapshot),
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

    /// Records a new snapshot. Removes entries that it replaces, until at most this number and size remain.
    pub(super) fn compact(&mut self, snapshot: &Snapshot, (count, bytes): (usize, u64)) {
        self.saved = without_rows(snapshot);
        while self.base.0 < snapshot.index && (self.entries.len() > count || self.bytes > bytes) {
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
        self.saved = without_rows(snapshot);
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

    pub(super) fn set_members(&mut self, state: &ConfState) {
        self.members = Members {
            voters: state.voters.clone(),
            standbys: state.learners.clone(),
        };
        self.members.voters.sort_unstable();
        self.members.standbys.sort_unstable();
    }

    /// Returns the last entry that the rows on the disk include.
    pub(super) fn saved_index(&self) -> u64 {
        self.saved.index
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
        let (limit, mut bytes) = (max_size.into().unwrap_or(u64::MAX), 0);
        // The first entry is returned whatever its size.
        let fits = |entry: &&Entry| {
            bytes += size(entry);
            entry.index == low || bytes <= limit
        };
        Ok(self
            .entries
            .range(from..to)
            .take_while(fits)
            .cloned()
            .collect())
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

    /// Returns the snapshot for a follower, or requests a newer one. A follower refuses a snapshot that does not list it.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<RaftSnapshot> {
        if self.saved.index >= request_index && members_in(&self.saved).all().any(|id| id == to) {
            return Ok(snapshot_to_raft(self.saved.clone()));
        }
        self.wanted.set(true);
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

fn without_rows(snapshot: &Snapshot) -> Snapshot {
    let Members { voters, standbys } = members_in(snapshot);
    Snapshot {
        voters,
        standbys,
        rows: Rows::default(),
        ..*snapshot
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

pub(super) fn snapshot_to_raft(snapshot: Snapshot) -> RaftSnapshot {
    let mut raft = RaftSnapshot::default();
    let metadata = raft.mut_metadata();
    metadata.index = snapshot.index;
    metadata.term = snapshot.term;
    metadata.set_conf_state(conf_state(&members_in(&snapshot)));
    raft.data = snapshot.rows.0.into();
    raft
}

pub(super) fn snapshot_from_raft(snapshot: &RaftSnapshot) -> Snapshot {
    let metadata = snapshot.get_metadata();
    Snapshot {
        index: metadata.index,
        term: metadata.term,
        voters: metadata.get_conf_state().voters.clone(),
        standbys: metadata.get_conf_state().learners.clone(),
        rows: Rows(snapshot.data.to_vec()),
    }
}
