//! Decides which files go into a bundle, and what the other side must supply.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use compose_spec::{Files, LoadRequest, Loaded, MountKind, Project};
use dockerfile::IgnoreFile;

use super::SETTINGS;
use crate::bundle::{Content, append};
use crate::files::DiskFiles;
use crate::remote::{files, mounts::own_path};

/// Notes the secrets, configs and environment files that have absolute paths. They belong to the host.
pub(super) struct Watched(pub(super) DiskFiles, pub(super) RefCell<BTreeSet<PathBuf>>);

impl Files for Watched {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        self.0.read(path, limit)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.0.is_file(path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.0.is_dir(path)
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        self.0.real_path(path)
    }

    fn announce_absolute(&self, path: &Path) {
        self.1.borrow_mut().insert(path.to_owned());
    }
}

/// Why a file stays out.
const SECRET: &str = "may hold secrets";
const DATA: &str = "is writable, so it counts as data; with `:ro`, it is included";
const HOST: &str = "belongs to the host";

#[derive(Default)]
pub(super) struct Contents {
    /// The nearest directory that contains all files.
    pub(super) root: PathBuf,
    pub(super) directory: PathBuf,
    included: BTreeSet<PathBuf>,
    excluded: BTreeMap<PathBuf, &'static str>,
    with_secrets: bool,
}

impl Contents {
    pub(super) fn of(
        loaded: &Loaded,
        project: &Project,
        absolute: &BTreeSet<PathBuf>,
        with_secrets: bool,
    ) -> Self {
        let directory = &loaded.project_directory;
        let mut contents = Self {
            directory: directory.clone(),
            with_secrets,
            ..Self::default()
        };
        let mut add = |path: &Path, reason: Option<&'static str>| {
            let is_foreign = absolute.contains(path) && !path.starts_with(directory);
            match reason
                .filter(|reason| *reason != SECRET || !with_secrets)
                .or(is_foreign.then_some(HOST))
            {
                Some(reason) => _ = contents.excluded.insert(path.to_owned(), reason),
                None => _ = contents.included.insert(path.to_owned()),
            }
        };
        for path in loaded
            .sources
            .paths()
            .filter(|path| path.is_file() && !path.ends_with(SETTINGS))
        {
            let is_compose = loaded
                .sources
                .find(path)
                .is_some_and(|file| loaded.sources.is_compose(file));
            add(path, (!is_compose).then_some(SECRET));
        }
        let services = project.services.values();
        let used = BTreeSet::from_iter(
            services
                .clone()
                .flat_map(|service| &service.secrets)
                .map(|secret| &secret.source),
        );
        let secrets = project
            .secrets
            .iter()
            .filter(|(key, _)| !with_secrets || used.contains(key));
        secrets
            .filter_map(|(_, secret)| secret.file.as_ref())
            .for_each(|file| add(file.as_ref(), Some(SECRET)));
        project
            .configs
            .values()
            .filter_map(|config| config.file.as_ref())
            .for_each(|file| add(file.as_ref(), None));
        for mount in services.flat_map(|service| &service.volumes) {
            match (own_path(project, directory, mount), &mount.source) {
                (Some(path), _) => add(path, (!mount.read_only).then_some(DATA)),
                (None, Some(source)) if mount.kind == MountKind::Bind => {
                    add(source.as_ref(), Some(HOST))
                }
                _ => {}
            }
        }
        let has_all = |root: &&Path| contents.included.iter().all(|path| path.starts_with(root));
        contents.root = directory
            .ancestors()
            .find(has_all)
            .unwrap_or(directory)
            .to_owned();
        contents
    }

    /// Returns a path as it is written in the project directory.
    pub(super) fn relative(&self, path: &Path) -> PathBuf {
        let mut up = self.directory.ancestors().enumerate();
        let found = up.find_map(|(levels, base)| Some((levels, path.strip_prefix(base).ok()?)));
        found.map_or(path.to_owned(), |(levels, rest)| {
            Path::new(&"../".repeat(levels)).join(rest)
        })
    }

    pub(super) fn missing(
        &self,
        loaded: &Loaded,
        project: &Project,
        request: &LoadRequest,
    ) -> Vec<(String, String)> {
        let shown = |path: &Path, reason| match reason {
            HOST => path.display().to_string(),
            _ => format!("./{}", self.relative(path).display()).replacen("./../", "../", 1),
        };
        let mut missing = Vec::from_iter(
            self.excluded
                .iter()
                .map(|(path, reason)| (shown(path, reason), (*reason).to_owned())),
        );
        // The loader does not list variables that are passed on by their name alone.
        let passed = project
            .services
            .values()
            .flat_map(|service| &service.environment);
        let passed = passed
            .filter(|(name, value)| {
                value.is_some() && loaded.environment.get(*name) == value.as_ref()
            })
            .map(|(name, _)| name);
        let contents = (project
            .secrets
            .values()
            .flat_map(|secret| &secret.environment))
        .chain(
            project
                .configs
                .values()
                .flat_map(|config| &config.environment),
        );
        for name in BTreeSet::from_iter(loaded.variables.keys().chain(passed).chain(contents)) {
            let is_needed = match loaded.environment.contains_key(name) {
                true => !self.with_secrets || request.env.contains_key(name),
                false => loaded
                    .variables
                    .get(name)
                    .is_none_or(|variable| variable.default.is_none()),
            };
            if is_needed && !["PWD", "HOME", "COMPOSE_PROJECT_NAME"].contains(&name.as_str()) {
                missing.push((
                    format!("${name}"),
                    "a variable, in `.env` or the environment".to_owned(),
                ));
            }
        }
        missing.extend(external(project));
        missing
    }

    /// Writes the archive of the files. `own` are the bundle's files, which a mounted directory may contain.
    pub(super) fn write(&self, settings: &str, own: [&Path; 2], to: impl Write) -> io::Result<()> {
        // Links give a file other names.
        let identity = |found: &std::fs::Metadata| (found.dev(), found.ino());
        let hidden = self
            .excluded
            .iter()
            .filter(|(_, reason)| **reason != HOST)
            .map(|(path, _)| path.as_path());
        let hidden = BTreeSet::from_iter(
            hidden
                .chain(own)
                .filter_map(|path| Some(identity(&path.metadata().ok()?))),
        );
        let (mut archive, settings_path) = (tar::Builder::new(to), self.directory.join(SETTINGS));
        let mut written = BTreeSet::from([settings_path.clone()]);
        let name = |path: &Path| Path::new(".").join(path.strip_prefix(&self.root).unwrap_or(path));
        for top in &self.included {
            let about =
                |error: io::Error| io::Error::other(format!("`{}`: {error}", top.display()));
            let mut skipped = None::<PathBuf>;
            for (inner, found) in files::list(top, &IgnoreFile::default()).map_err(about)? {
                let path = PathBuf::from_iter(top.iter().chain(&inner));
                let is_private =
                    inner.ends_with(".git") || !self.with_secrets && inner.ends_with(".env");
                if skipped
                    .as_ref()
                    .is_some_and(|parent| path.starts_with(parent))
                {
                    continue;
                } else if is_private || hidden.contains(&identity(&found)) {
                    skipped = Some(path);
                } else if path != self.root && written.insert(path.clone()) {
                    let stamp = (found.mode() & 0o777, found.mtime().unsigned_abs());
                    files::read(top, &inner, &found, |content| {
                        append(&mut archive, &name(&path), stamp, content)
                    })
                    .map_err(about)?;
                }
            }
        }
        append(
            &mut archive,
            &name(&settings_path),
            (0o644, crate::now_ms() / 1000),
            Content::File(settings.len() as u64, &mut settings.as_bytes()),
        )?;
        archive.finish()
    }
}

fn external(project: &Project) -> impl Iterator<Item = (String, String)> {
    let all = (project
        .networks
        .iter()
        .map(|(key, it)| ("network", key, &it.name, it.external)))
    .chain(
        project
            .volumes
            .iter()
            .map(|(key, it)| ("volume", key, &it.name, it.external)),
    )
    .chain(
        project
            .secrets
            .iter()
            .map(|(key, it)| ("secret", key, &it.name, it.external)),
    )
    .chain(
        project
            .configs
            .iter()
            .map(|(key, it)| ("config", key, &it.name, it.external)),
    );
    all.filter(|it| it.3).map(|(kind, key, name, _)| {
        (
            name.as_ref().unwrap_or(key).clone(),
            format!("an external {kind}"),
        )
    })
}
