//! Lists and reads the files of this host that go to another one.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use dockerfile::IgnoreFile;

use crate::limits::SENT_FILES;
use crate::project::bundle::Content;

/// Returns the files, links and directories below a path, and the path itself, as relative paths. Parents come first.
pub(crate) fn list(top: &Path, ignore: &IgnoreFile) -> io::Result<BTreeMap<PathBuf, Metadata>> {
    let (mut found, mut next) = (BTreeMap::new(), vec![(PathBuf::new(), top.metadata()?)]);
    while let Some((path, metadata)) = next.pop() {
        let entries = metadata
            .is_dir()
            .then(|| fs::read_dir(top.join(&path)))
            .transpose()
            .map_err(|error| about(&path, &error))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let (path, kind) = (path.join(entry.file_name()), entry.file_type()?);
            let name = path.to_string_lossy();
            let is_wanted =
                !ignore.excludes(&name) || kind.is_dir() && ignore.may_include_below(&name);
            if is_wanted && (kind.is_dir() || kind.is_file() || kind.is_symlink()) {
                next.push((path, entry.metadata()?));
            }
        }
        found.insert(path, metadata);
        if found.len() + next.len() > SENT_FILES {
            return Err(io::Error::other(format!(
                "it has more than {SENT_FILES} files"
            )));
        }
    }
    Ok(found)
}

/// Passes the content of an entry of [`list`] on.
pub(crate) fn read(
    top: &Path,
    path: &Path,
    metadata: &Metadata,
    consume: impl FnOnce(Content<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // `join` would end the path of a single file with a slash.
    let whole = PathBuf::from_iter(top.iter().chain(path));
    let read = || {
        if metadata.is_dir() {
            return consume(Content::Directory);
        } else if metadata.is_symlink() {
            return consume(Content::Link(&fs::read_link(&whole)?));
        } else if !metadata.is_file() {
            return Err(io::Error::other("it is not a file or a directory"));
        }
        let file = File::open(&whole)?;
        let size = file.metadata()?.len();
        let mut content = file.take(size);
        consume(Content::File(size, &mut content))?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("it has changed while it was read")),
        }
    };
    read().map_err(|error| about(path, &error))
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    match path.as_os_str().is_empty() {
        true => io::Error::new(error.kind(), error.to_string()),
        false => io::Error::new(error.kind(), format!("`{}`: {error}", path.display())),
    }
}
