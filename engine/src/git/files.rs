//! The files of a commit, for loading Compose files without a checkout. Nothing outside the repository can be read.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use cluster::compose_spec::Files;

/// Symbolic links that are followed for one path.
const MAX_LINKS: usize = 16;

/// An entry of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    File(String),
    Link(String),
    Directory,
    /// A commit of another repository.
    Submodule,
}

/// Reads an object by its id.
type Read = Box<dyn Fn(&str) -> io::Result<Vec<u8>> + Send + Sync>;

/// The files of a commit. They appear below the directory `root`, which does not exist on the disk.
pub(super) struct CommitFiles {
    root: PathBuf,
    entries: BTreeMap<PathBuf, Entry>,
    read: Read,
}

impl CommitFiles {
    /// Reads the output of `git ls-tree -r -t -z`.
    pub(super) fn new(root: PathBuf, tree: &[u8], read: Read) -> Self {
        let lines = tree.split(|byte| *byte == 0).map(String::from_utf8_lossy);
        let entries = lines.filter_map(|line| {
            let (object, path) = line.split_once('\t')?;
            let mut words = object.split(' ');
            let (mode, kind, id) = (words.next()?, words.next()?, words.next()?);
            let entry = match (mode, kind) {
                ("120000", _) => Entry::Link(id.to_owned()),
                (_, "blob") => Entry::File(id.to_owned()),
                (_, "tree") => Entry::Directory,
                _ => Entry::Submodule,
            };
            Some((PathBuf::from(path), entry))
        });
        let mut entries: BTreeMap<PathBuf, Entry> = entries.collect();
        entries.insert(PathBuf::new(), Entry::Directory);
        Self {
            root,
            entries,
            read,
        }
    }

    /// Returns the directory in which the files appear to be.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the id of the content at a path.
    pub(super) fn id(&self, path: &Path) -> Option<String> {
        match self.find(path).ok()?.1 {
            Entry::File(id) => Some(id.clone()),
            _ => None,
        }
    }

    /// Returns the names in a directory.
    pub(super) fn children(&self, path: &Path) -> Vec<String> {
        let directory = self.find(path).ok().map(|(found, _)| found);
        let inside = self
            .entries
            .keys()
            .filter(|path| path.parent() == directory.as_deref());
        inside
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect()
    }

    /// Returns the entry at a path, and its path without symbolic links, relative to the root.
    fn find(&self, path: &Path) -> io::Result<(PathBuf, &Entry)> {
        let outside = || {
            let message = "it is outside the repository";
            io::Error::new(io::ErrorKind::PermissionDenied, message)
        };
        let relative = path.strip_prefix(&self.root).map_err(|_| outside())?;
        let mut rest: Vec<PathBuf> = components(relative);
        let (mut found, mut links) = (PathBuf::new(), 0);
        while let Some(next) = rest.pop() {
            if next == Path::new("..") {
                if !found.pop() {
                    return Err(outside());
                }
                continue;
            }
            let here = found.join(next);
            match self.entries.get(&here) {
                None => return Err(io::ErrorKind::NotFound.into()),
                Some(Entry::Submodule) => {
                    let message = "it is in a submodule, which is not supported yet";
                    return Err(io::Error::new(io::ErrorKind::Unsupported, message));
                }
                Some(Entry::Link(id)) => {
                    links += 1;
                    let target =
                        PathBuf::from(String::from_utf8_lossy(&(self.read)(id)?).into_owned());
                    if links > MAX_LINKS || target.is_absolute() {
                        return Err(outside());
                    }
                    rest.extend(components(&target));
                }
                Some(Entry::File(_) | Entry::Directory) => found = here,
            }
        }
        let entry = self.entries.get(&found).ok_or(io::ErrorKind::NotFound)?;
        Ok((found, entry))
    }
}

/// Returns the parts of a relative path, the last one first.
fn components(path: &Path) -> Vec<PathBuf> {
    let parts = path.components().rev();
    let parts = parts.filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    parts.map(|part| PathBuf::from(part.as_os_str())).collect()
}

impl Files for CommitFiles {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let Entry::File(id) = self.find(path)?.1 else {
            return Err(io::ErrorKind::IsADirectory.into());
        };
        let content = (self.read)(id)?;
        if content.len() > limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if content.starts_with(b"version https://git-lfs.github.com/spec/") {
            let message = "it is stored in Git LFS, which is not supported yet";
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        Ok(content)
    }

    fn is_file(&self, path: &Path) -> bool {
        matches!(self.find(path), Ok((_, Entry::File(_))))
    }

    fn is_dir(&self, path: &Path) -> bool {
        matches!(self.find(path), Ok((_, Entry::Directory)))
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        let found = self.find(path).map(|(found, _)| self.root.join(found));
        found.unwrap_or_else(|_| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_commit_can_be_read() {
        let tree = "100644 blob a\tcompose.yaml\x00040000 tree b\tweb\x00100644 blob c\tweb/.env\x00120000 blob d\tweb/up\0\
                    120000 blob e\tout\x00120000 blob f\tloop\x00160000 commit 9\tmodule\0";
        let read = |id: &str| {
            Ok(match id {
                "d" => b"../compose.yaml".to_vec(),
                "e" => b"../../etc/passwd".to_vec(),
                "f" => b"loop".to_vec(),
                other => other.as_bytes().to_vec(),
            })
        };
        let files = CommitFiles::new("/src/shop".into(), tree.as_bytes(), Box::new(read));
        let check = |path: &str, expect: Result<&str, &str>| {
            let content = files.read(Path::new(path), 99);
            let content = content.map(|content| String::from_utf8(content).expect("text"));
            match expect {
                Ok(text) => assert_eq!(content.expect(path), text),
                Err(text) => assert!(
                    content.expect_err(path).to_string().contains(text),
                    "{path}"
                ),
            }
        };
        check("/src/shop/compose.yaml", Ok("a"));
        check("/src/shop/web/../web/.env", Ok("c"));
        check("/src/shop/web/up", Ok("a"));
        for outside in [
            "/etc/passwd",
            "/src/shop/out",
            "/src/shop/../x",
            "/src/shop/loop",
        ] {
            check(outside, Err("outside the repository"));
        }
        check("/src/shop/module/x", Err("submodule"));
        check("/src/shop/missing", Err("not found"));
        assert!(files.is_dir(Path::new("/src/shop")) && files.is_dir(Path::new("/src/shop/web")));
        assert!(!files.is_file(Path::new("/src/shop/web")));
    }
}
