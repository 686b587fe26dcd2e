//! A commit of a source, whose files can be read.

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::Commit;
use tempfile::TempDir;

use crate::files::{CommitFiles, Tree};
use crate::remotes::{DirectoryReader, Repository};

/// The directory in which the files of all sources appear to be. It must not exist on the disk.
const ROOT: &str = "/orc-source";
/// The directory for the temporary files of sources, in both the data and the run directory.
pub(crate) const TEMPORARY: &str = "git";

/// A commit of a source. Clones are cheap, and keep its local copy on the disk.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) commit: Commit,
    pub(crate) source: String,
    pub(crate) store: Store,
}

/// The place that has the files of a commit.
#[derive(Clone)]
pub(crate) enum Store {
    Repository(Arc<Repository>),
    /// A plain directory, and its entries at the time of the check.
    Directory(PathBuf, Arc<Tree>),
}

impl Snapshot {
    /// Returns the files of the commit. This blocks.
    pub(crate) fn open(&self) -> io::Result<CommitFiles> {
        let root = Path::new(ROOT).join(&self.source);
        Ok(match &self.store {
            Store::Repository(repository) => {
                let tree = Arc::new(repository.tree(&self.commit.id)?);
                CommitFiles::new(root, tree, repository.reader())
            }
            Store::Directory(path, tree) => {
                CommitFiles::new(root, tree.clone(), DirectoryReader::open(path)?)
            }
        })
    }
}

/// Creates a private directory below the data or run directory. After a crash, the next engine removes it.
pub(crate) fn temporary_directory(base: &Path) -> io::Result<TempDir> {
    let parent = base.join(TEMPORARY);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&parent)?;
    // The name is short because the path of a socket in the directory has a limit.
    tempfile::Builder::new()
        .prefix("")
        .rand_bytes(4)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
}
