//! The notes about moved data, which `State::apply` appends to the message of a revision.

use crate::RevisionNote;

impl RevisionNote {
    /// Adds a note of the state to the message.
    pub(crate) fn add_note(&mut self, note: &str) {
        let separator = if self.message.is_empty() { "" } else { "; " };
        self.message.extend([separator, note]);
    }

    /// Returns the notes that the state has added to the message of a request.
    pub fn added_to(&self, requested: &Self) -> impl Iterator<Item = &str> {
        let added = self.message.strip_prefix(&requested.message);
        let notes = added.unwrap_or_default().split("; ");
        notes.filter(|note| !note.is_empty())
    }
}
