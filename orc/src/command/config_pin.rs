//! `orc config --resolve-image-digests` and `--lock-image-digests`: pin images to the current digests of their tags.

use std::collections::BTreeMap;

use client::api::node::ImageResolveRequest;
use compose_spec::{Loaded, MountKind};
use serde_json::{Map, Value, json};

use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::failure::Outcome;

/// Adds the current digest from the registry to each image that has none.
pub(super) async fn pin(loaded: &mut Loaded, global: &Global) -> Outcome {
    let mut pinned = BTreeMap::new();
    each_image(loaded, |image| {
        pinned.insert(image.clone(), image.clone());
    });
    pinned.retain(|image, _| !image.contains('@'));
    if pinned.is_empty() {
        return Ok(());
    }
    let docker_config = project::docker_config_text();
    let mut client = global.connect().await?;
    client.use_logins_of(&project::project(loaded)?.name);
    for (image, pinned) in &mut pinned {
        let request = ImageResolveRequest {
            reference: image.clone(),
            docker_config: docker_config.clone(),
            ..Default::default()
        };
        *pinned = client.resolve_image(request).await?;
    }
    each_image(loaded, |image| {
        if let Some(pinned) = pinned.get(image) {
            image.clone_from(pinned);
        }
    });
    Ok(())
}

/// Removes everything but the images, which leaves a file to merge over the others.
pub(super) fn keep_images(loaded: &mut Loaded, output: &Output) {
    let mut services = Map::new();
    let file = loaded.to_json().unwrap_or_default();
    for (name, service) in file["services"].as_object().into_iter().flatten() {
        let list = |key: &str| service[key].as_array().into_iter().flatten();
        let mut kept = Map::new();
        if service["image"].is_string() {
            kept.insert("image".to_owned(), service["image"].clone());
        }
        let mounts = Vec::from_iter(list("volumes").filter(|mount| mount["type"] == "image"));
        if !mounts.is_empty() {
            kept.insert("volumes".to_owned(), json!(mounts));
        }
        // Merging appends hooks, so a pinned copy would run in addition to the original.
        if list("pre_start").any(|hook| hook["image"].is_string()) {
            output.warning(&format!(
                "service `{name}`: an override file cannot pin the images of `pre_start` hooks; use `--resolve-image-digests`"
            ));
        }
        if !kept.is_empty() {
            services.insert(name.clone(), kept.into());
        }
    }
    loaded.document = Some(json!({ "services": services }));
}

/// Calls `visit` for the images of each service, its `pre_start` hooks and its mounts. Mounts and hooks can also name a
/// service or an image that the project builds, which no registry has. An uninterpolated file has no typed project.
fn each_image(loaded: &mut Loaded, mut visit: impl FnMut(&mut String)) {
    let file = loaded.to_json().unwrap_or_default();
    let declared = file["services"].as_object().into_iter().flat_map(Map::keys);
    let names = declared.chain(&loaded.named);
    let local = Vec::from_iter(names.flat_map(|name| [name.clone(), loaded.image_name(name)]));
    let is_remote = |image: &&mut String| !local.contains(image);
    let projects = loaded.project.iter_mut();
    for service in projects.flat_map(|project| project.services.values_mut()) {
        let service = &mut **service;
        let hooks = service
            .pre_start
            .iter_mut()
            .flat_map(|hook| &mut hook.image);
        let mounts = service
            .volumes
            .iter_mut()
            .filter(|mount| mount.kind == MountKind::Image);
        let others = hooks.chain(mounts.flat_map(|mount| &mut mount.source));
        (service.image.iter_mut().chain(others.filter(is_remote))).for_each(&mut visit);
    }
    let document = loaded
        .document
        .as_mut()
        .and_then(|file| file.get_mut("services"));
    let services = document.and_then(Value::as_object_mut).into_iter();
    let services = services
        .flat_map(Map::values_mut)
        .filter_map(Value::as_object_mut);
    for (key, value) in services.flatten() {
        match (key.as_str(), value) {
            ("image", Value::String(image)) => visit(image),
            ("pre_start" | "volumes", Value::Array(items)) => {
                for item in items {
                    let field = if item["type"] == "image" {
                        "source"
                    } else {
                        "image"
                    };
                    if let Some(Value::String(image)) = item.get_mut(field)
                        && !local.contains(image)
                    {
                        visit(image);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Ansi, ProgressMode};

    #[test]
    fn a_lock_file_contains_only_the_pinned_images() {
        let mount = |source: &str| json!({"type": "image", "source": source, "target": "/m"});
        let document = json!({"name": "p", "volumes": {"v": {}}, "services": {
            "built": {"build": "."},
            "db": {"image": "db:1", "command": "x", "volumes": [mount("built"), {"type": "volume", "source": "v"}]},
            "web": {"image": "web:$TAG", "volumes": [mount("files:1")]},
        }});
        let mut loaded = Loaded::default();
        loaded.document.replace(document);
        each_image(&mut loaded, |image| image.push_str("@d"));
        keep_images(
            &mut loaded,
            &Output::new(ProgressMode::Quiet, Ansi::default()),
        );
        let expect = json!({"services": {
            "db": {"image": "db:1@d", "volumes": [mount("built")]},
            "web": {"image": "web:$TAG@d", "volumes": [mount("files:1@d")]},
        }});
        assert_eq!(loaded.document, Some(expect));
    }
}
