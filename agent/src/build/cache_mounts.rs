//! `RUN --mount=type=cache`: directories that outlive the build.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dockerfile::{Diagnostic, MountKind, Run, Step};
use images::Digest;
use images::copy::Tree;

use super::cache::Lock;
use super::mounts::{Held, copy_all};
use super::{Build, Builder, failed};

/// A cache that a step uses. It is not removed as long as this exists.
pub(super) struct CacheMount {
    directory: PathBuf,
    _in_use: Lock,
}

impl Drop for CacheMount {
    fn drop(&mut self) {
        // The cache is measured again after the build. The file is missing if no build has ended yet.
        let _ = std::fs::remove_file(self.directory.with_extension(SIZE));
    }
}

/// Extension of the file with the size of a cache. Its time is that of the last use.
const SIZE: &str = "size";

impl Builder {
    pub(super) async fn use_cache_mount(&self, directory: &Path) -> CacheMount {
        let in_use = self.locks.get(&directory.to_string_lossy());
        // Waits for a removal that has begun.
        drop(in_use.lock().await);
        CacheMount {
            directory: directory.to_owned(),
            _in_use: in_use,
        }
    }

    /// Removes the least recently used caches until the others have at most `limit` bytes. Returns their size. Blocking.
    /// Caches that were used since `keep_since_ms` stay.
    pub(super) fn trim_cache_mounts(&self, limit: u64, keep_since_ms: Option<u64>) -> u64 {
        let since = keep_since_ms.map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms));
        let entries = std::fs::read_dir(self.directory.join("mounts"))
            .into_iter()
            .flatten()
            .flatten();
        let directories = entries
            .map(|entry| entry.path())
            .filter(|path| path.is_dir());
        let mut caches: Vec<_> = directories
            .map(|path| (last_use_and_size(&path), path))
            .collect();
        caches.sort();
        let mut total = 0;
        for ((used, bytes), directory) in caches.into_iter().rev() {
            if total + bytes >= limit
                && since.is_none_or(|since| used < since)
                && let Some(_turn) = self.locks.lock_if_unused(&directory.to_string_lossy())
                && std::fs::remove_dir_all(&directory).is_ok()
            {
                // The file is missing on a full disk.
                let _ = std::fs::remove_file(directory.with_extension(SIZE));
            } else {
                total += bytes;
            }
        }
        total
    }
}

fn last_use_and_size(directory: &Path) -> (SystemTime, u64) {
    let file = directory.with_extension(SIZE);
    let stored = || {
        Some((
            file.metadata().ok()?.modified().ok()?,
            std::fs::read_to_string(&file).ok()?.parse().ok()?,
        ))
    };
    stored().unwrap_or_else(|| {
        let bytes = host_ops::file::disk_usage(directory);
        // Without the file, the cache is measured again.
        let _ = std::fs::write(&file, bytes.to_string());
        (SystemTime::now(), bytes)
    })
}

impl Build {
    fn cache_name(&self, id: &str) -> String {
        Digest::of(self.scoped(id).as_bytes()).hex().to_owned()
    }

    /// Waits for the step's caches with `sharing=locked`. All steps lock them in the same order, and each only once,
    /// so that they cannot deadlock.
    pub(super) async fn lock_caches(&self, run: &Run, held: &mut Held) {
        let mut names = BTreeSet::new();
        for mount in &run.mounts {
            if let MountKind::Cache { id, sharing, .. } = &mount.kind
                && sharing == "locked"
            {
                names.insert(self.cache_name(id));
            }
        }
        for name in names {
            held.turns.push(self.builder.locks.lock(&name).await);
        }
    }

    /// Returns the directory of a cache, and reserves it if it is private.
    pub(super) fn reserve_cache(&self, id: &str, sharing: &str, held: &mut Held) -> PathBuf {
        let directory = self.builder.directory.join("mounts");
        let name = self.cache_name(id);
        if sharing == "private" {
            // Each step that runs at the same time gets another directory.
            for number in 0u32.. {
                let name = match number {
                    0 => name.clone(),
                    _ => format!("{name}-{number}"),
                };
                if let Some(turn) = self.builder.locks.try_lock(&name) {
                    held.turns.push(turn);
                    return directory.join(name);
                }
            }
        }
        directory.join(name)
    }

    /// Fills new cache directories, and gives them to the user of the step.
    pub(super) async fn prepare_caches(
        &self,
        image: &str,
        step: &Step,
        run: &Run,
        held: &Held,
    ) -> Result<(), Diagnostic> {
        for (position, CacheMount { directory, .. }) in &held.caches {
            let Some(MountKind::Cache {
                source,
                uid,
                gid,
                mode,
                ..
            }) = run.mounts.get(*position).map(|mount| &mount.kind)
            else {
                continue;
            };

            let user = match run.user.as_str() {
                "" => (0, 0),
                user => {
                    let files = self
                        .builder
                        .images
                        .open_files(image, &self.builder.new_id());
                    let files = files.map_err(|error| failed(step, &error))?;
                    runtime::find_owner(&files.tree, user)
                        .map_err(|error| Diagnostic::error(step.location, error))?
                }
            };
            let is_new = !directory.exists();
            std::fs::create_dir_all(directory).map_err(|error| failed(step, &error))?;
            if is_new && let Some((source, path)) = source {
                let origin = self.origin(source, step.location).await?;
                let target = Tree::open(directory).map_err(|error| failed(step, &error))?;
                let copy = copy_all(path);
                let copied = self.sources(&copy, &origin)?.copy(&target);
                copied.map_err(|error| Diagnostic::error(step.location, error))?;
            }
            let owner = (uid.unwrap_or(user.0), gid.unwrap_or(user.1));
            // Root can write anyway, and must not take the cache from a user who shares it.
            if !is_new && owner == (0, 0) {
                continue;
            }
            set_owner_and_mode(directory, owner, mode.unwrap_or(0o755))
                .map_err(|error| failed(step, &error))?;
        }
        Ok(())
    }
}

fn set_owner_and_mode(directory: &Path, owner: (u32, u32), mode: u32) -> std::io::Result<()> {
    chown(directory, Some(owner.0), Some(owner.1))?;
    std::fs::set_permissions(directory, Permissions::from_mode(mode))
}
