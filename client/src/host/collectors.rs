//! Finds log options and mounts with which a log or metrics collector would not get what the user expects.

use std::path::Path;

use compose_spec::log_forwarding::Address;
use compose_spec::{MountKind, Project, Service};

use super::Findings;

/// Returns the warnings that apply unless Docker runs the containers.
pub(crate) fn warnings(project: &Project) -> Findings {
    let mut findings = Findings::default();
    for (name, service) in &project.services {
        check_mounts(name, service, &mut findings);
        let ineffective = service
            .logging
            .iter()
            .flat_map(|logging| logging.ineffective_options());
        for (option, reason) in ineffective {
            let message =
                format!("service `{name}`: the log option `{option}` has no effect: {reason}");
            findings.warning(name, &["logging", "options", option], message, "remove it");
        }
    }
    findings
}

fn check_mounts(name: &str, service: &Service, findings: &mut Findings) {
    let has_socket =
        service.use_api_socket || service.volumes.iter().any(cluster::mounts_api_socket);
    for (index, mount) in service.volumes.iter().enumerate() {
        let Some(source) = mount
            .source
            .as_ref()
            .filter(|_| mount.kind == MountKind::Bind)
        else {
            continue;
        };
        let path = Path::new(source);
        let (problem, hint) = if path == Path::new("/var/lib/docker")
            || path.starts_with("/var/lib/docker/containers")
        {
            (
                "has no logs or files of the containers that orc runs",
                "to collect logs, mount `/run/orc/docker.sock:/var/run/docker.sock:ro` instead and read them through the \
                Docker API, or set a `logging.driver` such as `loki`; see docs/guides/log-forwarding.md",
            )
        } else if !has_socket && (path == Path::new("/var/run") || path == Path::new("/run")) {
            (
                "does not contain orc's Docker socket, so tools such as cAdvisor find no containers there",
                "if the service needs the Docker API, mount `/run/orc/docker.sock:/var/run/docker.sock:ro` instead; for \
                container metrics, see docs/guides/monitoring.md",
            )
        } else {
            continue;
        };
        let message = format!("service `{name}`: `{source}` {problem}");
        findings.warning(name, &["volumes", &index.to_string()], message, hint);
    }
}

/// Checks that this host has the files that a service's log driver needs.
pub(super) fn check_files(name: &str, service: &Service, findings: &mut Findings) {
    let Some(logging) = &service.logging else {
        return;
    };
    let is_missing = |path: &str| matches!(Path::new(path).try_exists(), Ok(false));
    match logging
        .forwarding()
        .ok()
        .flatten()
        .map(|settings| settings.address)
    {
        Some(Address::UnixDatagram(socket)) if is_missing(&socket) => {
            let message =
                format!("service `{name}`: nothing receives logs at `{socket}` on this host");
            let hint = "use the driver `json-file`, or start the log service";
            findings.error(name, &["logging", "driver"], message, hint);
        }
        Some(Address::Tls { tls, .. }) => {
            let files = [tls.ca_file, tls.certificate_file, tls.key_file];
            for (option, path) in &logging.options {
                if files.iter().flatten().any(|file| file == path) && is_missing(path) {
                    let message = format!("service `{name}`: this host has no file `{path}`");
                    let hint = "the engine reads TLS files from the host, not from the container";
                    findings.error(name, &["logging", "options", option], message, hint);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mounts_that_expect_dockers_files_get_a_warning() {
        for (sources, count) in [
            (&["/var/lib/docker/containers"][..], 1),
            (&["/var/lib/docker/", "/var/run"], 2),
            (&["/run", "/var/run/docker.sock"], 0),
            (&["/var/lib/docker/volumes/notes/_data", "/run/dbus"], 0),
        ] {
            let mount = |source| json!({"type": "bind", "source": source, "target": source});
            let volumes = Vec::from_iter(sources.iter().map(mount));
            let service = serde_json::from_value(json!({"volumes": volumes})).unwrap();
            let mut findings = Findings::default();
            check_mounts("shipper", &service, &mut findings);
            assert_eq!(findings.list.len(), count, "{sources:?}");
        }
    }
}
