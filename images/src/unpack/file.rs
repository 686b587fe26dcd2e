//! Creates regular files, and decides whether an entry may replace what has its name.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, linkat, openat, renameat, statat, unlinkat,
};

use super::EntryError;
use super::holes::copy_with_holes;
use super::metadata::times;
use super::path::LayerPath;
use super::tarball::Entry;
use super::tree::{Outcome, Tree};
use crate::copy::Replace;
use crate::{Error, limits};

impl Tree {
    pub(super) fn file(&mut self, path: &LayerPath, entry: &Entry, data: &mut dyn Read) -> Outcome {
        static PARTS: AtomicU64 = AtomicU64::new(0);
        self.bytes = self.bytes.saturating_add(entry.size);
        if self.bytes > limits::LAYER_BYTES && !self.is_exact {
            return Err(EntryError::Failed(Error::Limit {
                what: "size of the layer's files".to_owned(),
                limit: limits::LAYER_BYTES,
            }));
        }
        let Some((parent, name)) = path.split() else {
            return Ok(());
        };
        let parent = self.parent(&parent)?;
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let create = |name: &OsStr, more| {
            openat(&*parent, name, flags | more, Mode::RUSR | Mode::WUSR).map(File::from)
        };
        let new = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
        if self.options.replace == Replace::Anything {
            self.remove(&parent, name, path)?;
            let file = create(name, new).map_err(|e| self.entry_error(path, e))?;
            return self.write(&file, path, entry, data);
        }
        // Programs that watch files ignore names with these ends.
        let number = PARTS.fetch_add(1, Ordering::Relaxed);
        let part = format!(".orc-{}-{number}~", std::process::id());
        // A file without a name leaves nothing after a crash. Overlays have had them since Linux 6.10.
        let unnamed = create(".".as_ref(), OFlags::TMPFILE);
        let needs_name = unnamed.is_ok();
        let file = unnamed
            .or_else(|_| create(part.as_ref(), new))
            .map_err(|e| self.entry_error(path, e))?;
        let renamed = self.write(&file, path, entry, data).and_then(|()| {
            let by_descriptor = format!("/proc/self/fd/{}", file.as_raw_fd());
            let named = if needs_name {
                linkat(CWD, by_descriptor, &*parent, &part, AtFlags::SYMLINK_FOLLOW)
            } else {
                Ok(())
            };
            // Nothing can execute a file that is open for writing.
            drop(file);
            named
                .and_then(|()| renameat(&*parent, &part, &*parent, name))
                .map_err(|error| self.entry_error(path, error))
        });
        renamed.inspect_err(|_| _ = unlinkat(&*parent, &part, AtFlags::empty()))
    }

    fn write(&self, file: &File, path: &LayerPath, entry: &Entry, data: &mut dyn Read) -> Outcome {
        let all_data = [(0, entry.size)];
        let parts = entry.sparse.as_deref().unwrap_or(&all_data);
        parts
            .iter()
            .try_for_each(|(offset, length)| copy_with_holes(data, file, *offset, *length))
            // Only a hole at the end leaves the file too short, and asking is cheaper than setting.
            .and_then(|()| match file.metadata()?.len() == entry.size {
                true => Ok(()),
                false => file.set_len(entry.size),
            })
            .map_err(|source| self.io_error(path, source))?;
        self.set_metadata(file.as_fd(), entry, path)?;
        if self.options.replace == Replace::Files {
            return Ok(());
        }
        rustix::fs::futimens(file, &times(entry.mtime)).map_err(|e| self.entry_error(path, e))
    }

    /// Refuses an entry that may not replace what has its name.
    pub(super) fn check_kind(&mut self, path: &LayerPath, is_directory: bool) -> Outcome {
        let replace = self.options.replace;
        let Some((parent, name)) = path.split().filter(|_| replace != Replace::Anything) else {
            return Ok(());
        };
        let parent = self.parent(&parent)?;
        let found = statat(&*parent, name, AtFlags::SYMLINK_NOFOLLOW);
        let gives_way =
            || replace == Replace::Files && unlinkat(&*parent, name, AtFlags::REMOVEDIR).is_ok();
        let reason = match found.map(|found| FileType::from_raw_mode(found.st_mode).is_dir()) {
            Ok(true) if !is_directory && !gives_way() => {
                "cannot overwrite a directory with a non-directory"
            }
            Ok(false) if is_directory && replace == Replace::SameKind => {
                "cannot overwrite a non-directory with a directory"
            }
            _ => return Ok(()),
        };
        Err(EntryError::Rejected(reason.to_owned()))
    }
}
