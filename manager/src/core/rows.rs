//! Applies the rows in committed entries to the state, saves them, and replaces both with snapshots.
//!
//! The changed rows are saved after at most `SAVE_AFTER_ENTRIES` log entries, and later entries are read again at
//! startup. Saving the rows after every entry would double the number of disk syncs.

use cluster::rows::{KnownRows, Rows, RowsError};
use cluster::{Event, State, Timestamp};

use super::stored::Content;
use super::{LogEntry, ManagerCore, Output, PeerMessage, StateChanges};
use crate::limits::{SAVE_AFTER_BYTES, SAVE_AFTER_ENTRIES};

/// The rows of the manager's state.
#[derive(Default)]
pub(super) struct StateRows {
    known: KnownRows,
    /// The rows of the entries since the last save.
    unsaved: Rows,
    /// Whether these must be saved at once.
    is_save_due: bool,
    /// The rows that an earlier release has saved, until a [`Content::Migration`] replaces them.
    pub(super) old: Option<Rows>,
}

impl StateRows {
    /// Builds the state from saved rows. If an earlier release has saved them, the state also includes its `entries`,
    /// and is only provisional.
    pub(super) fn open<'a>(
        rows: &Rows,
        entries: impl Iterator<Item = &'a LogEntry>,
    ) -> Result<(Self, State), RowsError> {
        if rows.are_old()? {
            let state = super::migration::migrate(rows, entries, Timestamp::default())?;
            let old = Some(rows.clone());
            return Ok((
                Self {
                    old,
                    ..Self::default()
                },
                state,
            ));
        }
        let (state, known) = State::from_rows(rows)?;
        Ok((
            Self {
                known,
                ..Self::default()
            },
            state,
        ))
    }

    /// See [`KnownRows::changes`].
    pub(super) fn changes(&self, base: &State, draft: &mut State) -> Option<Rows> {
        self.known.changes(base, draft)
    }
}

impl ManagerCore {
    /// Returns the checksum of the state's rows.
    #[must_use]
    pub fn checksum(&self) -> u64 {
        self.rows.known.checksum()
    }

    /// Returns whether an entry did not fit the state. The manager decides nothing until it has fetched the leader's.
    #[must_use]
    pub fn has_wrong_state(&self) -> bool {
        self.group.is_repairing()
    }

    /// Returns the state after the whole log. A recovery needs entries that this manager does not know to be committed,
    /// because the leader may have acknowledged them.
    ///
    /// # Errors
    /// An entry cannot be read.
    pub fn newest_state(&self, now: Timestamp) -> Result<State, RowsError> {
        let mut state = self
            .migrated_state(now)?
            .unwrap_or_else(|| self.state.clone());
        let mut known = self.rows.known.clone();
        for entry in self.group.unapplied().filter(|_| !self.has_wrong_state()) {
            match Content::of(&entry.data) {
                Content::Changes(rows) => _ = known.read_changes(&mut state, &Rows(rows.into()))?,
                Content::Migration(rows) => (state, known) = State::from_rows(&Rows(rows.into()))?,
                Content::Empty | Content::Members(_) | Content::Old(_) => {}
            }
        }
        Ok(state)
    }

    pub(super) fn apply(&mut self, entries: &[LogEntry], out: &mut Vec<Output>) {
        let mut changes: Option<StateChanges> = None;
        for entry in entries {
            if self.has_wrong_state() {
                break;
            }
            let events = match self.read_entry(entry, out) {
                Ok(events) => events,
                Err(RowsError::Damaged) if !self.is_alone() => {
                    self.group.start_repair();
                    break;
                }
                Err(error) => {
                    let index = entry.index;
                    return self.stop(
                        format!("cannot read entry {index} of the log: {error}"),
                        out,
                    );
                }
            };
            let is_own = self.finish_entry(entry, out);
            if let Some(events) = events {
                if !is_own {
                    self.touch_as_follower(&events);
                }
                changes.get_or_insert_default().events.extend(events);
            }
        }
        out.extend(changes.map(Output::Publish));
    }

    /// Returns the changed objects if the entry has rows.
    fn read_entry(
        &mut self,
        entry: &LogEntry,
        out: &mut Vec<Output>,
    ) -> Result<Option<Vec<Event>>, RowsError> {
        match Content::of(&entry.data) {
            Content::Changes(rows) => {
                let rows = Rows(rows.into());
                let events = self.rows.known.read_changes(&mut self.state, &rows)?;
                self.rows.unsaved.0.extend(rows.0);
                return Ok(Some(events));
            }
            Content::Migration(rows) => self.finish_migration(Rows(rows.into()), out)?,
            Content::Old(_) if self.rows.old.is_none() => return Err(RowsError::Damaged),
            // The migration includes the entries of the earlier release.
            Content::Old(_) | Content::Empty | Content::Members(_) => {}
        }
        Ok(None)
    }

    /// Continues with the leader's rows. One transaction replaces the old rows on the disk with them.
    fn finish_migration(&mut self, rows: Rows, out: &mut Vec<Output>) -> Result<(), RowsError> {
        let (state, known) = State::from_rows(&rows)?;
        let mut unsaved = Rows::default();
        for (key, _) in self.rows.old.iter().flat_map(Rows::iter) {
            unsaved.push(key, &[]);
        }
        unsaved.0.extend(rows.0);
        self.rows = StateRows {
            known,
            unsaved,
            is_save_due: true,
            old: None,
        };
        self.replace_state(state, out);
        Ok(())
    }

    /// Lets [`ManagerCore::explain_waits`] look again at the services that another leader's entry may concern.
    fn touch_as_follower(&mut self, events: &[Event]) {
        events.iter().for_each(|event| self.state.touch_for(event));
        let waiting = self.waits.services().cloned();
        self.state.touched.services.extend(waiting);
    }

    /// Saves the changed rows if there are enough changes, or a follower needs them.
    pub(super) fn save_rows(&mut self, out: &mut Vec<Output>) {
        // The rows lack entries that the group counts as applied.
        if self.rows.old.is_some() || self.has_wrong_state() || self.stopped {
            return;
        }
        let entries = self.group.unsaved_entries();
        let is_due = self.group.take_snapshot_wanted() | std::mem::take(&mut self.rows.is_save_due)
            || entries >= SAVE_AFTER_ENTRIES
            || self.rows.unsaved.0.len() >= SAVE_AFTER_BYTES;
        if is_due && entries > 0 {
            let rows = std::mem::take(&mut self.rows.unsaved);
            out.push(Output::Persist(self.group.save(rows)));
        }
    }

    /// Handles the message of another manager. Raft gets a snapshot only if all its rows can be read.
    pub(super) fn receive(&mut self, mut message: PeerMessage, out: &mut Vec<Output>) {
        let Some(snapshot) = &mut message.snapshot else {
            return self.group.receive(message);
        };
        let rows = Rows(std::mem::take(&mut snapshot.rows));
        self.received = match StateRows::open(&rows, std::iter::empty()) {
            Ok(received) => Some(Box::new(received)),
            // The leader sends it again.
            Err(RowsError::Damaged) => return,
            Err(error) => {
                return self.stop(format!("cannot read the leader's snapshot: {error}"), out);
            }
        };
        // A snapshot replaces the log, so raft cannot notice that its history is another one.
        let received = self.received.as_deref();
        let lacks_changes =
            received.is_some_and(|(_, state)| state.has_lost(self.state.position()));
        if lacks_changes && snapshot.index > self.applied() && !self.has_wrong_state() {
            self.group.refuse_snapshot(message.term);
        }
        snapshot.rows = rows.0;
        self.group.receive(message);
        let outputs = self.group.drain();
        self.handle_raft_outputs(outputs, out);
        self.received = None;
    }

    /// Continues with the state of the snapshot that raft has accepted.
    pub(super) fn restore(&mut self, out: &mut Vec<Output>) {
        let (rows, state) = *self
            .received
            .take()
            .expect("raft restores a snapshot as soon as it gets one");
        self.rows = rows;
        self.replace_state(state, out);
    }

    /// Leaves the group, and continues alone with this state.
    pub(super) fn restart_alone(&mut self, state: State, now: Timestamp, out: &mut Vec<Output>) {
        self.group.step_down();
        self.update_leadership(now, out);
        let rows = state.into_rows();
        let state = match StateRows::open(&rows, std::iter::empty()) {
            Ok((opened, state)) => {
                self.rows = opened;
                state
            }
            Err(error) => return self.stop(format!("cannot store the new state: {error}"), out),
        };
        match self.group.restart_alone(rows) {
            Ok(persist) => out.push(Output::Persist(persist)),
            Err(error) => return self.stop(format!("cannot start a new group: {error}"), out),
        }
        self.replace_state(state, out);
    }

    /// Replaces the whole state, and notifies watchers.
    pub(super) fn replace_state(&mut self, state: State, out: &mut Vec<Output>) {
        let old = std::mem::replace(&mut self.state, state);
        self.decide_everything();
        let stacks = &self.state.stacks;
        let removed = old.stacks.keys().filter(|name| !stacks.contains_key(*name));
        let objects = [&old, &self.state].into_iter().flat_map(|state| {
            (state.sources.keys().cloned().map(Event::Source))
                .chain(state.networks.keys().cloned().map(Event::Network))
                .chain(state.volumes.keys().cloned().map(Event::Volume))
                .chain(state.nodes.keys().copied().map(Event::Node))
        });
        let events = (removed.cloned().map(Event::StackGone))
            .chain(stacks.keys().cloned().map(Event::Stack))
            .chain(objects)
            .chain([Event::Membership, Event::Files]);
        out.push(Output::Publish(StateChanges {
            events: events.collect(),
            ..StateChanges::default()
        }));
    }
}
