//! Compares the writable layer of a container with its image.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use super::{Runtime, blocking, create};
use crate::error::{Error, Result};
use crate::limits::CHANGED_FILES;
use crate::status::{Change, ChangeKind};

impl Runtime {
    /// Returns the first [`CHANGED_FILES`] files that the container has added, changed or deleted, without its mounts.
    ///
    /// # Errors
    /// [`Error::NotFound`], or [`Error::Image`] if the image cannot be opened.
    pub async fn changes(&self, id: &str) -> Result<Vec<Change>> {
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || {
            let stored = create::stored(&inner.directories(&id))?
                .ok_or_else(|| Error::NotFound { id: id.clone() })?;
            let finder = inner.images.file_finder(&stored.config.image);
            let is_in_image = finder.map_err(|source| Error::Image {
                id: id.clone(),
                source: Box::new(source),
            })?;
            let files = stored.config.files.iter().map(|file| file.target.as_str());
            let targets = stored
                .config
                .mounts
                .iter()
                .map(|mount| mount.target.as_str())
                .chain(files)
                .chain(["/proc", "/sys", "/dev"]);
            let targets = Vec::from_iter(targets.map(PathBuf::from));
            let (mut changes, mut directories) = (Vec::new(), vec![(PathBuf::new(), false)]);
            while changes.len() < CHANGED_FILES
                && let Some((directory, is_added)) = directories.pop()
            {
                // The container may remove files meanwhile.
                let entries = fs::read_dir(stored.root.upper.join(&directory))
                    .into_iter()
                    .flatten()
                    .flatten();
                for (name, file) in entries
                    .filter_map(|entry| Some((entry.file_name(), entry.metadata().ok()?)))
                    .take(CHANGED_FILES - changes.len())
                {
                    let relative = directory.join(name);
                    let path = PathBuf::from("/").join(&relative);
                    let kind = if targets.contains(&path) {
                        continue;
                    } else if file.file_type().is_char_device() && file.rdev() == 0 {
                        ChangeKind::Deleted
                    } else if !is_added && is_in_image(&relative) {
                        ChangeKind::Changed
                    } else {
                        ChangeKind::Added
                    };
                    if file.is_dir() {
                        directories.push((relative, kind == ChangeKind::Added));
                    }
                    changes.push(Change {
                        path,
                        kind,
                        bytes: if file.is_file() { file.len() } else { 0 },
                    });
                }
            }
            changes.sort_by(|one, other| one.path.cmp(&other.path));
            Ok(changes)
        })
        .await
    }
}
