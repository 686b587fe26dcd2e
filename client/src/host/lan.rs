//! Checks the `macvlan` and `ipvlan` networks that a project declares.

use cluster::lan;
use compose_spec::{Network, Project, Service};

use super::Findings;

/// Returns the problems that do not depend on a host.
pub(crate) fn check(project: &Project) -> Findings {
    let mut findings = Findings::default();
    for (key, network) in &project.networks {
        if let Some(error) = lan::parse(network).err().or(lan::misplaced_option(network)) {
            let message = format!("network `{key}`: {error}");
            let path = ["driver_opts", &error.option];
            findings.network_error(key, &path, message, "correct or remove the option");
        }
    }
    for (name, service) in &project.services {
        check_service(project, name, service, &mut findings);
    }
    findings
}

fn check_service(project: &Project, name: &str, service: &Service, findings: &mut Findings) {
    let keys = service.networks.keys();
    if !lan::is_lan_only(keys.filter_map(|key| project.networks.get(key))) {
        return;
    }
    if !service.ports.is_empty() {
        findings.warning(name, &["ports"], ignored_ports(name), PORTS_HINT);
    }
    let routes = service.routes().unwrap_or_default();
    if routes.iter().any(|route| route.redirect.is_none()) {
        let message = format!(
            "the proxy cannot reach service `{name}` through a `macvlan` or `ipvlan` network"
        );
        let hint = "also add the service to a bridge network, such as `default`";
        findings.error(name, &["x-routes"], message, hint);
    }
}

/// The advice for [`ignored_ports`].
pub(crate) const PORTS_HINT: &str = "all its ports are open at its own IP address; to publish them on the host, also add it to a bridge network";

/// Returns the warning for a service whose published ports the host cannot reach.
pub(crate) fn ignored_ports(service: &str) -> String {
    format!("service `{service}`: `ports` has no effect in a `macvlan` or `ipvlan` network")
}

/// Reports parent interfaces that this host lacks.
pub(super) fn parents(project: &Project, exists: fn(&str) -> bool, findings: &mut Findings) {
    let parent_of = |network: &Network| lan::parse(network).ok()??.parent;
    for (key, network) in &project.networks {
        let mut services = project.services.values();
        if let Some(parent) = parent_of(network)
            && services.any(|service| service.networks.contains_key(key))
            && !lan::has_parent(&parent, exists)
        {
            let message = format!("network `{key}`: this host has no interface `{parent}`");
            let path = ["driver_opts", lan::PARENT];
            findings.network_error(key, &path, message, "`ip link` lists the interfaces");
        }
    }
}
