//! Saves the read-only files of a project with each backup, and restores those that a node lacks.

use std::fs;
use std::path::{Path, PathBuf};

use backup::{Parent, Restic, Source, View};
use cluster::jobs::{Fetch, Location, Mark, ProjectFiles, Snapshot};

use tokio::task::block_in_place;

use super::data::written_mounts;
use super::restore::replacement_names;
use super::{Done, Work};
use crate::core::{DataDisk, missing_disk};
use crate::execute::HostDisk;
use crate::limits::{PROJECT_PATH_BYTES, PROJECT_PATH_FILES};

impl Work {
    /// Saves the files in a snapshot that becomes a part of `backup`. Returns a note about what is missing from it.
    pub(super) async fn save_project(
        &self,
        project: &ProjectFiles,
        restic: &Restic,
        old: &[Snapshot],
        backup: &mut Snapshot,
    ) -> Done {
        let existing = project.paths.iter().filter(|path| Path::new(path).exists());
        let (paths, large): (Vec<_>, Vec<_>) =
            block_in_place(|| existing.partition(|path| is_small(path.as_ref(), &project.written)));
        let mut note = String::from_iter(large.iter().map(|path| {
            format!(
                "; the read-only path `{path}` is too large to be saved as project files, whose limit is {} GB and {PROJECT_PATH_FILES} files",
                PROJECT_PATH_BYTES / 1_000_000_000
            )
        }));
        if paths.is_empty() {
            return Ok(note);
        }
        let mut view = View {
            directory: self.node.data_dir.join("jobs"),
            sources: Vec::new(),
            emptied: Vec::new(),
            is_writable: false,
        };
        for path in &paths {
            let name = name_of(path);
            let inside = project
                .written
                .iter()
                .filter_map(|data| Path::new(data).strip_prefix(path).ok());
            view.emptied
                .extend(inside.map(|inner| Path::new(&name).join(inner)));
            view.sources.push(Source {
                name,
                root: path.into(),
                inner: PathBuf::new(),
            });
        }
        let mut labels = Snapshot {
            series: backup.series.clone(),
            ..Snapshot::default()
        };
        labels.mark(Mark::Project);
        let last = old
            .iter()
            .rfind(|snapshot| snapshot.has(Mark::Project) && snapshot.series == backup.series);
        let parent = last.map_or(Parent::None, |last| Parent::Snapshot { id: &last.id });
        let mut written = restic.save(&view, &labels, parent).await?;
        if written
            .unread
            .as_deref()
            .is_some_and(backup::is_parent_damaged)
        {
            written = restic.save(&view, &labels, Parent::None).await?;
        }
        // The data matters more than a file that its container probably cannot read either.
        note.extend(
            written
                .unread
                .map(|reason| format!("; a project file cannot be read: {reason}")),
        );
        backup.set_project(&written.id, &paths);
        Ok(note)
    }

    /// Restores the project paths that are missing. Returns a note that names them.
    pub(super) async fn restore_project(&self, order: &Fetch, restic: &Restic) -> Done {
        let Some((snapshot, paths)) = &order.project else {
            return Ok(String::new());
        };
        let mut restored = Vec::new();
        for path in paths {
            if self.restore_if_missing(restic, snapshot, path).await? {
                restored.push(path.as_str());
            }
        }
        Ok(match restored.is_empty() {
            true => String::new(),
            false => format!(" and the missing `{}`", restored.join("`, `")),
        })
    }

    /// Returns whether it has restored the path. A start creates directories in place of missing paths, so a
    /// directory without files counts as missing, unless the backup has none there either.
    async fn restore_if_missing(&self, restic: &Restic, snapshot: &str, path: &str) -> Done<bool> {
        let disk = HostDisk(self.node.volumes.clone());
        let location = Location::Host(path.to_owned());
        let exists = fs::symlink_metadata(path).is_ok();
        // The files of a disk that is not mounted are not lost, and it would hide the restored ones when it returns.
        let stays = || !disk.is_empty(&location) || missing_disk(&disk, &location).is_some();
        let name = name_of(path);
        if exists && (block_in_place(stays) || !restic.has_files(snapshot, &name).await?) {
            return Ok(false);
        }
        let (id, suffix) = replacement_names("before");
        let mut new = self.node.volumes.replacement(&id);
        let directory = block_in_place(|| new.add_path(path.as_ref(), &name, &suffix))?;
        self.restore_entry(restic, snapshot, &name, &directory)
            .await?;
        if exists && block_in_place(stays) {
            return Ok(false);
        }
        // Running containers must keep the directories that they write to.
        let mut written = Vec::new();
        for container in self.node.runtime.list().await? {
            let sources = written_mounts(&container.config).map(|(_, source)| source.root);
            written
                .extend(sources.filter_map(|root| Some(root.strip_prefix(path).ok()?.to_owned())));
        }
        new.spare_all(written);
        block_in_place(|| new.sync().and_then(|()| new.switch()))?;
        Ok(true)
    }
}

/// Returns the name of a path in the snapshot. File systems allow only 255 bytes.
fn name_of(path: &str) -> String {
    let name = backup::name_of_mount(path);
    match name.len() <= 255 {
        true => name,
        false => cluster::sha256(path),
    }
}

/// Returns whether a path is within the limits of project files, without the `written` paths in it. A media library is not.
fn is_small(path: &Path, written: &[String]) -> bool {
    let (mut bytes, mut files) = (path.metadata().map_or(0, |found| found.len()), 0);
    let mut directories = vec![path.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else {
                continue;
            };
            (bytes, files) = (bytes + found.len(), files + 1);
            if bytes > PROJECT_PATH_BYTES || files > PROJECT_PATH_FILES {
                return false;
            }
            let is_left_out = entry.file_name() == units::RESTORE_DIRECTORY
                || written.iter().any(|data| entry.path() == *data);
            if found.is_dir() && !is_left_out {
                directories.push(entry.path());
            }
        }
    }
    bytes <= PROJECT_PATH_BYTES
}
