//! Keeps the downloads of a repository, and the copies that stacks run from.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use client::failure::{Context, Failure, Outcome};
use client::project::files::DiskFiles;
use client::project::variable;
use serde::{Deserialize, Serialize};

use super::address::{Address, directory_name};
use super::git;

/// The version of a copy, and what the user has allowed it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) version: String,
    pub(super) accepted: BTreeSet<String>,
    /// The files that came from a registry. Git's index lists the files from a commit.
    files: BTreeSet<PathBuf>,
}

impl Record {
    /// Without a readable record, the version is empty, and the user is asked again.
    pub(super) fn read(copy: &Path) -> Self {
        let json = fs::read(copy.with_extension("json")).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    pub(super) fn write(&self, copy: &Path) -> Outcome {
        let path = copy.with_extension("json");
        let doing = || format!("cannot write `{}`", path.display());
        host_ops::file::replace(&path, &serde_json::to_vec(self).doing(doing)?).doing(doing)
    }
}

/// The files of one version.
pub(super) struct Download {
    pub(super) address: Address,
    /// The directory of the repository.
    pub(super) home: PathBuf,
    /// The digest or the commit.
    pub(super) version: String,
    pub(super) files: PathBuf,
}

impl Download {
    /// Downloads what an address names now. Unless `wants_newest` is set, an earlier download is enough.
    pub(super) async fn get(address: Address, wants_newest: bool) -> Outcome<Self> {
        let state = variable("XDG_STATE_HOME")
            .or_else(|| Some(format!("{}/.local/state", variable("HOME")?)));
        let state = state.ok_or_else(|| {
            Failure::new("cannot keep a download without a home directory").hint("set `HOME`")
        })?;
        let home = Path::new(&state)
            .join("orc/remote")
            .join(directory_name(&address.shown()));
        let versions = home
            .join("downloads")
            .join(directory_name(&format!("at-{}", address.version)));
        let doing = || format!("cannot write to `{}`", home.display());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&versions)
            .doing(doing)?;
        let _lock = lock(&home).doing(doing)?;
        let earlier = Vec::from_iter(fs::read_dir(&versions).doing(doing)?.flatten());
        let version = match earlier.as_slice() {
            [only] if !wants_newest => only.file_name().to_string_lossy().into_owned(),
            _ => fetch(&address, &home, &versions).await?,
        };
        for old in earlier.iter().filter(|old| old.file_name() != *version) {
            fs::remove_dir_all(old.path()).doing(doing)?;
        }
        let files = versions.join(&version).join(address.name());
        Ok(Self {
            address,
            home,
            version,
            files,
        })
    }

    /// Returns the Compose file in the download, or in a copy.
    pub(super) fn file_in(&self, root: &Path) -> Outcome<PathBuf> {
        let path = root.join(&self.address.path);
        if path.is_file() {
            return Ok(path);
        }
        let found = compose_spec::default_files(&path, &DiskFiles::default());
        let found = found
            .into_iter()
            .flatten()
            .find(|file| file.starts_with(&path));
        found.ok_or_else(|| {
            let (shown, path) = (self.address.shown(), &self.address.path);
            Failure::new(format!("`{shown}` has no Compose file at `/{path}`"))
                .hint("name the file or its directory after the branch: `-f URL#BRANCH:PATH`")
        })
    }

    /// Gives a copy the files of this version. Those that containers have added stay.
    pub(super) async fn update(&self, copy: &Path, record: &mut Record) -> Outcome {
        let doing = || format!("cannot update `{}`", copy.display());
        let _lock = lock(&self.home).doing(doing)?;
        fs::create_dir_all(copy).doing(doing)?;
        match self.address.published_name() {
            Some(_) => {
                record.files = replace_files(&self.files, copy, &record.files).doing(doing)?
            }
            None => {
                let tree = (copy, &*copy.with_extension("index"));
                git::check_out(&self.home.join("git"), &self.version, tree).await?;
            }
        }
        record.version.clone_from(&self.version);
        record.write(copy)
    }
}

/// Adds the current version of an address to a directory, and returns its name.
async fn fetch(address: &Address, home: &Path, versions: &Path) -> Outcome<String> {
    let doing = || format!("cannot write to `{}`", home.display());
    let (repository, new) = (home.join("git"), home.join("new"));
    let files = new.join("version").join(address.name());
    // It only exists if a command was killed.
    let _ = fs::remove_dir_all(&new);
    fs::create_dir_all(&files).doing(doing)?;
    let version = match address.published_name() {
        Some(name) => {
            let (digest, contents) = crate::registry::pull_project(&name).await?;
            for (name, content) in contents {
                fs::write(files.join(name), content).doing(doing)?;
            }
            digest
        }
        None => git::fetch(address, &repository).await?,
    };
    if !versions.join(&version).exists() {
        if address.published_name().is_none() {
            git::check_out(&repository, &version, (&files, &new.join("index"))).await?;
        }
        host_ops::file::sync_file_system(&new).doing(doing)?;
        fs::rename(new.join("version"), versions.join(&version)).doing(doing)?;
    }
    fs::remove_dir_all(&new).doing(doing)?;
    Ok(version)
}

/// Copies the files of a directory in place of earlier ones, and returns their names.
fn replace_files(
    from: &Path,
    to: &Path,
    earlier: &BTreeSet<PathBuf>,
) -> io::Result<BTreeSet<PathBuf>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(from)? {
        let name = PathBuf::from(entry?.file_name());
        host_ops::file::replace(&to.join(&name), &fs::read(from.join(&name))?)?;
        names.insert(name);
    }
    for name in earlier.difference(&names) {
        // It may be gone already.
        let _ = fs::remove_file(to.join(name));
    }
    Ok(names)
}

/// Waits until no other command changes the directory of a repository.
fn lock(home: &Path) -> io::Result<File> {
    let directory = File::open(home)?;
    directory.lock().map(|()| directory)
}
