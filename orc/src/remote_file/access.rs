//! Lists what a downloaded project would get of this host, and of other stacks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use client::cluster::attributes::{Kind, limits};
use compose_spec::{LoadRequest, Loaded, MountKind, Project};
use serde_json::Value;

/// The directory with a download, and the one in which its stack runs.
#[derive(Clone, Copy)]
pub(super) struct Places<'a> {
    pub(super) download: &'a Path,
    pub(super) copy: &'a Path,
}

impl Places<'_> {
    /// Returns the path that the stack will use.
    fn in_copy(&self, path: &Path) -> PathBuf {
        let inner = path.strip_prefix(self.download);
        inner.map_or(path.to_owned(), |inner| {
            self.copy.join(inner).components().collect()
        })
    }

    /// Returns where a path leads, if that is outside of the project. A link may come with the download, or from a container.
    fn outside(&self, path: &Path) -> Option<PathBuf> {
        [
            (path.to_owned(), self.download),
            (self.in_copy(path), self.copy),
        ]
        .into_iter()
        .find_map(|(path, root)| {
            Some(real_path(&path)).filter(|real| !real.starts_with(real_path(root)))
        })
    }
}

/// Follows links, also in a path whose end does not exist yet.
fn real_path(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|start| {
        let is_dangling = start.is_symlink() && !start.exists();
        let real = match is_dangling {
            true => start
                .parent()?
                .canonicalize()
                .ok()?
                .join(start.read_link().ok()?),
            false => start.canonicalize().ok()?,
        };
        Some(real.join(path.strip_prefix(start).ok()?))
    });
    let found = found.unwrap_or_else(|| path.to_owned());
    compose_spec::clean_path(&found.to_string_lossy()).into()
}

/// Returns a line for each access. Files that the request itself names do not count. For included addresses, neither does
/// `rest`, which is the project without them.
pub(super) fn list(
    (request, loaded): (&LoadRequest, &Loaded),
    project: &Project,
    rest: Option<&Loaded>,
    places: Places<'_>,
) -> BTreeSet<String> {
    let project = &without(project, rest.and_then(|rest| rest.project.as_ref()));
    let mut lines = BTreeSet::from_iter(attributes(project, places));
    for (name, service) in &project.services {
        let binds = service
            .volumes
            .iter()
            .filter(|mount| mount.kind == MountKind::Bind);
        for (mount, path) in
            binds.filter_map(|mount| Some((mount, Path::new(mount.source.as_ref()?))))
        {
            let (verb, path) = match (mount.read_only, places.outside(path)) {
                (true, None) => continue,
                (true, Some(path)) => ("reads", path),
                (false, outside) => ("writes to", outside.unwrap_or_else(|| places.in_copy(path))),
            };
            lines.insert(format!("service `{name}` {verb} {}", path.display()));
        }
        if let Some(provider) = &service.provider {
            lines.insert(format!(
                "service `{name}` runs the executable `{}` on this host",
                provider.kind
            ));
        }
    }
    let is_named = |path: &Path| {
        let mut named = request.files.iter().chain(&request.env_files);
        !path.starts_with(places.download) && named.any(|own| request.working_dir.join(own) == path)
    };
    let is_of_rest = |path: &Path| rest.is_some_and(|rest| rest.sources.find(path).is_some());
    let sources = &loaded.sources;
    let paths = || sources.paths().filter(|path| !is_of_rest(path));
    let builds = project.services.values().flat_map(|service| &service.build);
    let dockerfiles = builds
        .filter_map(|own| Some(Path::new(own.context.as_ref()?).join(own.dockerfile.as_ref()?)));
    let dockerfiles = Vec::from_iter(dockerfiles.filter(|path| path.is_absolute()));
    let read = paths()
        .chain(files(project))
        .chain(dockerfiles.iter().map(PathBuf::as_path))
        .filter(|path| !is_named(path));
    let read = read.filter_map(|path| places.outside(path));
    lines.extend(read.map(|path| format!("it reads {}", path.display())));
    // The values in environment files can use variables, too, and the loader does not list those.
    let others = paths()
        .filter(|path| !is_named(path))
        .filter_map(|path| sources.find(path));
    let texts = others
        .filter(|file| !sources.is_compose(*file))
        .map(|file| sources.text(file));
    let expanded = texts
        .flat_map(|text| text.split('$').skip(1))
        .filter_map(|rest| {
            let mut words = rest
                .trim_start_matches('{')
                .split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            Some(request.env.get_key_value(words.next()?)?.0)
        });
    let is_used = |name: &&String| {
        let mut files = paths().filter_map(|path| sources.find(path));
        rest.is_none() || files.any(|file| sources.text(file).contains(name.as_str()))
    };
    let variables = variables(request, loaded, project)
        .filter(is_used)
        .chain(expanded);
    lines.extend(variables.map(|name| format!("it reads your environment variable `{name}`")));
    lines.extend(shared(project));
    lines
}

/// Returns the objects of a project that another one lacks, or defines differently.
fn without(project: &Project, other: Option<&Project>) -> Project {
    let mut left = project.clone();
    if let Some(other) = other {
        (left.services).retain(|key, found| other.services.get(key) != Some(found));
        (left.volumes).retain(|key, found| other.volumes.get(key) != Some(found));
        (left.networks).retain(|key, found| other.networks.get(key) != Some(found));
        (left.secrets).retain(|key, found| other.secrets.get(key) != Some(found));
        (left.configs).retain(|key, found| other.configs.get(key) != Some(found));
    }
    left
}

/// Describes the attributes that a restricted source must not use, except mounts.
fn attributes(project: &Project, places: Places<'_>) -> Vec<String> {
    let json = serde_json::to_value(project).unwrap_or_default();
    let found = limits(project, Kind::Restricted(Some(places.download)));
    let found = found.iter().filter(|found| found.attribute() != "volumes");
    let describe = |found: &client::cluster::attributes::Found<'_>| {
        let value = found
            .path()
            .into_iter()
            .try_fold(&json, |value, key| match value {
                Value::Array(items) => items.get(key.parse::<usize>().ok()?),
                _ => value.get(key),
            });
        let value = value.map(|value| format!(": {value}")).unwrap_or_default();
        format!("{} has `{}{value}`", found.object(), found.attribute())
    };
    found.map(describe).collect()
}

/// Returns the files and directories that the project names, and the loader has not read.
fn files(project: &Project) -> impl Iterator<Item = &Path> {
    let of_services = project.services.values().flat_map(|service| {
        let watched = service.develop.iter().flat_map(|develop| &develop.watch);
        let built = service.build.iter().flat_map(|build| {
            build
                .context
                .iter()
                .chain(build.additional_contexts.values())
        });
        (service.env_file.iter().map(|file| &file.path))
            .chain(watched.map(|rule| &rule.path))
            .chain(built.filter(|context| context.starts_with('/')))
    });
    of_services
        .chain(project.secrets.values().flat_map(|secret| &secret.file))
        .chain(project.configs.values().flat_map(|config| &config.file))
        .map(Path::new)
}

/// Returns the variables of the user's environment that reach the project.
fn variables<'a>(
    request: &'a LoadRequest,
    loaded: &'a Loaded,
    project: &'a Project,
) -> impl Iterator<Item = &'a String> {
    let passed = project.services.values().flat_map(|service| {
        let arguments = service.build.iter().flat_map(|build| &build.args);
        let hooks = [&service.pre_start, &service.post_start, &service.pre_stop]
            .into_iter()
            .flatten();
        service
            .environment
            .iter()
            .chain(arguments)
            .chain(hooks.flat_map(|hook| &hook.environment))
    });
    let passed = passed.filter(|(name, value)| request.env.get(*name) == value.as_ref());
    (loaded.variables.keys().chain(passed.map(|(name, _)| name)))
        .chain(
            project
                .secrets
                .values()
                .flat_map(|secret| &secret.environment),
        )
        .chain(
            project
                .configs
                .values()
                .flat_map(|config| &config.environment),
        )
        .filter(|name| request.env.contains_key(*name) && *name != "COMPOSE_PROJECT_NAME")
}

/// Describes the volumes, networks, secrets and configs that may belong to other stacks.
fn shared(project: &Project) -> impl Iterator<Item = String> {
    let volumes = project
        .volumes
        .iter()
        .map(|(key, it)| ("volume", key, &it.name, it.external));
    let networks = project
        .networks
        .iter()
        .map(|(key, it)| ("network", key, &it.name, it.external));
    let secrets = project
        .secrets
        .iter()
        .map(|(key, it)| ("secret", key, &it.name, it.external));
    let configs = project
        .configs
        .iter()
        .map(|(key, it)| ("config", key, &it.name, it.external));
    let all = volumes.chain(networks).chain(secrets).chain(configs);
    all.filter_map(|(kind, key, name, is_external)| {
        let name = name.as_ref().unwrap_or(key);
        (is_external || *name != format!("{}_{key}", project.name))
            .then(|| format!("it uses the {kind} `{name}`, which may belong to another stack"))
    })
}
