//! Remembers the number of this node's last backup of each service. See `cluster/src/jobs/lineage.rs`.

use std::fs;
use std::path::PathBuf;

use cluster::jobs::{BackupWarnings, Save, Snapshot};

use super::Work;

/// A backup that was made after the node had forgotten earlier ones.
pub(super) struct Reset {
    file: PathBuf,
    serial: u64,
    forgotten_id: String,
}

impl Work {
    /// Numbers a new backup. Returns a reset that the earlier backups show.
    pub(super) fn number(
        &self,
        order: &Save,
        old: &[Snapshot],
        new: &mut Snapshot,
    ) -> Option<Reset> {
        // The repository's location is no key, because its backups can move to another address.
        let hash = cluster::stable_hash(self.job.service.to_string().bytes());
        let file = (self.node.data_dir).join(format!("backup-serials/{hash:016x}"));
        let text = fs::read_to_string(&file).unwrap_or_default();
        let (serial, forgotten) = new.follow(old, order.node, text.parse().unwrap_or_default());
        let Some(forgotten) = forgotten else {
            // The engine may die just after the backup is complete, which must not look like a reset.
            remember(&file, serial);
            return None;
        };
        Some(Reset {
            file,
            serial,
            forgotten_id: forgotten.short_id().to_owned(),
        })
    }
}

impl Reset {
    /// Returns the end of the run's summary. Until a backup has succeeded, each one notices the reset again.
    pub(super) fn acknowledge(self, warnings: &mut BackupWarnings) -> String {
        remember(&self.file, self.serial);
        let id = warnings.forgotten_id.insert(self.forgotten_id);
        format!(
            "; its node's disk was reset to an earlier state, so the data may be older than backup {id}"
        )
    }
}

/// A failure must not prevent backups. It only makes retention keep more of them.
fn remember(file: &std::path::Path, serial: u64) {
    let directory = file.parent().map_or(Ok(()), fs::create_dir_all);
    let result =
        directory.and_then(|()| host_ops::file::replace(file, serial.to_string().as_bytes()));
    if let Err(error) = result {
        tracing::warn!("cannot write {}: {error}", file.display());
    }
}
