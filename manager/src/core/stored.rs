//! The data that a manager keeps on disk. These types are independent of raft, whose parser never reads data from
//! outside.

use cluster::State;
use cluster::rows::Rows;
use serde::{Deserialize, Serialize};

use super::members::MemberChange;

/// The data that a manager starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The member number of the manager that owns the data.
    pub member: u64,
    /// The promises made to other managers.
    pub vote: Vote,
    /// The state after a certain entry.
    pub snapshot: Snapshot,
    /// All entries after the snapshot, without gaps.
    pub entries: Vec<LogEntry>,
}

/// The vote of a manager, and the last entry that it knew to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The newest term that the manager has seen.
    pub term: u64,
    /// The id of the manager that got the vote in this term, or 0.
    pub voted_for: u64,
    /// The last entry known to be committed. It may be too old, but never too new.
    pub committed: u64,
}

/// The state after a certain log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The index of the last entry that the state includes.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The ids of the managers that vote.
    pub voters: Vec<u64>,
    /// The ids of the managers that follow the log without a vote.
    pub standbys: Vec<u64>,
    /// The rows of the state. See [`Persist::replaces_all`].
    #[serde(skip)]
    pub rows: Rows,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The position in the log.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The encoded [`Content`].
    pub data: Vec<u8>,
}

/// The content of an entry. The first byte of its data tells the kinds apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// The first entry of a leader.
    Empty,
    /// A change of the group's members, as a JSON object.
    Members(&'a [u8]),
    /// The [`Rows`] that have changed.
    Changes(&'a [u8]),
    /// All [`Rows`] of a state that the leader has migrated. They replace the rows of the earlier release.
    Migration(&'a [u8]),
    /// An entry of an earlier release, for [`State::migrate`].
    Old(&'a [u8]),
}

impl<'a> Content<'a> {
    const CHANGES: u8 = b'c';
    const MIGRATION: u8 = b'm';

    /// Decodes the data of an entry.
    #[must_use]
    pub fn of(data: &'a [u8]) -> Self {
        match data {
            [] => Self::Empty,
            [b'{', ..] => Self::Members(data),
            [Self::CHANGES, rows @ ..] => Self::Changes(rows),
            [Self::MIGRATION, rows @ ..] => Self::Migration(rows),
            _ => Self::Old(data),
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Empty => Vec::new(),
            Self::Members(data) | Self::Old(data) => data.to_vec(),
            Self::Changes(rows) => [&[Self::CHANGES], rows].concat(),
            Self::Migration(rows) => [&[Self::MIGRATION], rows].concat(),
        }
    }
}

/// Data to write: first the snapshot, then entries and vote. [`super::Input::Persisted`] confirms it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    /// The number of this write, from 1.
    pub sequence: u64,
    /// A new snapshot. It replaces the old one and all entries up to its index.
    pub snapshot: Option<Snapshot>,
    /// Whether the snapshot replaces all rows and the whole log. Otherwise it has only the rows that changed.
    pub replaces_all: bool,
    /// New entries. They replace all entries from the index of the first one.
    pub entries: Vec<LogEntry>,
    /// The current vote.
    pub vote: Vote,
}

impl Stored {
    /// Returns the initial data of all managers in a new group. The salt of the state is the id of the first manager.
    ///
    /// The ids are stored in a snapshot instead of an entry, so that managers that join later receive them with all
    /// other data.
    #[must_use]
    pub fn first(voters: &[u64]) -> Self {
        let salt = voters.first().copied().unwrap_or_default();
        let snapshot = Snapshot {
            index: 1,
            term: 1,
            voters: voters.to_vec(),
            standbys: Vec::new(),
            rows: Rows::default().with(&State::with_salt(salt).into_rows()),
        };
        Self {
            member: salt,
            vote: Vote {
                term: 1,
                voted_for: 0,
                committed: 1,
            },
            snapshot,
            entries: Vec::new(),
        }
    }

    /// Returns the initial data of a manager that joins a group. The leader replaces it with a snapshot.
    #[must_use]
    pub fn joining(member: u64) -> Self {
        let mut stored = Self::first(&[]);
        (stored.snapshot.index, stored.snapshot.term) = (0, 0);
        (stored.member, stored.vote) = (member, Vote::default());
        stored
    }

    /// Applies a write in memory, as the disk does.
    pub fn apply(&mut self, persist: Persist) {
        if let Some(snapshot) = persist.snapshot {
            self.entries
                .retain(|entry| !persist.replaces_all && entry.index > snapshot.index);
            let kept = if persist.replaces_all {
                &Rows::default()
            } else {
                &self.snapshot.rows
            };
            self.snapshot = Snapshot {
                rows: kept.with(&snapshot.rows),
                ..snapshot
            };
        }
        if let Some(first) = persist.entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
        }
        self.entries.extend(persist.entries);
        self.vote = persist.vote;
    }
}

/// Parses the change of members in an entry; `None` for other kinds of entries.
pub(super) fn member_change_of(
    entry: &LogEntry,
) -> Option<Result<MemberChange, serde_json::Error>> {
    is_member_change(&entry.data).then(|| serde_json::from_slice(&entry.data))
}

/// Returns whether an entry changes the members of the group.
pub(super) fn is_member_change(data: &[u8]) -> bool {
    matches!(Content::of(data), Content::Members(_))
}

/// Serializes a value for an entry.
pub(super) fn encode<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value)
        .expect("all maps in cluster types have text keys, so they can be serialized as JSON")
}
