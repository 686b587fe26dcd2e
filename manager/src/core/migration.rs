//! Migrates the data of an earlier release, with one entry of the log.
//!
//! Managers of two releases exchange no messages, so the upgraded ones elect a leader once they are the majority.
//! Until then, a manager leaves its rows and its log as they are, and the earlier release can still open them. Its state
//! is provisional: it serves queries, but nobody decides anything from it.
//!
//! The new leader has all committed entries. It migrates its own rows and log, and proposes the whole result. Other
//! managers have saved other parts of the log and could get another result, so they take the leader's.

use cluster::rows::{Rows, RowsError};
use cluster::{ClusterVersion, State, Timestamp};

use super::stored::Content;
use super::{LogEntry, ManagerCore, Output};

const _: () = assert!(
    matches!(ClusterVersion::PREVIOUS, ClusterVersion(0, 5)),
    "the log of release 0.6 has rows, which `migrate` must add to the saved ones"
);

impl ManagerCore {
    /// Returns whether the data still has the format of an earlier release.
    #[must_use]
    pub fn awaits_migration(&self) -> bool {
        self.rows.old.is_some()
    }

    /// Migrates the rows and the whole log of an earlier release. Returns `None` if that has happened already.
    pub(super) fn migrated_state(&self, now: Timestamp) -> Result<Option<State>, RowsError> {
        let Some(rows) = &self.rows.old else {
            return Ok(None);
        };
        let entries = Vec::from_iter(self.group.unsaved());
        migrate(rows, entries.iter(), now).map(Some)
    }

    /// Proposes the migration. The caller leads, and has committed the entries of all earlier leaders.
    pub(super) fn start_migration(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        match self.migrated_state(self.time_of_day(now)) {
            Ok(Some(state)) => self.propose_migration(state),
            Ok(None) => {}
            Err(error) => self.stop(format!("cannot migrate the log: {error}"), out),
        }
    }
}

pub(super) fn migrate<'a>(
    rows: &Rows,
    entries: impl Iterator<Item = &'a LogEntry>,
    now: Timestamp,
) -> Result<State, RowsError> {
    let entries = entries.filter_map(|entry| match Content::of(&entry.data) {
        Content::Old(data) => Some(data),
        _ => None,
    });
    State::migrate(rows, entries, now)
}
