//! Compares the writable layer of a container with its image.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use rustix::fs::OFlags;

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
            let image = inner
                .images
                .open_files(&stored.config.image, &format!("{id}-changes"));
            let image = image.map_err(|source| Error::Image {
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
            let (mut changes, mut directories) = (Vec::new(), vec![PathBuf::new()]);
            while let Some(directory) = directories.pop().filter(|_| changes.len() < CHANGED_FILES)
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
                    let path = PathBuf::from("/").join(&directory).join(&name);
                    let kind = match images::inside::open(
                        image.tree.root(),
                        &path,
                        OFlags::PATH | OFlags::NOFOLLOW,
                    ) {
                        _ if targets.contains(&path) => continue,
                        _ if file.file_type().is_char_device() && file.rdev() == 0 => {
                            ChangeKind::Deleted
                        }
                        Ok(_) => ChangeKind::Changed,
                        Err(_) => ChangeKind::Added,
                    };
                    directories.extend(file.is_dir().then(|| directory.join(name)));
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
