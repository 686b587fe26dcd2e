//! Records the inputs of a stack: all paths that loading it has looked at, including those that were missing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use cluster::compose_spec::Files;

use crate::files::CommitFiles;
use crate::host::HostFiles;
use crate::sops::{self, Hidden};
use crate::storage::Storage;

/// A path, and the property that the loader has used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    /// The content of a file or of a whole directory.
    Content(PathBuf),
    /// Only whether it is a file or a directory, and where it leads.
    Kind(PathBuf),
    /// The key that a file was decrypted with.
    Key(PathBuf),
    /// The content of a file of the host.
    Host(PathBuf),
    /// A path from the root of the repository that is mounted read-only: whether any container can write there.
    Shown(PathBuf),
    /// The same for a writable mount in the working directory. It only affects other mounts.
    Written(PathBuf),
    /// The id of the commit.
    Commit,
}

/// The inputs of a stack.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inputs(Vec<Input>);

impl Inputs {
    /// Returns the paths in the working directory that the stack can write to.
    pub(crate) fn written(&self) -> impl Iterator<Item = PathBuf> {
        self.0.iter().filter_map(|input| match input {
            Input::Written(path) => Some(path.clone()),
            _ => None,
        })
    }

    /// Returns the inputs that are in the repository.
    pub(crate) fn committed(&self) -> Self {
        let is_committed = |input: &Input| !matches!(input, Input::Host(_) | Input::Key(_));
        Self(
            self.0
                .iter()
                .filter(|input| is_committed(input))
                .cloned()
                .collect(),
        )
    }

    /// Returns a text that is the same for two commits if and only if the inputs are.
    pub(crate) fn describe(
        &self,
        files: &CommitFiles,
        storage: &Storage,
        host: &HostFiles,
        (commit, age_key): (&str, Option<&str>),
    ) -> String {
        let line = |input: &Input| {
            let (Input::Content(path)
            | Input::Kind(path)
            | Input::Key(path)
            | Input::Host(path)
            | Input::Shown(path)
            | Input::Written(path)) = input
            else {
                return commit.to_owned();
            };
            let relative = |path: &Path| {
                path.strip_prefix(files.root())
                    .unwrap_or(path)
                    .display()
                    .to_string()
            };
            let value = match input {
                Input::Content(_) => files.id(path).unwrap_or_default(),
                Input::Key(_) => age_key.unwrap_or_default().to_owned(),
                Input::Host(_) => host.id(path),
                Input::Shown(_) if storage.is_written(path) => "written".to_owned(),
                Input::Shown(_) | Input::Written(_) | Input::Commit => return String::new(),
                Input::Kind(_) => {
                    let target = relative(&files.real_path(path));
                    format!("{} {} {target}", files.is_file(path), files.is_dir(path))
                }
            };
            format!("{}\0{value}\0", relative(path))
        };
        self.0.iter().map(line).collect()
    }
}

/// The files of a commit, which record each access.
pub(crate) struct Recorder<'a> {
    commit: &'a CommitFiles,
    host: &'a HostFiles,
    age_key: Option<&'a str>,
    pub(crate) hidden: RefCell<Hidden>,
    /// The paths that mean files of the host.
    absolute: RefCell<BTreeSet<PathBuf>>,
    inputs: RefCell<BTreeSet<Input>>,
    has_failed: Cell<bool>,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(
        commit: &'a CommitFiles,
        host: &'a HostFiles,
        age_key: Option<&'a str>,
    ) -> Self {
        Self {
            commit,
            host,
            age_key,
            hidden: RefCell::default(),
            absolute: RefCell::default(),
            inputs: RefCell::default(),
            has_failed: Cell::new(false),
        }
    }

    /// Returns the files without recording.
    pub(crate) fn commit(&self) -> &'a CommitFiles {
        self.commit
    }

    /// Records that the stack depends on the content of a file or directory, or on its absence.
    pub(crate) fn depend_on(&self, path: &Path) {
        self.inputs
            .borrow_mut()
            .insert(Input::Content(path.to_owned()));
    }

    /// Records that the stack changes with each commit.
    pub(crate) fn depend_on_commit(&self) {
        self.inputs.borrow_mut().insert(Input::Commit);
    }

    /// Records that the stack mounts a path, given from the root of the repository.
    pub(crate) fn mount(&self, path: &Path, read_only: bool) {
        let input = if read_only {
            Input::Shown
        } else {
            Input::Written
        };
        self.inputs.borrow_mut().insert(input(path.to_owned()));
    }

    /// Records an error of the commit's files. Only the kind `Other` may pass by itself.
    pub(crate) fn note(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::Other {
            self.has_failed.set(true);
        }
    }

    /// Returns whether a file could not be read for a reason that may pass.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    pub(crate) fn into_inputs(self) -> Inputs {
        Inputs(self.inputs.into_inner().into_iter().collect())
    }

    /// Returns the content of a file of the host, if the path means one.
    fn on_host(&self, path: &Path) -> Option<io::Result<Vec<u8>>> {
        self.absolute.borrow().get(path)?;
        self.inputs
            .borrow_mut()
            .insert(Input::Host(path.to_owned()));
        Some(self.host.read(path))
    }

    /// Returns the plain text of a file that the commit refuses to read, if SOPS is the reason.
    fn decrypt(&self, path: &Path, refusal: io::Error) -> io::Result<Vec<u8>> {
        let encrypted =
            (refusal.kind() == io::ErrorKind::Unsupported).then(|| self.commit.encrypted(path));
        let encrypted = encrypted.flatten().ok_or(refusal)?;
        self.inputs.borrow_mut().insert(Input::Key(path.to_owned()));
        let plain = sops::decrypt(path, &encrypted, self.age_key)?;
        self.hidden.borrow_mut().add(
            path.strip_prefix(self.commit.root()).unwrap_or(path),
            &plain,
        );
        Ok(plain)
    }

    fn look_at(&self, path: &Path) -> &CommitFiles {
        self.inputs
            .borrow_mut()
            .insert(Input::Kind(path.to_owned()));
        self.commit
    }
}

impl Files for Recorder<'_> {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        if let Some(content) = self.on_host(path) {
            return content;
        }
        self.depend_on(path);
        self.commit
            .read(path, limit)
            .or_else(|error| self.decrypt(path, error))
            .inspect_err(|error| self.note(error))
    }

    fn is_file(&self, path: &Path) -> bool {
        match self.on_host(path) {
            Some(read) => !read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound),
            None => self.look_at(path).is_file(path),
        }
    }

    fn announce_absolute(&self, path: &Path) {
        // `${PWD}` leads into the repository.
        if !path.starts_with(self.commit.root()) {
            self.absolute.borrow_mut().insert(path.to_owned());
        }
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.look_at(path).is_dir(path)
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        self.look_at(path).real_path(path)
    }
}
