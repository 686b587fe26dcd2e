//! A commit of a source, whose files can be read.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::Commit;
use tempfile::TempDir;

use crate::files::{CommitFiles, Consumer, Contents, Entry, Kind, Tree};
use crate::limits::{COMMIT_ENTRIES, PATH_DEPTH, SUBMODULES};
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
    /// Parents come before the submodules in them.
    pub(crate) submodules: Arc<[Submodule]>,
}

/// A commit of another repository, which appears as a directory.
#[derive(Clone)]
pub(crate) struct Submodule {
    /// Its path from the root of the source.
    pub(crate) path: PathBuf,
    /// Empty if the source must not use the declared one.
    pub(crate) url: String,
    pub(crate) commit: String,
    pub(crate) content: Content,
}

/// The files of a submodule.
#[derive(Clone)]
pub(crate) enum Content {
    Fetched(Arc<Repository>),
    /// It has `update = none`, so its directory is empty.
    Skipped,
    Missing {
        reason: String,
        retry_at_ms: u64,
    },
}

impl Content {
    /// Returns whether it must be fetched again. A user's request does not wait for the end of a pause.
    pub(crate) fn is_due(&self, is_manual: bool) -> bool {
        match self {
            Self::Fetched(copy) => copy.is_damaged(),
            Self::Skipped => false,
            Self::Missing { retry_at_ms, .. } => is_manual || *retry_at_ms <= client::now_ms(),
        }
    }
}

/// The place that has the files of a commit.
#[derive(Clone)]
pub(crate) enum Store {
    Repository(Arc<Repository>),
    /// A plain directory, and its entries at the time of the check.
    Directory(PathBuf, Arc<Tree>),
}

impl Snapshot {
    /// Returns a value that changes whenever the files do: the commit, and the number of fetched submodules.
    pub(crate) fn identity(&self) -> (Commit, usize) {
        let is_fetched = |it: &&Submodule| matches!(it.content, Content::Fetched(_));
        (
            self.commit.clone(),
            self.submodules.iter().filter(is_fetched).count(),
        )
    }

    /// Returns the files of the commit. This blocks.
    pub(crate) fn open(&self) -> io::Result<CommitFiles> {
        let root = Path::new(ROOT).join(&self.source);
        Ok(match &self.store {
            Store::Repository(repository) => {
                let mut tree = repository.tree(&self.commit.id)?;
                let mut readers = Readers(vec![(PathBuf::new(), repository.reader())]);
                let mut missing = BTreeMap::new();
                for Submodule {
                    path,
                    commit,
                    content,
                    ..
                } in self.submodules.iter()
                {
                    match content {
                        Content::Fetched(copy) => {
                            match attach(&mut tree, path, copy.tree(commit)) {
                                Ok(()) => readers.0.push((path.clone(), copy.reader())),
                                Err(error) => _ = missing.insert(path.clone(), error.to_string()),
                            }
                        }
                        Content::Skipped => leave_empty(&mut tree, path),
                        Content::Missing { reason, .. } => {
                            _ = missing.insert(path.clone(), reason.clone())
                        }
                    }
                }
                if self.submodules.len() == SUBMODULES {
                    for (path, _) in tree
                        .iter()
                        .filter(|(_, entry)| entry.kind == Kind::Submodule)
                    {
                        let reason = || format!("the commit has more than {SUBMODULES} submodules");
                        missing.entry(path.clone()).or_insert_with(reason);
                    }
                }
                CommitFiles::new(root, Arc::new(tree), readers).with_missing(missing)
            }
            Store::Directory(path, tree) => {
                CommitFiles::new(root, tree.clone(), DirectoryReader::open(path)?)
            }
        })
    }
}

/// Replaces the entry of a submodule with a directory. Its id stays the pinned commit.
fn attach(tree: &mut Tree, top: &Path, entries: io::Result<Tree>) -> io::Result<()> {
    let mut entries = entries?;
    entries.remove(Path::new(""));
    let depth = entries.keys().map(|path| path.iter().count()).max();
    if tree.len() + entries.len() > COMMIT_ENTRIES
        || top.iter().count() + depth.unwrap_or(0) > PATH_DEPTH
    {
        return Err(io::Error::other(format!(
            "with it, the commit has more than {COMMIT_ENTRIES} files, or more than {PATH_DEPTH} levels of directories"
        )));
    }
    // The entry is missing if the submodule's parent could not be attached.
    tree.get_mut(top).ok_or(io::ErrorKind::NotFound)?.kind = Kind::Directory;
    tree.extend(
        entries
            .into_iter()
            .map(|(path, entry)| (top.join(path), entry)),
    );
    Ok(())
}

/// Replaces the entry of a submodule with an empty directory. The ids must differ from those with its files.
fn leave_empty(tree: &mut Tree, top: &Path) {
    for path in top.ancestors() {
        if let Some(entry) = tree.get_mut(path) {
            entry.kind = Kind::Directory;
            entry.id.push('-');
        }
    }
}

/// Reads each file from the repository whose directory has it. Parents come first.
struct Readers<T>(Vec<(PathBuf, T)>);

impl<T: Contents> Contents for Readers<T> {
    fn stream(&mut self, path: &Path, entry: &Entry, consume: Consumer<'_>) -> io::Result<()> {
        let found = self.0.iter_mut().rfind(|(top, _)| path.starts_with(top));
        found
            .ok_or(io::ErrorKind::NotFound)?
            .1
            .stream(path, entry, consume)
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
