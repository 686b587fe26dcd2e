//! Describes the differences between specs.
//!
//! Invariant: the text contains no value that may be a password, such as that of an environment variable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::attributes::user_namespace::OPTIONAL;
use crate::packed;
use crate::routes::ERROR_PAGE_KEY;
use crate::{PinnedImage, ServiceSpec};

/// Attributes whose values are never shown, because they may contain variables of the Compose file.
const HIDDEN: [&str; 15] = [
    "annotations",
    "build",
    "command",
    "credential_spec",
    "develop",
    "entrypoint",
    "environment",
    "healthcheck",
    "labels",
    "logging",
    "models",
    "post_start",
    "pre_start",
    "pre_stop",
    "provider",
];
/// Hidden attributes whose keys are shown.
const NAMED: [&str; 3] = ["annotations", "environment", "labels"];
/// Attributes that do not affect what runs.
const IGNORED: [&str; 3] = ["env_file", "profiles", "pull_policy"];
/// Number of services that a summary names.
const SUMMARY_SERVICES: usize = 2;
/// Number of hexadecimal digits of an image's id that are shown.
const ID_DIGITS: usize = 12;

/// A difference in one attribute of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The attribute, as in the Compose file.
    pub attribute: String,
    /// The difference, such as `shop/web:1.5 -> shop/web:1.6` or `DB_PASSWORD changed`.
    pub text: String,
}

/// Returns the differences between two specs of a service; none if they mean the same.
#[must_use]
pub fn differences(old: &ServiceSpec, new: &ServiceSpec) -> Vec<Difference> {
    // A reader's hashes are disguised, and cannot be compared with a file's.
    let compares_hashes = old.is_concealed() == new.is_concealed();
    let concealed = old.is_concealed().then(|| new.concealed());
    let new = concealed.as_ref().unwrap_or(new);
    let (before, after) = (attributes(old), attributes(new));
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let is_of_guest = old.marks.confinement.or(new.marks.confinement).is_some();
    let mut found = Vec::new();
    for name in names {
        let (old, new) = (before.get(name), after.get(name));
        // The engine adds this user namespace to the specs of users and restricted sources.
        let is_added_namespace = is_of_guest
            && name == "userns_mode"
            && old.into_iter().chain(new).all(|mode| mode == OPTIONAL);
        if old == new || is_added_namespace {
            continue;
        }
        let mut texts = Vec::new();
        if name == packed::marks::ROUTE_SECRETS {
            // It comes and goes with `x-routes`.
            if let Some((old, new)) = old.zip(new) {
                found.extend(route_file_differences(old, new));
            }
        } else if NAMED.contains(&name.as_str()) {
            for (key, old, new) in differing_entries(old, new) {
                texts.push(format!("{key} {}", verb(old, new)));
            }
        } else if HIDDEN.contains(&name.as_str()) || name.starts_with("x-") {
            texts.push(verb(old, new).to_owned());
        } else {
            compare("", old, new, &mut texts);
        }
        found.extend(texts.into_iter().map(|text| Difference {
            attribute: name.clone(),
            text,
        }));
    }
    for (old, new) in [
        (&old.other_images, &new.other_images),
        (&old.base_images, &new.base_images),
    ] {
        for (name, after) in new {
            let before = old.get(name).filter(|before| *before != after);
            found.extend(before.map(|before| image_difference(name, before, after)));
        }
    }
    found.extend(changed_files(old, new));
    if found.is_empty() && compares_hashes && old.hash_of_file() != new.hash_of_file() {
        let (attribute, text) = match concealed {
            Some(_) => ("settings", "a value changed that this key cannot see"),
            None => ("networks", "definition changed"),
        };
        let (attribute, text) = (attribute.to_owned(), text.to_owned());
        found.push(Difference { attribute, text });
    }
    found
}

/// Returns the difference between two images with the same name.
#[must_use]
pub fn image_difference(name: &str, old: &PinnedImage, new: &PinnedImage) -> Difference {
    let short = |image: &PinnedImage| {
        let digits = image.ids().filter_map(|id| id.rsplit(':').next());
        Vec::from_iter(digits.map(|digits| String::from_iter(digits.chars().take(ID_DIGITS))))
            .join("+")
    };
    Difference {
        attribute: "image".to_owned(),
        text: format!("{name} {} -> {}", short(old), short(new)),
    }
}

/// Describes the differences between two versions of a stack in a few words. `new_images` are the services whose image
/// changed although their spec did not.
pub(crate) fn summary(
    old: &BTreeMap<String, Arc<ServiceSpec>>,
    new: &BTreeMap<String, Arc<ServiceSpec>>,
    new_images: &BTreeSet<String>,
) -> String {
    let mut parts = Vec::new();
    for (name, spec) in new {
        let Some(before) = old.get(name) else {
            parts.push(format!("{name} added"));
            continue;
        };
        let found = differences(before, spec);
        let mut attributes: Vec<&str> =
            found.iter().map(|found| found.attribute.as_str()).collect();
        attributes.extend(new_images.contains(name).then_some("image"));
        attributes.sort_unstable();
        attributes.dedup();
        if !attributes.is_empty() {
            parts.push(format!("{name}: {}", attributes.join(", ")));
        }
    }
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    parts.extend(removed.map(|name| format!("{name} removed")));
    let mut pairs = old.values().zip(new.values());
    match parts.len() {
        0 if pairs.any(|(old, new)| old.marks.confinement != new.marks.confinement) => {
            "restrictions for new containers".to_owned()
        }
        0 => "networks or volumes".to_owned(),
        count if count > SUMMARY_SERVICES => format!("{count} services"),
        _ => parts.join("; "),
    }
}

fn attributes(spec: &ServiceSpec) -> Map<String, Value> {
    // A service always serializes to an object.
    let Ok(Value::Object(mut attributes)) =
        serde_json::to_value(packed::marks::compared_attributes(spec))
    else {
        return Map::new();
    };
    attributes.retain(|name, _| !IGNORED.contains(&name.as_str()));
    attributes
}

/// Returns the secrets, configs and mounted files whose content changed. Other changes show in the attributes.
fn changed_files(old: &ServiceSpec, new: &ServiceSpec) -> Vec<Difference> {
    let mut found = Vec::new();
    let keys = old.external.iter().flat_map(|external| &external.keys);
    for (position, file) in new.files.iter().enumerate() {
        let before = old
            .files
            .iter()
            .position(|before| before.target == file.target);
        // In a spec from a file, an external secret has its key in place of a digest.
        let is_same = |index: usize| {
            old.files[index].digest == file.digest
                || keys
                    .clone()
                    .any(|(own, key)| *own == index && *key == file.digest)
        };
        if before.is_some_and(|index| !is_same(index)) {
            // Secrets come first.
            let is_secret = position < new.compose.secrets.len();
            found.push(Difference {
                attribute: if is_secret { "secrets" } else { "configs" }.to_owned(),
                text: format!("content of {} changed", file.target),
            });
        }
    }
    for bundle in &new.bundles {
        if old
            .bundle_at(&bundle.target)
            .is_some_and(|old| old != bundle)
        {
            found.push(Difference {
                attribute: "volumes".to_owned(),
                text: format!("content of {} changed", bundle.target),
            });
        }
    }
    found
}

/// Compares two values of [`crate::Marks::route_secrets`].
fn route_file_differences(old: &Value, new: &Value) -> impl Iterator<Item = Difference> {
    let [mut old, mut new] = [old, new].map(|files| files.as_object().cloned().unwrap_or_default());
    let [old_page, new_page] = [&mut old, &mut new].map(|files| files.remove(ERROR_PAGE_KEY));
    let page = (old_page != new_page).then(|| Difference {
        attribute: compose_spec::ERROR_PAGE.to_owned(),
        text: verb(old_page.as_ref(), new_page.as_ref()).to_owned(),
    });
    let secrets = (old != new).then(|| Difference {
        attribute: "x-routes".to_owned(),
        text: "secrets changed".to_owned(),
    });
    page.into_iter().chain(secrets)
}

fn verb(old: Option<&Value>, new: Option<&Value>) -> &'static str {
    match (old, new) {
        (None, _) => "added",
        (_, None) => "removed",
        _ => "changed",
    }
}

/// Returns the keys at which two objects differ, each with its old and its new value.
fn differing_entries<'a>(
    old: Option<&'a Value>,
    new: Option<&'a Value>,
) -> Vec<(&'a String, Option<&'a Value>, Option<&'a Value>)> {
    let [old, new] = [old, new].map(|value| value.and_then(Value::as_object));
    let keys = BTreeSet::from_iter(old.into_iter().chain(new).flat_map(Map::keys));
    let entries = keys.into_iter().map(|key| {
        let [old, new] = [old, new].map(|object| object.and_then(|object| object.get(key)));
        (key, old, new)
    });
    entries.filter(|(_, old, new)| old != new).collect()
}

/// Adds the differences between two values. `path` names them within their attribute.
fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, texts: &mut Vec<String>) {
    match (old, new) {
        (Some(Value::Object(_)), Some(Value::Object(_)) | None)
        | (None, Some(Value::Object(_))) => {
            for (key, old, new) in differing_entries(old, new) {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                compare(&path, old, new, texts);
            }
        }
        (Some(Value::Array(_)), Some(Value::Array(_)) | None) | (None, Some(Value::Array(_))) => {
            compare_lists(path, old, new, texts);
        }
        _ => {
            let show = |value: Option<&Value>| value.map_or("none".to_owned(), short);
            let change = format!("{} -> {}", show(old), show(new));
            texts.push(if path.is_empty() {
                change
            } else {
                format!("{path} {change}")
            });
        }
    }
}

fn compare_lists(path: &str, old: Option<&Value>, new: Option<&Value>, texts: &mut Vec<String>) {
    let [old, new] = [old, new].map(|list| {
        let list = list.and_then(Value::as_array).into_iter().flatten();
        Value::Object(list.map(|entry| (short(entry), entry.clone())).collect())
    });
    let entries = differing_entries(Some(&old), Some(&new));
    if entries.is_empty() {
        texts.push(format!("{path} order changed").trim_start().to_owned());
    }
    for (name, old, new) in entries {
        let text = format!("{path} {name} {}", verb(old, new));
        texts.push(text.trim_start().to_owned());
    }
}

/// Returns a value as in the short syntax of Compose files: `8080:80`, `data:/var/lib`.
fn short(value: &Value) -> String {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let Value::Object(map) = value else {
        return text(value);
    };
    let source = ["host_ip", "published", "source"]
        .iter()
        .filter_map(|key| map.get(*key));
    let target = map.get("target").or_else(|| map.get("path"));
    let parts: Vec<String> = source.chain(target).map(text).collect();
    let protocol = map
        .get("protocol")
        .map(text)
        .filter(|protocol| protocol != "tcp");
    let protocol = protocol.map_or(String::new(), |protocol| format!("/{protocol}"));
    format!("{}{protocol}", parts.join(":"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(compose: Value) -> Arc<ServiceSpec> {
        let hash = compose.to_string();
        let spec =
            json!({"compose": compose, "networks": {}, "files": [], "volumes": {}, "hash": hash});
        Arc::new(serde_json::from_value(spec).expect("a spec"))
    }

    #[test]
    fn differences_are_shown_without_secret_values() {
        let check = |old: Value, new: Value, expect: &[&str]| {
            let found = differences(&spec(old), &spec(new));
            let texts: Vec<String> = found
                .iter()
                .map(|d| format!("{} {}", d.attribute, d.text))
                .collect();
            assert_eq!(texts, expect);
        };
        check(
            json!({"image": "a:1"}),
            json!({"image": "a:2"}),
            &["image a:1 -> a:2"],
        );
        check(
            json!({}),
            json!({"restart": "always"}),
            &["restart none -> always"],
        );
        check(
            json!({"environment": {"A": "secret", "B": "1"}}),
            json!({"environment": {"A": "other", "C": "1"}}),
            &[
                "environment A changed",
                "environment B removed",
                "environment C added",
            ],
        );
        check(
            json!({"command": ["login", "secret"], "labels": {"token": "secret"}}),
            json!({"command": ["login", "other"]}),
            &["command changed", "labels token removed"],
        );
        check(
            json!({"ports": [{"target": 80, "published": "8080", "protocol": "tcp"}]}),
            json!({"ports": [{"target": 80, "published": "8081", "protocol": "udp"}]}),
            &["ports 8080:80 removed", "ports 8081:80/udp added"],
        );
        check(
            json!({"deploy": {"replicas": 1, "resources": {"limits": {"pids": 5}}}}),
            json!({"deploy": {"replicas": 2}}),
            &[
                "deploy replicas 1 -> 2",
                "deploy resources.limits.pids 5 -> none",
            ],
        );
        check(
            json!({"pull_policy": "always"}),
            json!({"pull_policy": "always"}),
            &[],
        );
    }

    #[test]
    fn a_summary_names_few_services() {
        let stack = |services: &[(&str, &str)]| -> BTreeMap<String, Arc<ServiceSpec>> {
            let service =
                |(name, image): &(&str, &str)| ((*name).to_owned(), spec(json!({"image": image})));
            services.iter().map(service).collect()
        };
        let old = stack(&[("db", "d:1"), ("web", "w:1")]);
        let check = |new: &[(&str, &str)], expect: &str| {
            assert_eq!(summary(&old, &stack(new), &BTreeSet::new()), expect);
        };
        check(&[("db", "d:1"), ("web", "w:2")], "web: image");
        check(&[("db", "d:2"), ("web", "w:2")], "db: image; web: image");
        check(&[("web", "w:1")], "db removed");
        check(
            &[("cache", "c:1"), ("db", "d:2"), ("web", "w:2")],
            "3 services",
        );
        let moved = BTreeSet::from(["web".to_owned()]);
        assert_eq!(summary(&old, &old, &moved), "web: image");
    }
}
