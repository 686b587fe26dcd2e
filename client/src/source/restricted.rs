//! Finds the attributes that a followed stack must not have.

use std::path::Path;

use compose_spec::{Build, Code, Diagnostic, Loaded, Network};

use crate::audit::access::{host_objects, is_inside, privileges};

pub(super) const REASON: &str = "can give access to the node, and the source is restricted";

/// Returns errors for providers, and in a restricted source for everything that gives access to a node.
pub(super) fn check(loaded: &Loaded, root: &Path, is_restricted: bool) -> Vec<Diagnostic> {
    let Some(project) = &loaded.project else {
        return Vec::new();
    };
    let error = |kind: &str, name: &str, attribute: &str, reason: &str| {
        let section = format!("{kind}s");
        let path: Vec<&str> = [section.as_str(), name]
            .into_iter()
            .chain(attribute.split('.'))
            .collect();
        Diagnostic::error(
            Code::Unsupported,
            loaded.place_of(&path),
            format!("{kind} `{name}`: `{attribute}` {reason}"),
        )
    };
    let providers = project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_some());
    let reason = "runs a program on the manager, which a followed stack cannot do";
    let mut errors: Vec<_> = providers
        .map(|(name, _)| error("service", name, "provider", reason))
        .collect();
    if !is_restricted {
        return errors;
    }
    let mut refuse = |kind, name, attributes: &[(&str, bool)]| {
        let used = attributes.iter().filter(|(_, gives_access)| *gives_access);
        errors.extend(used.map(|(attribute, _)| error(kind, name, attribute, REASON)));
    };
    for (name, service) in &project.services {
        refuse("service", name, &privileges(service));
        refuse("service", name, &host_objects(service, root));
        if let Some(build) = &service.build {
            refuse("service", name, &build_attributes(build, root));
        }
    }
    for (key, volume) in &project.volumes {
        // A volume of another stack may be a directory of the node.
        let is_renamed = volume
            .name
            .as_ref()
            .is_some_and(|name| *name != format!("{}_{key}", project.name));
        refuse(
            "volume",
            key,
            &[
                ("external", volume.external),
                ("name", is_renamed),
                ("driver_opts", !volume.driver_opts.is_empty()),
            ],
        );
    }
    for (key, network) in &project.networks {
        refuse(
            "network",
            key,
            &[
                ("name", network.name.as_deref() == Some("host")),
                ("driver", !is_virtual(network)),
            ],
        );
    }
    errors
}

pub(super) fn is_virtual(network: &Network) -> bool {
    matches!(network.driver.as_deref(), None | Some("bridge" | "overlay"))
}

fn build_attributes(build: &Build, root: &Path) -> [(&'static str, bool); 9] {
    let is_on_node = |path: &String| {
        let is_image = path.starts_with("docker-image://") || path.starts_with("service:");
        !is_image && !is_inside(path, root)
    };
    [
        ("build.context", build.context.iter().any(is_on_node)),
        (
            "build.additional_contexts",
            build.additional_contexts.values().any(is_on_node),
        ),
        ("build.privileged", build.privileged),
        ("build.entitlements", !build.entitlements.is_empty()),
        ("build.network", build.network.as_deref() == Some("host")),
        ("build.ssh", !build.ssh.is_empty()),
        (
            "build.cache_from",
            build
                .cache_from
                .iter()
                .any(|cache| cache.contains("type=local")),
        ),
        ("build.cache_to", !build.cache_to.is_empty()),
        // They could replace the image of a privileged service.
        ("build.tags", !build.tags.is_empty()),
    ]
}
