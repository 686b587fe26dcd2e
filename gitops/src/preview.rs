//! Adapts a stack for a preview, so that a Compose file that was written for production can run next to production.
//! The state enforces the rules again.

use std::path::Path;
use std::sync::Arc;

use cluster::compose_spec::manifest::{Manifest, has_compose_file};
use cluster::compose_spec::{Files, Project, Service, default_files};
use cluster::view::{PortChoice, port_choice};
use cluster::{Preview, StackSpec};
use serde_json::Value;

/// Returns the manifest of a preview. It comes from the rule, so the branch's own `orc.yaml` has no effect.
pub(crate) fn manifest(
    preview: &Preview,
    commit: &str,
    files: &dyn Files,
    root: &Path,
) -> Manifest {
    let mut entry = crate::load::with_commit(preview.entry(), commit);
    let directory = root.join(&entry.path);
    if let Some(file) = &preview.rule.override_file {
        if entry.files.is_empty() && has_compose_file(files, &directory) {
            let found = default_files(&directory, files).into_iter().flatten();
            entry.files = found
                .flat_map(|path| path.file_name().map(Into::into))
                .collect();
        }
        // Without other files, the loader reports that they are missing.
        if !entry.files.is_empty() {
            entry.files.push(file.clone());
        }
    }
    Manifest {
        prune: false,
        stacks: [(preview.name().0, entry)].into(),
    }
}

/// Adds the likely cause to a mistake in the files of a preview.
pub(crate) fn explain(mistake: String) -> String {
    match mistake.contains("required variable") {
        true => format!("{mistake}; previews inherit no variables, so set it in `previews.env`"),
        false => mistake,
    }
}

/// Removes or renames everything that only one copy of a stack can have. Returns the warnings about that.
pub(crate) fn adapt(project: &mut Project) -> Vec<String> {
    let networks = project.networks.iter_mut();
    let networks = networks.map(|(key, network)| (key, &mut network.name, network.external));
    let volumes = project.volumes.iter_mut();
    let volumes = volumes.map(|(key, volume)| (key, &mut volume.name, volume.external));
    for (key, name, is_external) in networks.chain(volumes) {
        // A fixed name would select production's volume or network.
        let is_fixed = |name: &String| !name.starts_with(&project.name);
        if !is_external && name.as_ref().is_some_and(is_fixed) {
            let template = name
                .iter()
                .flat_map(|name| name.find("{{").map(|at| &name[at..]));
            let template = String::from_iter(template.map(|text| format!("_{text}")));
            *name = Some(format!("{}_{key}{template}", project.name));
        }
    }
    let mut warnings = Vec::new();
    for (name, service) in &mut project.services {
        // Other services may connect to this name.
        if let Some(alias) = service.container_name.take() {
            let is_private = |key: &str| project.networks.get(key).is_some_and(|it| !it.external);
            for (_, attachment) in service
                .networks
                .iter_mut()
                .filter(|(key, _)| is_private(key))
            {
                attachment
                    .get_or_insert_default()
                    .aliases
                    .push(alias.clone());
            }
        }
        // Production must find room, and must not lose CPU time to a higher weight.
        let resources = service.deploy.as_mut().and_then(|it| it.resources.as_mut());
        if let Some(reserved) = resources.and_then(|it| it.reservations.as_mut()) {
            (reserved.cpus, reserved.memory) = (None, None);
            reserved.generic_resources.clear();
        }
        (service.mem_reservation, service.cpu_shares) = (None, None);
        let removed = [remove_fixed_ports(service), remove_schedules(service)].concat();
        let describe = |text| format!("service `{name}`: previews do not {text}");
        warnings.extend(removed.into_iter().map(describe));
    }
    warnings
}

/// Lets the services that have lost their `x-backup` restore backups. Their hashes stay the same.
pub(crate) fn allow_restores(original: &Project, stack: &mut StackSpec) {
    for (name, spec) in &mut stack.services {
        if let Some(rule) = original
            .services
            .get(name)
            .and_then(|service| service.extensions.0.get("x-backup"))
        {
            Arc::make_mut(spec).marks.restore_rule = Some(rule.clone());
        }
    }
}

fn remove_fixed_ports(service: &mut Service) -> Vec<String> {
    let fixed = service
        .ports
        .extract_if(.., |port| port_choice(port) != PortChoice::Any);
    let mut numbers = Vec::new();
    for port in fixed {
        // A route without a port uses the only one that the service declares.
        let exposed = port.target.to_string();
        if port.protocol.as_deref().is_none_or(|it| it == "tcp")
            && !service.expose.contains(&exposed)
        {
            service.expose.push(exposed);
        }
        numbers.extend(port.published);
    }
    numbers.dedup();
    match numbers.as_slice() {
        [] => Vec::new(),
        [one] => vec![format!("publish host port {one}")],
        [first, .., last] if numbers.len() > 5 => {
            vec![format!("publish host ports {first}, ..., {last}")]
        }
        _ => vec![format!("publish host ports {}", numbers.join(", "))],
    }
}

/// Jobs stay, so that users can still run them.
fn remove_schedules(service: &mut Service) -> Vec<String> {
    let extensions = &mut service.extensions.0;
    let mut removed = Vec::from_iter(
        extensions
            .remove("x-backup")
            .map(|_| "make backups".to_owned()),
    );
    // A preview lives too briefly to miss an update, so this needs no warning.
    extensions.remove("x-update");
    let jobs = extensions.get_mut("x-jobs").and_then(Value::as_object_mut);
    for (name, job) in jobs.into_iter().flatten() {
        if let Some(job) = job.as_object_mut()
            && job.remove("schedule").is_some()
        {
            job.remove("timezone");
            removed.push(format!("run job `{name}` on its schedule"));
        }
    }
    removed
}

#[cfg(test)]
mod tests {
    use cluster::compose_spec::{LoadRequest, MemoryFiles, load};

    use super::*;

    #[test]
    fn a_preview_loses_what_only_production_can_have() {
        let text = "services:
  web:
    image: a
    container_name: shop-web
    networks: [back, proxy]
    ports: ['8080:3000', '53:53/udp']
    x-routes: [a.example.org]
    x-jobs: {mail: {schedule: '0 * * * *', timezone: UTC}, seed: {command: [seed]}}
  db:
    image: b
    ports: ['5432']
    cpu_shares: 9999
    deploy: {resources: {reservations: {cpus: 64, memory: 1g}}}
    volumes: ['data:/a', 'slots:/b', 'plain:/c', 'shared:/d']
    x-backup: {to: offsite, schedule: '0 * * * *'}
networks: {back: {name: back}, proxy: {external: true}}
volumes: {data: {name: shop_data}, slots: {name: 'shop-{{.Task.Slot}}'}, plain: , shared: {external: true}}";
        let request = LoadRequest {
            project_name: Some("shop-x".to_owned()),
            working_dir: "/r".into(),
            ..LoadRequest::default()
        };
        let loaded = load(&request, &MemoryFiles::fixture(Path::new("/r"), text));
        let mut project = loaded.project.expect("a valid file");
        assert_eq!(
            adapt(&mut project),
            [
                "service `db`: previews do not make backups",
                "service `web`: previews do not publish host ports 8080, 53",
                "service `web`: previews do not run job `mail` on its schedule",
            ]
        );
        let (web, db) = (&project.services["web"], &project.services["db"]);
        assert_eq!((web.ports.len(), db.ports.len()), (0, 1));
        assert_eq!(web.routes().expect("a route")[0].port, 3000);
        let left = serde_json::to_string(db).expect("JSON");
        assert!(!left.contains("cpu") && !left.contains("memory"), "{left}");
        let jobs = web.jobs().expect("jobs");
        assert!(jobs.len() == 2 && jobs.values().all(|job| job.schedule.is_none()));
        assert_eq!(
            (db.backup().expect("valid"), &web.container_name),
            (None, &None)
        );
        let aliases = |network: &str| web.networks[network].clone().unwrap_or_default().aliases;
        assert_eq!(
            [aliases("back").concat(), aliases("proxy").concat()],
            ["shop-web", ""]
        );
        let volumes = project.volumes.values().flat_map(|volume| &volume.name);
        assert_eq!(
            Vec::from_iter(volumes),
            [
                "shop-x_data",
                "shop-x_plain",
                "shared",
                "shop-x_slots_{{.Task.Slot}}"
            ]
        );
        assert_eq!(
            project.networks["back"].name.as_deref(),
            Some("shop-x_back")
        );
    }
}
