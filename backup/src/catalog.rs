//! Lists the repositories in a target.
//!
//! restic cannot list the directories of a server, so the marker of the target has an empty snapshot for each repository.

use std::collections::BTreeSet;
use std::path::Path;

use cluster::jobs::{Repository, Snapshot};

use crate::limits::REPOSITORIES;
use crate::{Restic, Result};

const SERIES: &str = "catalog";

impl Restic {
    /// Adds the repository at a path to the catalog of a target.
    pub async fn add_to_catalog(&self, marker: &Repository, path: &str) -> Result {
        let catalog = self.at(marker);
        let entries = catalog.list_readable().await?.snapshots;
        if entries.iter().any(|entry| entry.notes == [path]) {
            return Ok(());
        }
        catalog.save_note(SERIES, path).await
    }

    /// Saves a snapshot that only carries a note.
    pub async fn save_note(&self, series: &str, note: &str) -> Result {
        let labels = Snapshot {
            series: series.to_owned(),
            notes: vec![note.to_owned()],
            ..Snapshot::default()
        };
        let mut saving = self.save_input("note", &labels).await?;
        if let Some(mut input) = saving.input() {
            // restic reports the cause if it does not read its input.
            let _ = tokio::io::AsyncWriteExt::write_all(&mut input, note.as_bytes()).await;
        }
        saving.written().await.map(drop)
    }

    /// Returns the paths of the repositories in the target that this one is. They are not checked.
    pub async fn catalog(&self) -> Result<BTreeSet<String>> {
        let entries = self
            .at(&self.repository.marker())
            .list_readable()
            .await?
            .snapshots;
        let mut paths = BTreeSet::from_iter(entries.into_iter().flat_map(|entry| entry.notes));
        // Release 0.3 has kept no catalog.
        let location = Path::new(&self.repository.location);
        if location.is_absolute() {
            tokio::task::block_in_place(|| {
                find_directories(location, "stacks", 2, &mut paths);
                find_directories(location, "sources", 3, &mut paths);
            });
        }
        Ok(paths.into_iter().take(REPOSITORIES).collect())
    }
}

fn find_directories(target: &Path, path: &str, depth: usize, found: &mut BTreeSet<String>) {
    if depth == 0 {
        found.insert(path.to_owned());
        return;
    }
    for entry in target.join(path).read_dir().into_iter().flatten().flatten() {
        let below = format!("{path}/{}", entry.file_name().to_string_lossy());
        if found.len() < REPOSITORIES {
            find_directories(target, &below, depth - 1, found);
        }
    }
}
