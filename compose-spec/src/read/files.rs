//! The interface through which the loader reads files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileAccess {
    pub mode: u32,
    /// The owner, if the file is private to someone other than the caller.
    pub uid: Option<u32>,
    /// The group, on the same condition.
    pub gid: Option<u32>,
}

/// A file system. Paths are absolute, except `-` for standard input.
pub trait Files {
    /// Returns the content of a file. Implementations return an error of kind [`io::ErrorKind::FileTooLarge`] if the
    /// file is larger than `limit` bytes.
    ///
    /// # Errors
    /// Returns the error of the file system.
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>>;

    /// Returns whether the path is a file or a link to one.
    fn is_file(&self, path: &Path) -> bool;

    /// Returns whether the path is a directory or a link to one.
    fn is_dir(&self, path: &Path) -> bool;

    /// Returns the path with symbolic links resolved.
    fn real_path(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    /// Returns who may read a file that its user can edit in place. The files of a commit have no such permissions.
    fn access(&self, _path: &Path) -> Option<FileAccess> {
        None
    }

    /// Announces an environment file, a secret or a config that the project names by an absolute path. The files of a
    /// repository can leave those to the host, and still refuse relative paths that lead outside.
    fn announce_absolute(&self, _path: &Path) {}

    /// Returns the local copy of a file that `include` names by a URL, or why there is none. Returns `None` for a path, and if
    /// these files cannot download anything.
    fn download(&self, _reference: &str) -> Option<Result<PathBuf, String>> {
        None
    }

    /// Returns whether the path exists.
    fn exists(&self, path: &Path) -> bool {
        self.is_file(path) || self.is_dir(path)
    }
}

/// Files in memory, for tests and for stacks that are not stored on a disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles {
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl MemoryFiles {
    /// Creates an empty file system.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates files below `root` from a text: a line `--- NAME` starts a new file. Text before the first such line is
    /// `compose.yaml`.
    #[must_use]
    pub fn fixture(root: &Path, text: &str) -> Self {
        let mut files = Self::new();
        let mut name = String::from("compose.yaml");
        let mut content = String::new();
        for line in text.lines() {
            if let Some(next) = line.strip_prefix("--- ") {
                if !content.is_empty() {
                    files.insert(root.join(&name), std::mem::take(&mut content));
                }
                next.clone_into(&mut name);
            } else {
                content.push_str(line);
                content.push('\n');
            }
        }
        files.insert(root.join(name), content);
        files
    }

    /// Adds or replaces a file.
    pub fn insert(&mut self, path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) {
        self.files.insert(path.into(), content.into());
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let content = self.files.get(path).ok_or(io::ErrorKind::NotFound)?;
        if content.len() > limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(content.clone())
    }

    fn is_file(&self, path: &Path) -> bool {
        self.files.contains_key(path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        !self.is_file(path) && self.files.keys().any(|file| file.starts_with(path))
    }
}
