//! `-f oci://NAME` and `-f GIT-URL`: downloads a project, shows its access to the host, and gives the command a local file.
//!
//! Each repository has a directory. A *download* in it never changes, and commands that only read may use it. A stack runs from its
//! *copy*, which follows a download only after the user has agreed. The path of a copy stays the same for all versions, so the
//! data in a mounted `./data` stays with its service.

mod access;
mod address;
mod git;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use client::failure::{Context, Failure, Outcome};
use client::files::DiskFiles;
use client::project::variable;
use compose_spec::{LoadRequest, Loaded};
use serde::{Deserialize, Serialize};

use crate::cli::Command;
use crate::effect::Effect;
use crate::global::Global;
use crate::output::Output;
use crate::project;
use access::Places;
use address::{Address, directory_name};

/// Returns whether a value of `-f` may be an address. Other commands need not start a runtime for this module.
pub(crate) fn is_any(global: &Global) -> bool {
    let is_path = |file: &PathBuf| matches!(Address::parse(&file.to_string_lossy()), Ok(None));
    !global.files.iter().all(is_path)
}

/// Replaces each address in `-f` with a local file.
pub(crate) async fn localize(
    global: &mut Global,
    (command, effect): (&Command, Effect),
    output: &Output,
) -> Outcome {
    // These commands use the content of the file. The others only look for their stack, and need no network for that.
    use Command::*;
    let wants_newest = matches!(
        command,
        Up(_)
            | Create(_)
            | Run(_)
            | Watch(_)
            | Build(_)
            | Pull(_)
            | Push(_)
            | Bundle(_)
            | Publish(_)
            | Plan(_)
            | Diff(_)
            | Config(_)
            | Graph(_)
            | Audit(_)
    );
    let mut downloads = Vec::new();
    for (position, file) in global.files.iter_mut().enumerate() {
        if let Some(address) = Address::parse(&file.to_string_lossy())? {
            let download = Download::get(address, wants_newest).await?;
            *file = download.file_in(&download.files)?;
            downloads.push((position, download));
        }
    }
    let only_reads = effect == Effect::Reads || global.dry_run;
    for (position, download) in downloads {
        let (request, loaded) = load(global)?;
        let stack = loaded.environment.get("COMPOSE_PROJECT_NAME");
        let copy = download
            .home
            .join("stacks")
            .join(stack.map_or("-", String::as_str));
        let mut record = Record::read(&copy);
        if record.version.is_empty() || wants_newest && record.version != download.version {
            if only_reads {
                continue;
            }
            let places = Places {
                download: &download.files,
                copy: &copy,
            };
            record.accepted = access_of(&request, &loaded, places, global, output).await?;
            ask(&download.address, &record.accepted, global, output)?;
            download.update(&copy, &mut record).await?;
        }
        global.files[position] = download.file_in(&copy)?;
        // The same version can get more access through other variables, or through files that its containers have written.
        let (request, loaded) = load(global)?;
        if !only_reads && (wants_newest || !loaded.has_errors()) {
            let places = Places {
                download: &copy,
                copy: &copy,
            };
            let lines = access_of(&request, &loaded, places, global, output).await?;
            if !lines.is_subset(&record.accepted) {
                ask(&download.address, &lines, global, output)?;
                record.accepted.extend(lines);
                record.write(&copy)?;
            }
        }
    }
    Ok(())
}

/// Loads all that any command could use of the files.
fn load(global: &Global) -> Outcome<(LoadRequest, Loaded)> {
    let request = LoadRequest {
        profiles: vec!["*".to_owned()],
        all_resources: true,
        no_consistency: true,
        ..project::request(global, &[])?
    };
    let loaded = compose_spec::load(&request, &DiskFiles::new(&request));
    Ok((request, loaded))
}

/// Returns the access of a project. Reports its errors, and fails for them.
async fn access_of(
    request: &LoadRequest,
    loaded: &Loaded,
    places: Places<'_>,
    global: &Global,
    output: &Output,
) -> Outcome<BTreeSet<String>> {
    if loaded.has_errors() {
        client::report::Report::diagnostics(output, &loaded.diagnostics, loaded);
        return Err(Failure::Exit(1));
    }
    let project = project::project(loaded)?;
    let mut lines = access::list(request, loaded, project, places);
    // The file chooses the name of its stack, unless the user has.
    if request.project_name.is_none()
        && loaded
            .files
            .first()
            .is_some_and(|first| first.starts_with(places.download))
        && let Some(stack) = global.connect().await?.stack(&project.name).await?
        && !stack
            .config_files
            .iter()
            .any(|file| Path::new(file).starts_with(places.copy))
    {
        let name = &stack.name;
        lines.insert(format!("it replaces your stack `{name}`, and gets its volumes; use `-p` to give it another name"));
    }
    Ok(lines)
}

fn ask(address: &Address, lines: &BTreeSet<String>, global: &Global, output: &Output) -> Outcome {
    if lines.is_empty() {
        return Ok(());
    }
    let list = String::from_iter(
        lines
            .iter()
            .map(|line| format!("\n  {}", line.replace('\n', " "))),
    );
    output.warning(&format!(
        "`{}` asks for access to this host:{list}",
        address.shown()
    ));
    global.confirm("Allow this access?")
}

/// The version of a copy, and what the user has allowed it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    version: String,
    accepted: BTreeSet<String>,
    /// The files that came from a registry. For those of a commit, git has an index.
    files: BTreeSet<PathBuf>,
}

impl Record {
    /// Without a readable record, the version is empty, and the user is asked again.
    fn read(copy: &Path) -> Self {
        let json = fs::read(copy.with_extension("json")).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    fn write(&self, copy: &Path) -> Outcome {
        let path = copy.with_extension("json");
        let doing = || format!("cannot write `{}`", path.display());
        host_ops::file::replace(&path, &serde_json::to_vec(self).doing(doing)?).doing(doing)
    }
}

/// The files of one version.
struct Download {
    address: Address,
    /// The directory of the repository.
    home: PathBuf,
    /// The digest or the commit.
    version: String,
    files: PathBuf,
}

impl Download {
    /// Downloads what an address names now. Unless `wants_newest` is set, an earlier download is enough.
    async fn get(address: Address, wants_newest: bool) -> Outcome<Self> {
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
    fn file_in(&self, root: &Path) -> Outcome<PathBuf> {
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
    async fn update(&self, copy: &Path, record: &mut Record) -> Outcome {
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
            let (digest, contents) = engine::published::pull(&name).await?;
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
