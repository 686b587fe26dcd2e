//! Reads the `build` sections of services.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::node::BuildLimit;
use compose_spec::{Build, Files, Loaded, Project, Span};

use super::{BuildOptions, absolute_context};
use crate::failure::{Context, Failure, Outcome};
use crate::limits::DOCKERFILE_BYTES;
use crate::project::variable;

/// Marks an additional context that is an image, as for `docker build --build-context`.
pub(crate) const IMAGE_CONTEXT: &str = "docker-image://";

impl BuildOptions {
    /// Reads the `build` section of a service. Returns `None` if it has none.
    ///
    /// # Errors
    /// A secret cannot be read.
    pub fn of_service(
        loaded: &Loaded,
        project: &Project,
        service: &str,
        files: &dyn Files,
    ) -> Outcome<Option<Self>> {
        let Some((spec, build)) = project
            .services
            .get(service)
            .and_then(|spec| Some((spec, spec.build.as_ref()?)))
        else {
            return Ok(None);
        };
        let given = |(name, value): (&String, &Option<String>)| {
            Some((
                name.clone(),
                value
                    .clone()
                    .or_else(|| loaded.environment.get(name).cloned())?,
            ))
        };
        let mut secrets = BTreeMap::new();
        for secret in &build.secrets {
            let id = secret
                .target
                .clone()
                .unwrap_or_else(|| secret.source.clone());
            secrets.insert(id, read_secret(loaded, project, &secret.source, files)?);
        }
        let name = image_of(project, service, spec);
        Ok(Some(Self {
            name: service.to_owned(),
            context: absolute_context(
                build.context.as_deref().unwrap_or("."),
                &loaded.project_directory,
            )
            .into(),
            dockerfile: build.dockerfile.as_ref().map(PathBuf::from),
            inline: build.dockerfile_inline.clone(),
            target: build.target.clone(),
            args: build.args.iter().filter_map(given).collect(),
            labels: build.labels.clone(),
            names: [name]
                .into_iter()
                .chain(build.tags.iter().cloned())
                .collect(),
            no_cache: build.no_cache,
            no_cache_stages: build.no_cache_filter.clone(),
            pull: build.pull,
            secrets,
            ssh: agents(&build.ssh, &loaded.project_directory)?,
            extra_hosts: build.extra_hosts.clone(),
            shm_bytes: build.shm_size.and_then(|size| u64::try_from(size.0).ok()),
            limits: build.ulimits.iter().map(limit).collect(),
            network: network(project, build),
            entitlements: entitlements(build),
            platforms: match build.platforms.is_empty() {
                true => Vec::from_iter(spec.platform.clone()),
                false => build.platforms.clone(),
            },
            contexts: contexts(loaded, project, &build.additional_contexts),
            places: places(loaded, service, build),
            sources: loaded.sources.clone(),
            ..Self::default()
        }))
    }
}

/// Returns the name of a service's image: the one in the file, or else the default for a build.
pub(crate) fn image_of(project: &Project, name: &str, service: &compose_spec::Service) -> String {
    let given = service.image.clone();
    given.unwrap_or_else(|| project.image_name(name))
}

/// Adds `sha256:` to an image id that lacks it. No name consists of 64 hexadecimal digits.
fn complete_id(image: &mut String) {
    if image.len() == 64 && image.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        image.insert_str(0, "sha256:");
    }
}

/// Gives an image name to each service that has only a `build` section, and completes image ids.
pub(crate) fn name_images(project: &mut Project) {
    let names = Vec::from_iter(
        project
            .services
            .keys()
            .map(|service| project.image_name(service)),
    );
    for (spec, name) in project.services.values_mut().zip(names) {
        if spec.build.is_some() && spec.image.is_none() {
            spec.image = Some(name);
        }
        spec.image.iter_mut().for_each(complete_id);
    }
}

/// Returns the additional contexts as the engine expects them. `service:NAME` is the image of another service.
fn contexts(
    loaded: &Loaded,
    project: &Project,
    contexts: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let resolve = |value: &String| match value.strip_prefix("service:") {
        Some(service) => {
            let image = project
                .services
                .get(service)
                .and_then(|spec| spec.image.clone());
            let image = image.unwrap_or_else(|| project.image_name(service));
            format!("{IMAGE_CONTEXT}{image}")
        }

        None => absolute_context(value, &loaded.project_directory),
    };
    let resolved = contexts
        .iter()
        .map(|(name, value)| (name.clone(), resolve(value)));
    resolved.collect()
}

/// Returns the services with those before them whose images they use as contexts.
///
/// # Errors
/// A service is not in the project. [`Loaded::project_for_builds`] has all that builds need.
pub fn in_build_order(project: &Project, services: &[String]) -> Outcome<Vec<String>> {
    let mut order = Vec::new();
    for service in services {
        visit(project, service, &mut Vec::new(), &mut order)?;
    }
    Ok(order)
}

fn visit<'a>(
    project: &'a Project,
    service: &'a str,
    path: &mut Vec<&'a str>,
    order: &mut Vec<String>,
) -> Outcome {
    // The loader reports cycles.
    if order.iter().any(|known| known == service) || path.contains(&service) {
        return Ok(());
    }
    let spec = project.services.get(service);
    let spec = spec.ok_or_else(|| Failure::new(format!("no such service: {service}")))?;
    path.push(service);
    for (_, needed) in spec.build.iter().flat_map(|build| build.service_contexts()) {
        visit(project, needed, path, order)?;
    }
    path.pop();
    order.push(service.to_owned());
    Ok(())
}

/// Returns the places of the options that the engine may find wrong.
fn places(loaded: &Loaded, service: &str, build: &Build) -> BTreeMap<String, Span> {
    let args = build.args.keys().map(|name| ("args", Some(name.as_str())));
    let contexts = build
        .additional_contexts
        .keys()
        .map(|name| ("additional_contexts", Some(name.as_str())));
    let options =
        ["context", "dockerfile", "network", "platforms", "target"].map(|name| (name, None));
    let place = |(option, name): (&str, Option<&str>)| {
        let path = ["services", service, "build", option]
            .into_iter()
            .chain(name);
        let key = [option]
            .into_iter()
            .chain(name)
            .collect::<Vec<_>>()
            .join(".");
        Some((key, loaded.place_of(&path.collect::<Vec<_>>())?))
    };
    options
        .into_iter()
        .chain(args)
        .chain(contexts)
        .filter_map(place)
        .collect()
}

/// Returns the sockets of SSH agents. One without a path is that of the caller. Relative paths start at `directory`.
///
/// # Errors
/// The caller has no agent.
pub fn agents(
    ssh: &BTreeMap<String, Option<String>>,
    directory: &Path,
) -> Outcome<BTreeMap<String, String>> {
    let socket = |(id, path): (&String, &Option<String>)| {
        let path = path.clone().filter(|path| !path.is_empty());
        let path = path.or_else(|| variable("SSH_AUTH_SOCK"));
        let Some(path) = path else {
            let failure = Failure::new(format!("no SSH agent runs for `{id}`"));
            return Err(
                failure.hint("start one with `eval $(ssh-agent)`, and add a key with `ssh-add`")
            );
        };
        let path = directory.join(path).display().to_string();
        let is_socket = std::fs::metadata(&path)
            .is_ok_and(|found| std::os::unix::fs::FileTypeExt::is_socket(&found.file_type()));
        if !is_socket {
            let failure = Failure::new(format!("`{path}` is not the socket of an SSH agent"));
            return Err(failure.hint("orc does not read keys: add them to an agent with `ssh-add`"));
        }
        Ok((id.clone(), path))
    };
    ssh.iter().map(socket).collect()
}

/// Returns `host`, `none`, or the full name of a network. As in Docker, `default` is not that of the stack.
fn network(project: &Project, build: &Build) -> Option<String> {
    let key = build.network.as_ref().filter(|key| *key != "default")?;
    let name = project
        .networks
        .get(key)
        .and_then(|network| network.name.as_ref());
    Some(name.unwrap_or(key).clone())
}

fn entitlements(build: &Build) -> Vec<String> {
    let privileged = build.privileged.then(|| "security.insecure".to_owned());
    build
        .entitlements
        .iter()
        .cloned()
        .chain(privileged)
        .collect()
}

fn limit((name, limit): (&String, &compose_spec::Ulimit)) -> BuildLimit {
    let number = |number: i64| u64::try_from(number).unwrap_or(u64::MAX);
    BuildLimit {
        name: name.clone(),
        soft: number(limit.soft()),
        hard: number(limit.hard()),
    }
}

fn read_secret(
    loaded: &Loaded,
    project: &Project,
    name: &str,
    files: &dyn Files,
) -> Outcome<Vec<u8>> {
    let Some(secret) = project.secrets.get(name) else {
        return Err(Failure::new(format!("secret `{name}` is not defined")));
    };
    if secret.external {
        let message = format!("a build cannot use the external secret `{name}`");
        return Err(Failure::new(message).hint("define it with `file` or `environment`"));
    }
    if let Some(source) = &secret.environment {
        let value = loaded
            .secret_variable(name)
            .cloned()
            .or_else(|| variable(source));
        return Ok(value.unwrap_or_default().into_bytes());
    }
    let path = loaded
        .project_directory
        .join(secret.file.as_deref().unwrap_or_default());
    files
        .read(&path, DOCKERFILE_BYTES)
        .doing(|| format!("cannot read secret `{name}`"))
}
