//! Images in the forms of Docker's API, for the command line and for that API.

use std::collections::BTreeSet;

use api::node::Image;
use cluster::Timestamp;
use serde_json::{Map, Value, json};

/// Returns the whole OCI configuration of an image.
pub(crate) fn document(image: &Image) -> Value {
    serde_json::from_slice(&image.config_json).unwrap_or_default()
}

/// Returns the defaults of an image for its containers.
pub fn config(image: &Image) -> Map<String, Value> {
    let config = document(image).get_mut("config").map(Value::take);
    serde_json::from_value(config.unwrap_or_default()).unwrap_or_default()
}

/// Splits a name into its repository, and its tag or digest.
pub fn split(name: &str) -> (&str, Option<&str>) {
    let tagged = || name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    name.split_once('@')
        .or_else(tagged)
        .map_or((name, None), |(repository, tag)| (repository, Some(tag)))
}

/// Joins a repository and a tag or digest. Without one, a tag in `repository` stays.
pub fn join(repository: &str, tag: Option<&str>) -> String {
    match (split(repository), tag) {
        ((name, _), Some(digest)) if digest.contains(':') => format!("{name}@{digest}"),
        ((name, _), Some(tag)) => format!("{name}:{tag}"),
        ((_, Some(_)), None) => repository.to_owned(),
        ((name, None), None) => format!("{name}:latest"),
    }
}

/// Returns the names of an image that have a tag.
pub fn tags(image: &Image) -> Vec<String> {
    let tagged = names(image).filter(|name| !name.contains('@'));
    let mut tags = Vec::from_iter(tagged.map(|name| join(name, None)));
    tags.dedup();
    tags
}

/// Returns the names of an image without the processor after `#`, which Docker does not know.
fn names(image: &Image) -> impl Iterator<Item = &str> {
    image
        .references
        .iter()
        .filter_map(|name| name.split('#').next())
}

/// Returns the names of an image that have a digest.
pub fn digests(image: &Image) -> BTreeSet<String> {
    let pulled = (names(image).take(1))
        .zip(&image.digests)
        .map(|(name, digest)| join(name, Some(digest)));
    names(image)
        .filter(|name| name.contains('@'))
        .map(str::to_owned)
        .chain(pulled)
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the object of `docker image inspect`.
pub fn inspect(image: &Image) -> Value {
    let document = document(image);
    let mut defaults = json!({"Hostname": "", "User": "", "WorkingDir": "", "Env": null, "Cmd": null, "Entrypoint": null, "Volumes": null, "Labels": null, "OnBuild": null});
    for (name, value) in config(image) {
        defaults[name] = value;
    }
    let steps = document["history"].as_array();
    let last_step = steps.and_then(|steps| steps.last()).unwrap_or(&Value::Null);
    let time = |ms| format!("{:.9}", super::times::local(Timestamp(ms)).timestamp());
    json!({
        "Id": image.id, "RepoTags": tags(image), "RepoDigests": digests(image), "Parent": "", "DockerVersion": "",
        "Comment": text(&last_step["comment"]), "Created": time(image.created_at_ms), "Author": text(&document["author"]),
        "Config": defaults, "Architecture": text(&document["architecture"]), "Os": text(&document["os"]),
        "Size": image.size_bytes, "VirtualSize": image.size_bytes, "GraphDriver": {"Name": "overlay2", "Data": {}},
        "RootFS": {"Type": "layers", "Layers": document["rootfs"]["diff_ids"]}, "Metadata": {"LastTagTime": time(image.named_at_ms)},
    })
}

/// Returns the steps that created an image, the newest first. A layer without a recorded step gets an empty one.
pub fn history(image: &Image) -> Vec<Value> {
    let row = |step: &Value, size: u64| {
        let created = text(&step["created"]).parse::<jiff::Timestamp>();
        json!({
            "Id": "<missing>", "Created": created.unwrap_or_default().as_second(), "CreatedBy": text(&step["created_by"]),
            "Comment": text(&step["comment"]), "Tags": null, "Size": size,
        })
    };
    let (mut sizes, mut rows) = (image.layer_bytes.iter().copied(), Vec::new());
    for step in document(image)["history"].as_array().into_iter().flatten() {
        let size = (step["empty_layer"] != true).then(|| sizes.next());
        rows.push(row(step, size.flatten().unwrap_or(0)));
    }
    rows.extend(sizes.map(|size| row(&Value::Null, size)));
    rows.reverse();
    if let Some(last) = rows.first_mut() {
        (last["Id"], last["Tags"]) = (json!(image.id), json!(tags(image)));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_layer_gives_its_size_to_its_step() {
        let image = Image {
            config_json: br#"{"history": [{"created_by": "a"}, {"created_by": "b", "empty_layer": true}, {"created_by": "c"}]}"#.to_vec(),
            layer_bytes: vec![1, 2, 3],
            ..Image::default()
        };
        let rows = history(&image);
        let rows = rows
            .iter()
            .map(|row| format!("{}{}", text(&row["CreatedBy"]), row["Size"]));
        assert_eq!(Vec::from_iter(rows), ["3", "c2", "b0", "a1"]);
    }
}
