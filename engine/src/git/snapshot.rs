//! A fetched commit, whose files can be read.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use cluster::Commit;

use super::files::CommitFiles;
use super::program::Repository;

/// The directory in which the files of all sources appear to be. It must not exist on the disk.
const ROOT: &str = "/orc-source";

/// A commit of a source.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) commit: Commit,
    pub(super) source: String,
    pub(super) repository: Repository,
    pub(super) tree: Arc<[u8]>,
}

impl Snapshot {
    /// Returns the files of the commit. This blocks.
    pub(super) fn open(&self) -> io::Result<CommitFiles> {
        let objects = self.repository.clone();
        let read = Box::new(move |id: &str| objects.read(id));
        let root = PathBuf::from(ROOT).join(&self.source);
        Ok(CommitFiles::new(root, &self.tree, read))
    }
}
