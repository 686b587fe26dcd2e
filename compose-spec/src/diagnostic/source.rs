//! The texts of all files, and locations in them.

use std::path::{Path, PathBuf};

/// Identifies one of the [`Sources`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(u32);

/// A location: a part of one line of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The text.
    pub file: FileId,
    /// Line, counted from 1.
    pub line: u32,
    /// Column in characters, counted from 1.
    pub column: u32,
    /// Length in characters; 0 for an empty value.
    pub length: u32,
}

/// Every text that was read for one project, in reading order.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    sources: Vec<Source>,
}

#[derive(Clone, Debug)]
struct Source {
    path: PathBuf,
    shown: String,
    text: String,
    /// Whether its lines must not be printed.
    private: bool,
    is_compose: bool,
}

impl Sources {
    /// Adds a text; `shown` is its path in messages.
    pub fn add(&mut self, path: &Path, shown: String, text: String) -> FileId {
        // The limit on files is far below `u32::MAX`.
        let id = u32::try_from(self.sources.len()).unwrap_or(u32::MAX);
        self.sources.push(Source {
            path: path.to_owned(),
            shown,
            text,
            private: false,
            is_compose: false,
        });
        FileId(id)
    }

    pub(crate) fn mark_as_compose(&mut self, file: FileId) {
        self.sources[file.0 as usize].is_compose = true;
    }

    /// Returns whether a text is a Compose file, and not a file of variables or labels.
    #[must_use]
    pub fn is_compose(&self, file: FileId) -> bool {
        self.get(file).is_some_and(|source| source.is_compose)
    }

    /// Returns the path for messages, relative to the working directory if that is shorter.
    #[must_use]
    pub fn display_path(&self, file: FileId) -> &str {
        self.get(file).map_or("?", |source| &source.shown)
    }

    /// Returns the path of the file; `-` is standard input.
    #[must_use]
    pub fn path(&self, file: FileId) -> &Path {
        self.get(file).map_or(Path::new(""), |source| &source.path)
    }

    /// Returns the first text that was read from a path.
    #[must_use]
    pub fn find(&self, path: &Path) -> Option<FileId> {
        let index = self.sources.iter().position(|source| source.path == path)?;
        u32::try_from(index).ok().map(FileId)
    }

    /// Returns the paths of all texts, in reading order.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.sources.iter().map(|source| source.path.as_path())
    }

    /// Returns the text of a file.
    #[must_use]
    pub fn text(&self, file: FileId) -> &str {
        self.get(file).map_or("", |source| &source.text)
    }

    /// Hides the lines of some texts, selected by their paths, from messages.
    pub(crate) fn hide(&mut self, is_private: impl Fn(&Path) -> bool) {
        for source in &mut self.sources {
            source.private = is_private(&source.path);
        }
    }

    /// Returns whether the lines of a text must not be printed.
    #[must_use]
    pub fn is_private(&self, file: FileId) -> bool {
        self.get(file).is_some_and(|source| source.private)
    }

    /// Returns one line of a text, counted from 1, without its line break. Returns `None` if the text is private.
    #[must_use]
    pub fn line(&self, file: FileId, line: u32) -> Option<&str> {
        if self.is_private(file) {
            return None;
        }
        let index = usize::try_from(line.checked_sub(1)?).ok()?;
        self.text(file).lines().nth(index)
    }

    fn get(&self, file: FileId) -> Option<&Source> {
        self.sources.get(file.0 as usize)
    }
}
