//! `orc trust`: the names under which only images with a valid signature run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::State;

/// The keys for a prefix of names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// Each public key as PEM, with the ids of the images that it has signed, newest last. A manager has checked these, so that they
    /// start without the registry.
    pub keys: BTreeMap<String, Vec<String>>,
}

/// A change of the keys for a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrustAction {
    /// Adds a key.
    Add(String),
    /// Removes a key, or with `None` all of them.
    Remove(Option<String>),
    /// Records that a key has signed an image.
    Signed {
        /// The key.
        key: String,
        /// The id of the image.
        image: String,
    },
}

/// Returns a prefix, or the name of an image without its tag and digest, in one spelling: `nginx:1` and
/// `index.docker.io/library/nginx` both become `docker.io/nginx`.
#[must_use]
pub fn repository(name: &str) -> String {
    let name = name.split(['@', '#']).next().unwrap_or(name).to_lowercase();
    let is_host = |part: &str| part.contains(['.', ':']) || part == "localhost";
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if is_host(host) => (host, path),
        _ => ("docker.io", name.as_str()),
    };
    let host = host.trim_end_matches(":443").trim_end_matches('.');
    let path = path.split(':').next().unwrap_or(path);
    let full = match host {
        "docker.io" | "index.docker.io" | "registry-1.docker.io" => format!(
            "docker.io/{}",
            path.strip_prefix("library/")
                .filter(|rest| !rest.is_empty())
                .unwrap_or(path)
        ),
        _ => format!("{host}/{path}"),
    };
    full.trim_end_matches('/').to_owned()
}

/// Returns whether a prefix in the spelling of [`repository`] covers the name of an image.
#[must_use]
pub fn covers(prefix: &str, image: &str) -> bool {
    let name = repository(image);
    let is_official = name
        .strip_prefix("docker.io/")
        .is_some_and(|path| !path.contains('/'));
    is_official && prefix == "docker.io/library" || (name + "/").starts_with(&format!("{prefix}/"))
}

impl State {
    /// Returns the longest prefix that covers the name of an image, with its keys.
    #[must_use]
    pub fn trust_for(&self, image: &str) -> Option<(&String, &Trust)> {
        let covering = self
            .trust
            .iter()
            .filter(|(prefix, _)| covers(prefix, image));
        covering.max_by_key(|(prefix, _)| prefix.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_spelling_of_a_name_escapes_its_prefix() {
        for (prefix, image, expect) in [
            ("registry.example/shop", "registry.example/shop:1", true),
            (
                "registry.example/shop/",
                "Registry.Example.:443/shop/web@sha256:0",
                true,
            ),
            ("registry.example/", "registry.example/a/b", true),
            ("nginx", "index.docker.io/library/nginx:1", true),
            ("docker.io/library/nginx", "nginx", true),
            ("docker.io/library/", "nginx", true),
            ("docker.io/library", "shop/web", false),
            ("shop", "docker.io/shop/web", true),
            ("127.0.0.1:5000/", "127.0.0.1:5000/a:1", true),
            ("registry.example/shop", "registry.example/shopping", false),
            ("registry.example/", "registry.example:5000/shop", false),
            ("shop", "registry.example/shop", false),
        ] {
            assert_eq!(
                covers(&repository(prefix), image),
                expect,
                "{prefix} {image}"
            );
        }
    }
}
