//! Records how a backup relates to the ones before it, where the newer one may have the worse data.
//!
//! Each node numbers its backups, and stores the last number on its own disk. A higher number in the repository shows
//! that this disk was reset to an earlier state, and so probably the data too.

use super::Snapshot;
use crate::NodeId;

const SERIAL: &str = "serial=";
const KEEPS: &str = "keeps=";
const RESTORED: &str = "restored=";
const AFTER_FAILED_RELEASE: &str = "after-failed-release";
/// How many of the backups that a node has forgotten stay, whatever `keep` says.
const FORGOTTEN_KEPT: usize = 3;

impl Snapshot {
    /// Numbers a new backup of a node, and makes it keep the backups after the one that the node remembers. Returns the
    /// number, and the newest forgotten backup. `old` begins with the oldest snapshot.
    pub fn follow<'a>(
        &mut self,
        old: &'a [Snapshot],
        node: NodeId,
        remembered: u64,
    ) -> (u64, Option<&'a Snapshot>) {
        let own = old
            .iter()
            .filter(|backup| backup.is_complete && backup.series == self.series);
        let own = Vec::from_iter(own);
        let mut forgotten = own.clone();
        forgotten.retain(|backup| backup.serial_on(node) > Some(remembered));
        forgotten.sort_by_key(|backup| std::cmp::Reverse(backup.serial_on(node)));
        forgotten.truncate(FORGOTTEN_KEPT);
        let newest = forgotten.first().copied();
        let last = newest.and_then(|backup| backup.serial_on(node));
        let serial = last.unwrap_or(remembered).saturating_add(1);
        self.notes.push(format!("{SERIAL}{serial}@{}", node.0));
        // Retention removes the backup that has noticed the reset, so each one passes the IDs on.
        let inherited = Vec::from_iter(own.iter().flat_map(|backup| backup.kept_ids()));
        let kept = own
            .iter()
            .filter(|backup| forgotten.contains(backup) || inherited.contains(&backup.id.as_str()));
        self.notes
            .extend(kept.map(|backup| format!("{KEEPS}{}", backup.id)));
        (serial, newest)
    }

    fn serial_on(&self, node: NodeId) -> Option<u64> {
        let note = self
            .notes
            .iter()
            .find_map(|note| note.strip_prefix(SERIAL))?;
        note.strip_suffix(&format!("@{}", node.0))?.parse().ok()
    }

    /// Returns the IDs of the earlier backups that may have newer data than this one.
    pub fn kept_ids(&self) -> impl Iterator<Item = &str> {
        self.notes
            .iter()
            .filter_map(|note| note.strip_prefix(KEEPS))
    }

    /// Returns the note of a snapshot that only records that this backup was restored. The next backup removes it.
    #[must_use]
    pub fn restore_note(&self) -> String {
        format!("{RESTORED}{}", self.id)
    }

    /// Returns the ID of the restored backup, if this is such a record.
    #[must_use]
    pub fn restored_id(&self) -> Option<&str> {
        self.notes
            .iter()
            .find_map(|note| note.strip_prefix(RESTORED))
    }

    /// Returns whether a release that has failed or was rolled back is the last one to have used its data.
    #[must_use]
    pub fn is_after_failed_release(&self) -> bool {
        self.notes.iter().any(|note| note == AFTER_FAILED_RELEASE)
    }

    /// Records that.
    pub fn set_after_failed_release(&mut self) {
        self.notes.push(AFTER_FAILED_RELEASE.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_backups_that_their_own_node_has_forgotten_are_kept() {
        let mut all: Vec<Snapshot> = Vec::new();
        for (node, remembered, serial, forgotten, kept) in [
            (1, 0, 1, None, ""),
            (1, 1, 2, None, ""),
            // The data has moved to another node, and back. Two attempts have failed there.
            (11, 0, 1, None, ""),
            (1, 4, 5, None, ""),
            // The disk is reset to the time of the first backup.
            (1, 1, 6, Some("3"), "1 3"),
            (1, 6, 7, None, "1 3"),
        ] {
            let mut new = Snapshot {
                id: all.len().to_string(),
                is_complete: true,
                ..Snapshot::default()
            };
            let (number, newest) = new.follow(&all, NodeId(node), remembered);
            assert_eq!(
                (number, newest.map(|backup| &*backup.id)),
                (serial, forgotten)
            );
            assert_eq!(Vec::from_iter(new.kept_ids()).join(" "), kept);
            all.push(new);
        }
    }
}
