//! Translates a resolved Compose project into a stack spec. No other module does this.

mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use compose_spec::Project;

use self::service::service_spec;
use crate::{NetworkName, NetworkSpec, StackName, StackSpec, VolumeName, VolumeSpec};

/// The network of services that do not name any.
const DEFAULT_NETWORK: &str = "default";
/// The key of the network that all stacks share. A file cannot define a network with this key.
const SHARED_KEY: &str = ":bridge";

/// SHA-256 digests of a project's secrets and configs in hexadecimal, by their key in the file. The caller reads and
/// stores the contents first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileDigests {
    /// Digests of the secrets.
    pub secrets: BTreeMap<String, String>,
    /// Digests of the configs.
    pub configs: BTreeMap<String, String>,
    /// The permissions of those that are files on the caller's disk, by their `file`.
    pub access: BTreeMap<String, compose_spec::FileAccess>,
}

/// An error in one service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("service `{service}`: {problem}")]
pub struct SpecError {
    /// The service.
    pub service: String,
    /// The error.
    pub problem: String,
}

/// All errors that prevent the translation of a project.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct SpecErrors(pub Vec<SpecError>);

impl StackSpec {
    /// Translates a project. Full names are those of Docker Compose: `name:` if present, else `PROJECT_KEY`. As in
    /// Docker Compose, the result lacks networks and volumes that no service uses.
    ///
    /// # Errors
    /// A reference has no target, or a value is invalid. `compose_spec::load` has already refused errors that it can
    /// detect.
    pub fn from_project(project: &Project, files: &FileDigests) -> Result<Self, SpecErrors> {
        let names = Names { project };
        let mut services = BTreeMap::new();
        let mut errors = Vec::new();
        for (name, service) in &project.services {
            if service.provider.is_some() {
                errors.extend(names.provider_error(name, service));
                continue;
            }
            match service_spec(&names, name, service, files) {
                Ok(spec) => _ = services.insert(name.clone(), Arc::new(spec)),
                Err(problem) => errors.push(SpecError {
                    service: name.clone(),
                    problem,
                }),
            }
        }
        if !errors.is_empty() {
            return Err(SpecErrors(errors));
        }
        let used_networks: BTreeSet<&NetworkName> =
            services.values().flat_map(|s| s.networks.keys()).collect();
        let networks = names
            .networks()
            // The loader keeps some networks that no service uses. The default network exists only for services that
            // do not name any, and external networks must exist only if a service uses them.
            .filter(|(key, spec)| {
                let own =
                    !spec.compose.external && key != DEFAULT_NETWORK && !spec.name.is_shared();
                own || used_networks.contains(&spec.name)
            })
            .collect();
        let volumes = names
            .volumes()
            .map(|(key, spec)| (key.to_owned(), spec))
            .collect();
        Ok(Self {
            name: StackName(project.name.clone()),
            services,
            networks,
            volumes,
        })
    }
}

/// Returns the full names of all volumes that a project declares and that are not external, used or not.
#[must_use]
pub fn own_volumes(project: &Project) -> BTreeSet<VolumeName> {
    let names = Names { project };
    names
        .volumes()
        .filter(|(_, spec)| !spec.compose.external)
        .map(|(_, spec)| spec.name)
        .collect()
}

/// Returns the network that a service joins because its `network_mode` is that network's full name.
fn named_network(service: &compose_spec::Service) -> Option<NetworkName> {
    let mode = service.network_mode.as_deref()?;
    let is_name =
        !matches!(mode, "" | "host" | "none" | "bridge" | "default") && !mode.contains(':');
    is_name.then(|| NetworkName(mode.to_owned()))
}

/// Resolves keys of a project to full names.
struct Names<'a> {
    project: &'a Project,
}

impl Names<'_> {
    /// Returns whether the service has a `provider`. A program of the caller creates it, not a node.
    fn has_provider(&self, name: &str) -> bool {
        self.project
            .services
            .get(name)
            .is_some_and(|service| service.provider.is_some())
    }

    /// Returns an error if a service with a provider depends on containers, which start later.
    fn provider_error(&self, name: &str, service: &compose_spec::Service) -> Option<SpecError> {
        let needed = service
            .depends_on
            .keys()
            .find(|other| !self.has_provider(other))?;
        let problem =
            format!("its provider runs before containers start, so it cannot depend on `{needed}`");
        Some(SpecError {
            service: name.to_owned(),
            problem,
        })
    }

    fn full_name(&self, name: Option<&String>, key: &str) -> String {
        name.cloned()
            .unwrap_or_else(|| format!("{}_{key}", self.project.name))
    }

    fn network(&self, key: &str) -> Option<NetworkSpec> {
        let compose = match self.project.networks.get(key) {
            Some(network) => network.clone(),
            None if key == DEFAULT_NETWORK => compose_spec::Network::default(),
            None if key == SHARED_KEY => return Some(NetworkSpec::shared()),
            None => return None,
        };
        let is_shared = compose.external
            && self.full_name(compose.name.as_ref(), key) == NetworkSpec::shared().name.0;
        if is_shared {
            return Some(NetworkSpec::shared());
        }
        Some(NetworkSpec {
            name: NetworkName(self.full_name(compose.name.as_ref(), key)),
            compose,
        })
    }

    /// Returns all networks by their keys. One that only a `network_mode` names is external, and has a key like `:NAME`.
    fn networks(&self) -> impl Iterator<Item = (String, NetworkSpec)> {
        let declared = self.declared_networks();
        let mut all = Vec::from_iter(declared.map(|(key, spec)| (key.to_owned(), spec)));
        let services = self.project.services.values();
        for name in services.filter_map(|service| named_network(service)) {
            if all.iter().all(|(_, spec)| spec.name != name) {
                let compose = compose_spec::Network {
                    name: Some(name.0.clone()),
                    external: true,
                    ..Default::default()
                };
                all.push((format!(":{name}"), NetworkSpec { name, compose }));
            }
        }
        all.into_iter()
    }

    fn declared_networks(&self) -> impl Iterator<Item = (&str, NetworkSpec)> {
        let keys: BTreeSet<&str> = self
            .project
            .networks
            .keys()
            .map(String::as_str)
            .chain([DEFAULT_NETWORK, SHARED_KEY])
            .collect();
        keys.into_iter()
            .filter_map(|key| Some((key, self.network(key)?)))
    }

    fn volume(&self, key: &str) -> Option<VolumeSpec> {
        let compose = self.project.volumes.get(key)?.clone();
        Some(VolumeSpec {
            name: VolumeName(self.full_name(compose.name.as_ref(), key)),
            compose,
        })
    }

    fn volumes(&self) -> impl Iterator<Item = (&str, VolumeSpec)> {
        self.project
            .volumes
            .keys()
            .filter_map(|key| Some((key.as_str(), self.volume(key)?)))
    }
}

#[cfg(test)]
mod tests;
