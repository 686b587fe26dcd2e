//! The named volumes of `orc run -v`. As in Docker Compose, a name that the stack does not declare means the engine's
//! volume with exactly that name.

use std::collections::BTreeSet;

use cluster::{ResourceAction, ServiceSpec, VolumeSpec};
use compose_spec::{Files, LoadRequest};
use serde_json::{Value, json};

use super::RunOverrides;
use crate::Client;
use crate::failure::Outcome;
use crate::report::Report;

/// Returns the sources of `-v` that are volume names. The loader takes a single letter for a Windows drive.
pub(super) fn named(overrides: &RunOverrides) -> BTreeSet<&str> {
    let is_name = |source: &&str| {
        source.len() > 1
            && source.starts_with(|c: char| c.is_ascii_alphanumeric())
            && (source.chars()).all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
    };
    let mounts = overrides.volumes.iter();
    let sources = mounts.filter_map(|mount| Some(mount.split_once(':')?.0));
    sources.filter(is_name).collect()
}

/// Returns those names that the files of a request do not declare.
pub(super) fn undeclared<'a>(
    request: &LoadRequest,
    overrides: &'a RunOverrides,
    files: &dyn Files,
) -> BTreeSet<&'a str> {
    let mut names = named(overrides);
    if names.is_empty() {
        return names;
    }
    let request = LoadRequest {
        all_resources: true,
        no_env_resolution: true,
        ..request.clone()
    };
    let project = compose_spec::load(&request, files).project;
    names.retain(|name| (project.iter()).any(|project| !project.volumes.contains_key(*name)));
    names
}

/// Returns the section of a Compose file that declares these volumes as external.
pub(super) fn declarations(names: &BTreeSet<&str>) -> String {
    let declare = |name: &&str| (name.to_string(), json!({"name": name, "external": true}));
    format!("volumes: {}\n", Value::from_iter(names.iter().map(declare)))
}

/// Creates the missing volumes that `-v` names. They belong to no stack, so `down -v` keeps them.
pub async fn create_volumes(
    client: &mut Client,
    spec: &ServiceSpec,
    overrides: &RunOverrides,
    output: &dyn Report,
) -> Outcome {
    for key in named(overrides) {
        let Some(name) = spec.volumes.get(key).filter(|name| name.0 == key) else {
            continue;
        };
        let existing = client.resources().await?.volumes;
        if existing.iter().any(|view| view.volume.spec.name == *name) {
            continue;
        }
        let action = ResourceAction::CreateVolume(Box::new(VolumeSpec {
            name: name.clone(),
            compose: Default::default(),
        }));
        let doing = format!("cannot create volume `{name}`");
        client.set_resource(&action, &doing).await?;
        output.note(&format!("created volume `{name}`"));
    }
    Ok(())
}
