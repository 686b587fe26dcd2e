//! Adjusts the findings about a project for an engine whose containers Docker runs.

use compose_spec::{Code, Diagnostic, Loaded, Project};

use super::Findings;
use cluster::attributes::{self, Kind};

/// Drops the findings about log drivers and runtimes, which are Docker's now.
pub(crate) fn accept_its_drivers(loaded: &Loaded, found: &mut Vec<Diagnostic>) {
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
    // Docker's drivers accept options and templates that orc's forwarder does not.
    let of_options = project.services.iter().filter_map(|(name, service)| {
        let option = service.logging.as_ref()?.forwarding().err()?.option;
        loaded.place_of(&["services", name, "logging", "options", &option])
    });
    let places = Vec::from_iter(of_requirements.chain(of_values).chain(of_options));
    found.retain(|finding| {
        !matches!(
            finding.code,
            Code::Unsupported | Code::Suspicious | Code::Value
        ) || finding.span.is_none_or(|span| !places.contains(&span))
    });
}

/// Returns errors for what this back end cannot do.
pub(crate) fn refusals(project: &Project) -> Findings {
    let mut findings = Findings::default();
    let hint = "remove it, or switch back with `orc engine backend native`";
    for limited in attributes::limits(project, Kind::Docker) {
        let problem = format!("the Docker backend does not support {}", limited.what());
        findings.refuse(&limited, &problem, hint.to_owned());
    }
    let has_routes =
        |service: &compose_spec::Service| service.routes().is_ok_and(|all| !all.is_empty());
    for (name, _) in project
        .services
        .iter()
        .filter(|(_, service)| has_routes(service))
    {
        let problem = format!("service `{name}`: the Docker backend does not support `x-routes`");
        findings.error(name, &["x-routes"], problem, hint);
    }
    findings
}
