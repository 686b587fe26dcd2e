//! Selects services by profile and name, and removes resources that they do not use.

use std::collections::{BTreeMap, BTreeSet};

use crate::canonical::normalize::implied_dependencies;
use crate::diagnostic::report::Report;
use crate::diagnostic::suggest;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{MountKind, Project};
use crate::yaml::node::{Entry, Node};

fn services_of(tree: &Node) -> impl Iterator<Item = (&str, &Entry)> {
    tree.get("services").into_iter().flat_map(Node::entries)
}

fn profiles(service: &Node) -> impl Iterator<Item = &str> {
    service
        .get("profiles")
        .and_then(Node::as_seq)
        .unwrap_or_default()
        .iter()
        .filter_map(Node::as_str)
}

/// Returns the profiles of all services.
pub(crate) fn declared_profiles(tree: &Node) -> BTreeSet<String> {
    services_of(tree)
        .flat_map(|(_, entry)| profiles(&entry.node))
        .map(str::to_owned)
        .collect()
}

/// Returns whether a service is enabled.
fn is_enabled(service: &Node, wanted: &[String]) -> bool {
    let mut own = profiles(service).peekable();
    own.peek().is_none()
        || wanted.iter().any(|profile| profile == "*")
        || own.any(|p| wanted.iter().any(|w| w == p))
}

/// Returns the profiles of disabled services that the caller names.
pub(crate) fn profiles_of_named(tree: &Node, named: &[String], wanted: &[String]) -> Vec<String> {
    services_of(tree)
        .filter(|(name, entry)| named.iter().any(|n| n == name) && !is_enabled(&entry.node, wanted))
        .flat_map(|(_, entry)| profiles(&entry.node))
        .map(str::to_owned)
        .collect()
}

/// Returns the fixed addresses of all services, by the key of their network.
pub(crate) fn fixed_addresses(tree: &Node) -> BTreeMap<String, BTreeSet<std::net::IpAddr>> {
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    let networks =
        services_of(tree).filter_map(|(_, service)| service.node.get("networks")?.as_map());
    for (key, entry) in networks.flat_map(|networks| networks.iter()) {
        for family in ["ipv4_address", "ipv6_address"] {
            if let Some(address) = entry
                .node
                .get_str(family)
                .and_then(|text| text.parse().ok())
            {
                found.entry(key.to_string()).or_default().insert(address);
            }
        }
    }
    found
}

/// Removes disabled services from the tree, and returns their names.
pub(crate) fn remove_disabled(tree: &mut Node, wanted: &[String]) -> BTreeSet<String> {
    let mut disabled = BTreeSet::new();
    if let Some(services) = tree.get_mut("services").and_then(Node::as_map_mut) {
        services.retain(|name, entry| {
            let stays = is_enabled(&entry.node, wanted);
            if !stays {
                disabled.insert(name.to_owned());
            }
            stays
        });
    }
    disabled
}

/// Returns the services that are neither named nor a dependency of a named one. Without names, all are selected.
///
/// With `no_deps`, only those dependencies count that the configuration of a container is derived from.
pub(crate) fn unselected(tree: &Node, named: &[String], no_deps: bool) -> BTreeSet<String> {
    if named.is_empty() {
        return BTreeSet::new();
    }
    let mut others = BTreeMap::from_iter(services_of(tree));
    let mut open = Vec::from_iter(named.iter().map(String::as_str));
    while let Some(name) = open.pop() {
        let Some(service) = others.remove(name) else {
            continue;
        };
        let implied = implied_dependencies(&service.node);
        let dependencies = service.node.get("depends_on").into_iter();
        for (dependency, _) in dependencies.flat_map(Node::entries) {
            let is_provider =
                (others.get(dependency)).is_some_and(|other| other.node.has("provider"));
            if !no_deps || is_provider || implied.iter().any(|(name, ..)| name == dependency) {
                open.push(dependency);
            }
        }
    }
    others.into_keys().map(str::to_owned).collect()
}

/// Removes dependencies with their secrets and configs. As in Docker Compose, their networks and volumes stay.
pub(crate) fn remove_dependencies(project: &mut Project, names: &BTreeSet<String>) {
    if names.is_empty() {
        return;
    }
    project.services.retain(|name, _| !names.contains(name));
    let services = project.services.values_mut();
    // A provider has no container, so its `depends_on` is never stored.
    let trimmed = services.filter(|service| service.provider.is_some());
    for service in trimmed {
        service.depends_on.retain(|name, _| !names.contains(name));
    }
    let networks = std::mem::take(&mut project.networks);
    let volumes = std::mem::take(&mut project.volumes);
    remove_unused(project);
    project.networks = networks;
    project.volumes = volumes;
}

/// Returns a copy of the tree in which these services have only their `build`, which a selected service may be based on.
pub(crate) fn with_only_builds_of(tree: &Node, names: &BTreeSet<String>) -> Node {
    let mut tree = tree.clone();
    for (name, entry) in tree
        .get_mut("services")
        .into_iter()
        .flat_map(Node::entries_mut)
    {
        if let Some(attributes) = entry.node.as_map_mut().filter(|_| names.contains(name)) {
            attributes.retain(|key, _| key == "build");
        }
    }
    tree
}

/// Returns whether a build may need another service or a network.
pub(crate) fn has_linked_builds(project: &Project) -> bool {
    let mut builds = project.services.values().flat_map(|service| &service.build);
    builds.clone().count() > 1
        || builds.any(|build| build.network.is_some() || build.service_contexts().next().is_some())
}

/// Reports the named services that do not exist.
pub(crate) fn check_names(
    project: &Project,
    named: &[String],
    disabled: &BTreeSet<String>,
    report: &mut Report,
) {
    for name in named
        .iter()
        .filter(|name| !project.services.contains_key(*name))
    {
        let known = project.services.keys().chain(disabled).map(String::as_str);
        report.add(
            Diagnostic::error(Code::Request, None, format!("no such service: {name}"))
                .hint(suggest::unknown_name_hint("services", name, known)),
        );
    }
}

/// Removes resources that no service uses.
pub(crate) fn remove_unused(project: &mut Project) {
    let error_page = project.error_page().map(str::to_owned);
    let Project {
        services,
        networks,
        volumes,
        secrets,
        configs,
        models,
        ..
    } = project;
    let routes = Vec::from_iter(
        services
            .values()
            .flat_map(|own| own.routes().unwrap_or_default()),
    );
    let of_routes = routes.iter().flat_map(super::Route::secrets);
    let mut used = BTreeSet::from_iter(of_routes.map(|key| ("secret", key.as_str())));
    used.extend(error_page.as_deref().map(|key| ("config", key)));
    for service in services.values() {
        used.extend(service.networks.keys().map(|key| ("network", key.as_str())));
        used.extend(service.models.keys().map(|key| ("model", key.as_str())));
        used.extend(
            service
                .configs
                .iter()
                .map(|reference| ("config", reference.source.as_str())),
        );
        used.extend(
            service
                .secrets
                .iter()
                .map(|reference| ("secret", reference.source.as_str())),
        );
        if let Some(build) = &service.build {
            used.extend(
                build
                    .secrets
                    .iter()
                    .map(|reference| ("secret", reference.source.as_str())),
            );
        }
        used.extend(
            service
                .volumes
                .iter()
                .filter(|mount| mount.kind == MountKind::Volume)
                .filter_map(|mount| Some(("volume", mount.source.as_deref()?))),
        );
    }
    networks.retain(|key, _| used.contains(&("network", key.as_str())));
    volumes.retain(|key, _| used.contains(&("volume", key.as_str())));
    secrets.retain(|key, _| used.contains(&("secret", key.as_str())));
    configs.retain(|key, _| used.contains(&("config", key.as_str())));
    models.retain(|key, _| used.contains(&("model", key.as_str())));
}
