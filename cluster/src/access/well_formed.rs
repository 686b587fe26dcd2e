//! Repeats the checks of the Compose loader for a spec from an untrusted client.
//!
//! Nodes rely on these checks. For example, only the loader refuses a `sysctl` that affects the whole host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};

use compose_spec::{LoadRequest, MemoryFiles, MountKind, Target};
use serde_json::{Map, Value, json};

use crate::network::options::EndpointOptions;
use crate::{Attachment, ServiceSpec, StackSpec, has_template};

const FILE: &str = "/stack/compose.json";

/// Returns whether a name can safely be part of a path.
pub(super) fn is_plain_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !matches!(name, "" | "." | "..") && name.len() <= 255 && name.chars().all(is_allowed)
}

impl StackSpec {
    /// Checks that a Compose file could have produced this spec. Only the `changed` services go through the loader, so
    /// that an earlier revision can always be restored.
    ///
    /// # Errors
    /// The first problem. It may quote a value of the spec.
    pub fn check_well_formed(
        &self,
        changed: &BTreeSet<String>,
        target: Target,
    ) -> Result<(), String> {
        let networks = self.networks.values().map(|network| &network.name.0);
        // A name with a template needs a permit, which has exactly that text.
        let volumes = self.volumes.values().map(|volume| &volume.name.0);
        let volumes = volumes.filter(|name| !has_template(name));
        let originals = self
            .services
            .values()
            .filter_map(|spec| Some(&spec.one_off.as_ref()?.service));
        let mut names = self
            .services
            .keys()
            .chain(originals)
            .chain(networks)
            .chain(volumes);
        if let Some(name) = names.find(|name| !is_plain_name(name)) {
            return Err(format!("`{}` is not a valid name", name.escape_debug()));
        }
        for (name, spec) in &self.services {
            if let Some(part) = malformed_part(spec) {
                return Err(format!("service `{name}` has invalid {part}"));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        let mut files = MemoryFiles::new();
        // A JSON text has `$` only inside strings, and the spec's variables are already replaced.
        files.insert(FILE, self.as_file(changed).to_string().replace('$', "$$"));
        let request = LoadRequest {
            files: vec![FILE.into()],
            working_dir: "/stack".into(),
            profiles: vec!["*".to_owned()],
            // The spec may be only a part of its project.
            no_consistency: true,
            target,
            ..LoadRequest::default()
        };
        let loaded = compose_spec::load(&request, &files);
        let mut findings = loaded
            .diagnostics
            .iter()
            .cloned()
            .chain(compose_spec::check_support(&loaded));
        findings
            .find(|finding| finding.is_error())
            .map_or(Ok(()), |error| Err(error.message))
    }

    /// Returns a Compose file with some of the services. It leaves out the attributes that only a client reads.
    fn as_file(&self, names: &BTreeSet<String>) -> Value {
        let mut services = Map::new();
        let mut secrets = Map::new();
        for (name, spec) in self
            .services
            .iter()
            .filter(|(name, _)| names.contains(*name))
        {
            let mut service = spec.compose.clone();
            service.build = None;
            (service.env_file, service.label_file, service.develop) = Default::default();
            service.depends_on.clear();
            // Routes are parsed again wherever they are used, and their checks need the whole project.
            service.extensions.0.remove("x-routes");
            for mount in &mut service.volumes {
                if mount.kind == MountKind::Bind {
                    mount.source.get_or_insert_with(|| "/bundle".to_owned());
                }
            }
            secrets.extend(
                service
                    .secrets
                    .iter()
                    .map(|used| (used.source.clone(), json!({"external": true}))),
            );
            services.insert(name.clone(), json!(service));
        }
        // Keys with a colon are those of orc's own networks and volumes.
        let networks = self
            .networks
            .iter()
            .filter(|(key, _)| !key.starts_with(':'));
        let networks = BTreeMap::from_iter(networks.map(|(key, network)| (key, &network.compose)));
        let volumes = self.volumes.iter().filter(|(key, _)| !key.starts_with(':'));
        let volumes = BTreeMap::from_iter(volumes.map(|(key, volume)| (key, &volume.compose)));
        json!({"name": self.name, "services": services, "networks": networks, "volumes": volumes, "secrets": secrets})
    }
}

/// Checks the fields that [`StackSpec::from_project`] derives from the Compose attributes.
fn malformed_part(spec: &ServiceSpec) -> Option<&'static str> {
    let compose = &spec.compose;
    let is_inside = |target: &str| {
        let path = Path::new(target);
        path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
    };
    let mut file_targets = spec.files.iter().map(|file| &file.target);
    let named = compose
        .volumes
        .iter()
        .filter(|mount| mount.kind == MountKind::Volume);
    let mut volume_keys = named.filter_map(|mount| mount.source.as_ref());
    let has_known_mode = compose.network_mode.as_deref().is_none_or(|mode| {
        matches!(mode, "" | "none" | "bridge" | "default") || mode.starts_with("service:")
    });
    let checks = [
        (
            "secrets or configs",
            file_targets.all(|target| is_inside(target)),
        ),
        (
            "volumes",
            volume_keys.all(|key| spec.volumes.contains_key(key)),
        ),
        (
            "networks",
            has_known_mode && spec.networks.values().all(is_well_formed),
        ),
        ("routes", compose.routes().is_ok()),
        (
            "rules",
            spec.probe().is_ok() && spec.check_deploy().is_ok() && spec.check_backup().is_ok(),
        ),
    ];
    checks
        .into_iter()
        .find(|(_, is_valid)| !is_valid)
        .map(|(part, _)| part)
}

fn is_well_formed(attachment: &Attachment) -> bool {
    attachment.link_local.is_empty()
        && attachment.interface.as_deref().is_none_or(is_plain_name)
        && attachment
            .sysctls
            .keys()
            .all(|name| EndpointOptions::is_sysctl(name))
}
