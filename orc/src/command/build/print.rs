//! `orc build --print`: describes builds as a file for `docker buildx bake`.

use std::collections::BTreeMap;
use std::path::Path;

use client::build::{BuildOptions, is_remote};
use compose_spec::Project;
use serde_json::{Value, json};

/// Returns the file. It names the sources of secrets, and never their values.
pub(super) fn bake_file(
    builds: &[BuildOptions],
    project: &Project,
    directory: &Path,
    push: bool,
) -> Value {
    // The name of a target cannot contain a dot.
    let mut names = BTreeMap::<&str, String>::new();
    for build in builds {
        let mut name = build.name.replace('.', "_");
        while names.values().any(|other| *other == name) {
            name.push('_');
        }
        names.insert(&build.name, name);
    }
    let targets = builds.iter().map(|build| {
        let target = target(build, project, directory, &names, push);
        (&names[&*build.name], target)
    });
    json!({"group": {"default": {"targets": Vec::from_iter(names.values())}}, "target": BTreeMap::from_iter(targets)})
}

fn target(
    build: &BuildOptions,
    project: &Project,
    directory: &Path,
    names: &BTreeMap<&str, String>,
    push: bool,
) -> Value {
    let service = &project.services[&build.name];
    let section = service.build.clone().unwrap_or_default();
    // Bake would expand these.
    let literal = |text: &String| text.replace("${", "$${").replace("%{", "%%{");
    let literals = |values: &BTreeMap<String, String>| {
        BTreeMap::from_iter(
            values
                .iter()
                .map(|(name, value)| (name.clone(), literal(value))),
        )
    };
    let mut contexts = build.contexts.clone();
    for (name, value) in &section.additional_contexts {
        let other = value
            .strip_prefix("service:")
            .and_then(|other| names.get(other));
        contexts.extend(other.map(|other| (name.clone(), format!("target:{other}"))));
    }
    let secrets = section.secrets.iter().filter_map(|used| {
        let (id, secret) = (
            used.target.as_ref().unwrap_or(&used.source),
            project.secrets.get(&used.source)?,
        );
        Some(match &secret.environment {
            Some(variable) => format!("id={id},type=env,env={variable}"),
            None => format!(
                "id={id},type=file,src={}",
                directory.join(secret.file.as_ref()?).display()
            ),
        })
    });
    let file = build.dockerfile.as_deref().unwrap_or("Dockerfile".as_ref());
    let file = match is_remote(&build.context.to_string_lossy()) {
        true => file.to_owned(),
        false => build.context.join(file),
    };
    let limits = (build.limits.iter()).map(|limit| {
        format!(
            "{}={}:{}",
            limit.name,
            limit.soft.cast_signed(),
            limit.hard.cast_signed()
        )
    });
    let hosts = build
        .extra_hosts
        .iter()
        .filter_map(|host| host.split_once('=').or_else(|| host.split_once(':')));
    let output = if push && service.image.is_some() {
        "type=registry"
    } else {
        "type=docker"
    };
    let mut target = json!({
        "context": build.context.to_string_lossy(), "contexts": contexts,
        "dockerfile": build.inline.is_none().then(|| file.to_string_lossy()), "dockerfile-inline": build.inline.as_ref().map(literal),
        "args": literals(&build.args), "labels": literals(&build.labels), "tags": build.names, "target": build.target,
        "cache-from": section.cache_from, "cache-to": section.cache_to, "secret": Vec::from_iter(secrets),
        "ssh": Vec::from_iter(build.ssh.iter().map(|(id, socket)| format!("{id}={socket}"))),
        "platforms": build.platforms, "pull": build.pull, "no-cache": build.no_cache, "no-cache-filter": build.no_cache_stages,
        "network": build.network, "shm-size": build.shm_bytes.map(|size| size.to_string()), "ulimits": Vec::from_iter(limits),
        "entitlements": build.entitlements, "extra-hosts": BTreeMap::from_iter(hosts), "output": [output],
    });
    if let Some(fields) = target.as_object_mut() {
        let unset = [json!(null), json!(false), json!([]), json!({})];
        fields.retain(|_, value| !unset.contains(value));
    }
    target
}
