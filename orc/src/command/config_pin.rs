//! `orc config --resolve-image-digests` and `--lock-image-digests`: pin images to the current digests of their tags.

use std::collections::BTreeMap;

use client::api::node::ImageResolveRequest;
use compose_spec::Loaded;
use serde_json::{Map, Value, json};

use crate::global::Global;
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
pub(super) fn keep_images(loaded: &mut Loaded) {
    let mut services = Map::new();
    let file = loaded.to_json().unwrap_or_default();
    for (name, service) in file["services"].as_object().into_iter().flatten() {
        if let Some(image) = service.get("image").filter(|image| image.is_string()) {
            services.insert(name.clone(), json!({ "image": image }));
        }
    }
    loaded.document = Some(json!({ "services": services }));
}

/// Calls `show` for the image of each service. An uninterpolated file has no typed project.
fn each_image(loaded: &mut Loaded, mut show: impl FnMut(&mut String)) {
    let services = loaded
        .project
        .iter_mut()
        .flat_map(|project| project.services.values_mut());
    services
        .filter_map(|service| service.image.as_mut())
        .for_each(&mut show);
    let document = loaded
        .document
        .as_mut()
        .and_then(|file| file.get_mut("services"));
    for (_, service) in document
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
    {
        if let Some(Value::String(image)) = service.get_mut("image") {
            show(image);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_file_contains_only_the_pinned_images() {
        let document = json!({"name": "p", "volumes": {"v": {}}, "services": {
            "built": {"build": "."},
            "db": {"image": "db:1", "command": "x"},
            "web": {"image": "web:$TAG"},
        }});
        let mut loaded = Loaded::default();
        loaded.document.replace(document);
        each_image(&mut loaded, |image| image.push_str("@d"));
        keep_images(&mut loaded);
        let text = loaded.to_yaml_text().unwrap();
        assert_eq!(
            text,
            "services:\n  db:\n    image: db:1@d\n  web:\n    image: web:$TAG@d\n"
        );
    }
}
