//! The files of a project whose included addresses are being downloaded.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use client::project::files::DiskFiles;
use compose_spec::{Files, LoadRequest};

use super::address::Address;

/// Stands for an included file that is left out.
const EMPTY_FILE: &str = "/dev/null/compose.yaml";

/// The files on this host. Addresses that are not downloaded yet count as empty files.
pub(super) struct IncludedFiles<'a> {
    disk: DiskFiles,
    known: &'a BTreeMap<String, Result<PathBuf, String>>,
    unknown: RefCell<BTreeSet<String>>,
}

impl<'a> IncludedFiles<'a> {
    pub(super) fn new(
        request: &LoadRequest,
        known: &'a BTreeMap<String, Result<PathBuf, String>>,
    ) -> Self {
        Self {
            disk: DiskFiles::new(request),
            known,
            unknown: RefCell::default(),
        }
    }

    /// Returns the addresses that the loader has asked for in vain.
    pub(super) fn into_unknown(self) -> BTreeSet<String> {
        self.unknown.into_inner()
    }
}

impl Files for IncludedFiles<'_> {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        match path == Path::new(EMPTY_FILE) {
            true => Ok(b"services: {}".to_vec()),
            false => self.disk.read(path, limit),
        }
    }

    fn is_file(&self, path: &Path) -> bool {
        path == Path::new(EMPTY_FILE) || self.disk.is_file(path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.disk.is_dir(path)
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        self.disk.real_path(path)
    }

    fn download(&self, reference: &str) -> Option<Result<PathBuf, String>> {
        match self.known.get(reference) {
            Some(known) => return Some(known.clone()),
            None if matches!(Address::parse(reference), Ok(None)) => return None,
            None => _ = self.unknown.borrow_mut().insert(reference.to_owned()),
        }
        Some(Ok(EMPTY_FILE.into()))
    }
}
