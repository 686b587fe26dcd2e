//! Adjusts the findings about a project for an engine whose containers Docker runs.

use compose_spec::{Code, Diagnostic, Loaded, MountKind, Project, Service};

use super::Findings;

/// Drops the findings about log drivers and runtimes, which are Docker's now, and adds what this back end cannot do.
pub(crate) fn adjust(loaded: &Loaded, found: &mut Vec<Diagnostic>) {
    let Some(project) = &loaded.project else {
        return;
    };
    let is_dockers = |attribute: &str| {
        let of_service = |name: &String| attribute.strip_prefix(&format!("services.{name}."));
        project
            .services
            .keys()
            .filter_map(of_service)
            .any(|rest| rest.starts_with("logging") || rest == "runtime")
    };
    let of_requirements = loaded
        .requirements
        .iter()
        .filter(|needed| is_dockers(&needed.attribute))
        .map(|needed| needed.span);
    let of_values = project
        .services
        .keys()
        .filter_map(|name| loaded.place_of(&["services", name, "runtime"]));
    let places = Vec::from_iter(of_requirements.chain(of_values));
    found.retain(|finding| {
        !matches!(
            finding.code,
            Code::Unsupported | Code::Suspicious | Code::Value
        ) || finding.span.is_none_or(|span| !places.contains(&span))
    });
    let mut findings = Findings::default();
    for (name, service) in &project.services {
        for (path, what) in unsupported(project, service) {
            let message = format!("service `{name}`: the Docker back end does not support {what}");
            findings.error(
                name,
                &Vec::from_iter(path.split('/')),
                message,
                "remove it, or switch back with `orc engine backend native`",
            );
        }
    }
    found.extend(findings.place(loaded));
}

/// Returns the paths of the attributes that the back end refuses, with their descriptions.
fn unsupported(project: &Project, service: &Service) -> Vec<(String, &'static str)> {
    let is_shared = |mode: &Option<String>| mode.as_ref().is_some_and(|mode| mode.contains(':'));
    let attributes = [
        (
            is_shared(&service.network_mode),
            "network_mode",
            "the network of another container",
        ),
        (
            is_shared(&service.pid),
            "pid",
            "the processes of another container",
        ),
        (
            is_shared(&service.ipc),
            "ipc",
            "the shared memory of another container",
        ),
        (
            !service.volumes_from.is_empty(),
            "volumes_from",
            "`volumes_from`",
        ),
        (!service.pre_start.is_empty(), "pre_start", "`pre_start`"),
        (service.use_api_socket, "use_api_socket", "`use_api_socket`"),
        (
            service.sysctls.keys().any(|name| name.starts_with("net.")),
            "sysctls",
            "`sysctls` of the network",
        ),
        (
            service
                .security_opt
                .iter()
                .any(|option| option.starts_with("writable-cgroups")),
            "security_opt",
            "`writable-cgroups`",
        ),
    ];
    let mut found = Vec::from_iter(
        attributes
            .into_iter()
            .filter(|(applies, ..)| *applies)
            .map(|(_, path, what)| (path.to_owned(), what)),
    );
    found.extend(unsupported_mounts(project, service));
    found
}

fn unsupported_mounts(project: &Project, service: &Service) -> Vec<(String, &'static str)> {
    let mut found = Vec::new();
    for (index, mount) in service.volumes.iter().enumerate() {
        let volume = mount
            .source
            .as_ref()
            .and_then(|key| project.volumes.get(key));
        let kinds = [
            (mount.kind == MountKind::Image, "mounts of images"),
            (
                mount
                    .volume
                    .as_ref()
                    .is_some_and(|options| options.subpath.is_some()),
                "`subpath`",
            ),
            (
                mount
                    .bind
                    .as_ref()
                    .is_some_and(|options| options.recursive.as_deref() == Some("writable")),
                "`recursive: writable`",
            ),
            (
                volume.is_some_and(|volume| !volume.driver_opts.is_empty()),
                "volumes with `driver_opts`",
            ),
            (
                mount.source.as_deref() == Some(cluster::OWN_SOCKET),
                "the socket of orc",
            ),
        ];
        found.extend(
            kinds
                .into_iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, what)| (format!("volumes/{index}"), what)),
        );
    }
    found
}
