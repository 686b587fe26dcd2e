//! Keeps the rows on the disk close to the state, and replaces both with snapshots.
//!
//! The changed rows are saved after at most `SAVE_AFTER_ENTRIES` log entries, and later entries are replayed at
//! startup. Saving the rows after every entry would double the number of disk syncs.

use api::managers::Checksum;
use cluster::rows::{KnownRows, Rows, RowsError};
use cluster::{Event, State, Timestamp};

use super::checksums::Checksums;
use super::{LogEntry, ManagerCore, Output, PeerMessage, StateChanges};
use crate::limits::{COMPARE_AFTER_ENTRIES, SAVE_AFTER_BYTES, SAVE_AFTER_ENTRIES, SAVE_AFTER_ROWS};

/// The rows of the manager's state.
#[derive(Default)]
pub(super) struct StateRows {
    known: KnownRows,
    /// Changed rows that are encoded, but not saved yet.
    unsaved: Rows,
    /// The size of the entries since the last save.
    entry_bytes: usize,
    pub(super) checksums: Checksums,
}

impl StateRows {
    pub(super) fn new(known: KnownRows) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// Notes that an entry was applied.
    pub(super) fn follow(&mut self, entry: &LogEntry, state: &mut State) {
        self.entry_bytes += entry.data.len();
        if entry.index.is_multiple_of(COMPARE_AFTER_ENTRIES) {
            self.known.write_changes(state, &mut self.unsaved);
            self.checksums.own = Some(Checksum {
                index: entry.index,
                sum: self.known.checksum(),
            });
        }
    }

    fn take_changes(&mut self, state: &mut State) -> Rows {
        self.known.write_changes(state, &mut self.unsaved);
        self.entry_bytes = 0;
        std::mem::take(&mut self.unsaved)
    }
}

impl ManagerCore {
    /// Returns whether the state differs from that of most voters. The manager decides nothing until it has fetched theirs.
    #[must_use]
    pub fn has_wrong_state(&self) -> bool {
        self.group.is_repairing()
    }

    /// Saves the changed rows if there are enough changes, or a follower needs them.
    pub(super) fn save_rows(&mut self, out: &mut Vec<Output>) {
        let entries = self.group.unsaved_entries();
        let is_due = self.group.take_snapshot_wanted()
            || entries >= SAVE_AFTER_ENTRIES
            || self.rows.entry_bytes >= SAVE_AFTER_BYTES
            || self.state.changed_rows() >= SAVE_AFTER_ROWS;
        if is_due && entries > 0 && !self.stopped {
            out.push(Output::Persist(
                self.group.save(self.rows.take_changes(&mut self.state)),
            ));
        }
    }

    /// Handles the message of another manager. Raft gets a snapshot only if all its rows can be read.
    pub(super) fn receive(&mut self, mut message: PeerMessage, out: &mut Vec<Output>) {
        if self
            .rows
            .checksums
            .compare(&message, &self.group.members().voters)
            && !self.has_wrong_state()
        {
            self.group.start_repair();
        }
        let Some(snapshot) = &mut message.snapshot else {
            return self.group.receive(message);
        };
        let rows = Rows(std::mem::take(&mut snapshot.rows));
        self.received = match State::from_rows(&rows) {
            Ok(received) => Some(Box::new(received)),
            // The leader sends it again.
            Err(RowsError::Damaged) => return,
            Err(error) => {
                return self.stop(format!("cannot read the leader's snapshot: {error}"), out);
            }
        };
        snapshot.rows = rows.0;
        self.group.receive(message);
        let outputs = self.group.drain();
        self.handle_raft_outputs(outputs, out);
        self.received = None;
    }

    /// Continues with the state of the snapshot that raft has accepted.
    pub(super) fn restore(&mut self, out: &mut Vec<Output>) {
        let (state, known) = *self
            .received
            .take()
            .expect("raft restores a snapshot as soon as it gets one");
        self.rows = StateRows::new(known);
        self.replace_state(state, out);
    }

    /// Leaves the group, and continues alone with this state.
    pub(super) fn restart_alone(
        &mut self,
        mut state: State,
        now: Timestamp,
        out: &mut Vec<Output>,
    ) {
        self.group.step_down();
        self.update_leadership(now, out);
        self.rows = StateRows::default();
        match self.group.restart_alone(self.rows.take_changes(&mut state)) {
            Ok(persist) => out.push(Output::Persist(persist)),
            Err(error) => return self.stop(format!("cannot start a new group: {error}"), out),
        }
        self.replace_state(state, out);
    }

    /// Replaces the whole state, and notifies watchers.
    fn replace_state(&mut self, state: State, out: &mut Vec<Output>) {
        let old = std::mem::replace(&mut self.state, state);
        self.decide_everything();
        let stacks = &self.state.stacks;
        let removed = old.stacks.keys().filter(|name| !stacks.contains_key(*name));
        let sources = old.sources.keys().chain(self.state.sources.keys());
        let events = (removed.cloned().map(Event::StackGone))
            .chain(stacks.keys().cloned().map(Event::Stack))
            .chain(sources.cloned().map(Event::Source))
            .chain([Event::Membership, Event::Files]);
        out.push(Output::Publish(StateChanges {
            events: events.collect(),
            ..StateChanges::default()
        }));
    }
}
