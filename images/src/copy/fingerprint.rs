//! Remembers the digests of files, so that unchanged files are not read again.
//!
//! A file counts as unchanged if its inode, size and times are the same. The kernel updates the change time with every
//! write, and programs cannot set it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::Statx;
use serde::{Deserialize, Serialize};
use tar::Header;

use crate::clock::now_ms;
use crate::digest::Hasher;
use crate::store::locked;
use crate::xattr;

/// A file that changed within this time may change again without a new time, because clocks are coarse.
const CLOCK_STEP_MS: i64 = 1_000;
/// Number of files that are remembered.
const FILES: usize = 500_000;

/// The digests of files on this host. Several builds can share them.
#[derive(Debug, Default)]
pub struct FileDigests {
    store: PathBuf,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    files: BTreeMap<(u32, u32, u64), Entry>,
    is_changed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    size: u64,
    modified: (i64, u32),
    changed: (i64, u32),
    digest: String,
}

/// The digests of selected files, by path. Metadata counts, but not times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The digest of all files together.
    pub digest: String,
    pub files: BTreeMap<String, String>,
    /// The regular files without hard links.
    #[serde(skip)]
    pub plain: Vec<PlainFile>,
}

/// A regular file that has one name, so that it can be copied apart from all others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainFile {
    pub path: String,
    pub digest: String,
    pub bytes: u64,
    /// In seconds since 1970.
    pub modified: i64,
}

/// Collects the fingerprint while the files are packed.
pub(super) struct Collector<'a> {
    pub(super) digests: &'a FileDigests,
    pub(super) found: RefCell<Fingerprint>,
}

impl FileDigests {
    /// Reads the digests that [`FileDigests::save`] wrote. Without them, all files are read again.
    #[must_use]
    pub fn open(store: &Path) -> FileDigests {
        let text = std::fs::read(store).unwrap_or_default();
        let list: Vec<((u32, u32, u64), Entry)> = serde_json::from_slice(&text).unwrap_or_default();
        FileDigests {
            store: store.to_owned(),
            known: Mutex::new(Known {
                files: list.into_iter().collect(),
                is_changed: false,
            }),
        }
    }

    /// Writes the digests to the disk if there are new ones.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self) -> io::Result<()> {
        let mut known = locked(&self.known);
        if !std::mem::take(&mut known.is_changed) {
            return Ok(());
        }
        let list: Vec<_> = known.files.iter().collect();
        let text = serde_json::to_vec(&list)?;
        host_ops::file::replace_with(&self.store, &text, 0o600, false)
    }

    /// Returns the digest of a file's content and attributes.
    pub(super) fn of(
        &self,
        stat: &Statx,
        open: impl FnOnce() -> io::Result<File>,
    ) -> io::Result<String> {
        let id = (stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino);
        let (modified, changed) = (stat.stx_mtime, stat.stx_ctime);
        let mut entry = Entry {
            size: stat.stx_size,
            modified: (modified.tv_sec, modified.tv_nsec),
            changed: (changed.tv_sec, changed.tv_nsec),
            digest: String::new(),
        };
        if let Some(known) = locked(&self.known).files.get(&id) {
            entry.digest.clone_from(&known.digest);
            if entry == *known {
                return Ok(entry.digest);
            }
        }
        let now = i64::try_from(now_ms()).unwrap_or_default();
        let file = open()?;
        let mut hasher = Hasher::default();
        for (name, value) in xattr::portable(&file)? {
            hasher.update(&name);
            hasher.update(&value);
        }
        // A file that shrinks or grows meanwhile has a new time, so its digest is not used again.
        io::copy(
            &mut io::BufReader::with_capacity(
                crate::limits::COPY_BUFFER_BYTES,
                file.take(stat.stx_size),
            ),
            &mut hasher,
        )?;
        entry.digest = hasher.finish().hex().to_owned();
        let digest = entry.digest.clone();
        if changed.tv_sec * 1_000 + i64::from(changed.tv_nsec / 1_000_000) + CLOCK_STEP_MS < now {
            let mut known = locked(&self.known);
            if known.files.len() >= FILES {
                known.files.clear();
            }
            known.files.insert(id, entry);
            known.is_changed = true;
        }
        Ok(digest)
    }
}

impl Collector<'_> {
    /// Adds a file whose content has the digest.
    pub(super) fn add(&self, name: &Path, header: &Header, stat: &Statx, digest: &str) {
        let mut hasher = Hasher::default();
        hasher.update(header.as_bytes());
        hasher.update(digest.as_bytes());
        let mut found = self.found.borrow_mut();
        let digest = hasher.finish().hex().to_owned();
        let path = name.to_str().filter(|_| stat.stx_nlink == 1);
        found.plain.extend(path.map(|path| PlainFile {
            path: path.to_owned(),
            digest: digest.clone(),
            bytes: stat.stx_size,
            modified: stat.stx_mtime.tv_sec,
        }));
        found.files.insert(name.display().to_string(), digest);
    }
}

impl Fingerprint {
    /// Returns a file that differs from an earlier fingerprint, with how it differs.
    #[must_use]
    pub fn difference<'a>(
        &'a self,
        earlier: &'a Fingerprint,
    ) -> Option<(&'a String, &'static str)> {
        let changed = self
            .files
            .iter()
            .find_map(|(path, digest)| match earlier.files.get(path) {
                None => Some((path, "is new")),
                Some(old) => (old != digest).then_some((path, "changed")),
            });
        let removed = || {
            earlier
                .files
                .keys()
                .find(|path| !self.files.contains_key(*path))
        };
        changed.or_else(|| removed().map(|path| (path, "was removed")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_one_file() {
        let fingerprint = |files: &[(&str, &str)]| Fingerprint {
            files: files
                .iter()
                .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()))
                .collect(),
            ..Fingerprint::default()
        };
        let earlier = fingerprint(&[("a", "1"), ("b", "2")]);
        for (files, expected) in [
            (&[("a", "1"), ("b", "2")][..], None),
            (&[("a", "1"), ("b", "3")], Some("b changed")),
            (&[("a", "1"), ("b", "2"), ("c", "1")], Some("c is new")),
            (&[("b", "2")], Some("a was removed")),
        ] {
            let difference = fingerprint(files)
                .difference(&earlier)
                .map(|(path, how)| format!("{path} {how}"));
            assert_eq!(difference.as_deref(), expected, "{files:?}");
        }
    }
}
