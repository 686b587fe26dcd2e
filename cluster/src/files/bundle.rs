//! Bundles: files of a commit that a service mounts. Managers store them, so they reach every node.

use serde::{Deserialize, Serialize};

use crate::ServiceSpec;
use crate::hash::mix;

/// The tracked files of a mount: of a bind mount without a source, or of a path in a working directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The path of the mount in the container.
    pub target: String,
    /// The digests of the blobs that together form a tar archive.
    pub parts: Vec<String>,
    /// Whether the commit lacks the mounted path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_empty: bool,
    /// See [`Bundle::copy_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
}

impl Bundle {
    /// The name of the mounted file or directory in the archive, and of the repository's root in a working directory.
    pub const ROOT: &str = "content";
    /// The key of the volume that holds the working directory. A file cannot define a volume with this key.
    pub const WORKING_DIRECTORY: &str = ":source";

    /// Returns whether orc 0.1 has made the volume with this key for a directory: `dir.data`, or `dir-HASH.data`.
    #[must_use]
    pub fn is_directory_key(key: &str) -> bool {
        let first = key
            .split_once('.')
            .and_then(|(first, _)| first.strip_prefix("dir"));
        first.is_some_and(|hash| hash.is_empty() || hash.len() == 9 && hash.starts_with('-'))
    }

    /// Returns the id that the writable copies are named after: that of the bundle that they were first made from.
    #[must_use]
    pub fn copy_id(&self) -> String {
        self.copy.clone().unwrap_or_else(|| self.id())
    }

    /// Returns a hash of the content.
    #[must_use]
    pub fn id(&self) -> String {
        let parts: Vec<&str> = self.parts.iter().map(String::as_str).collect();
        mix("", &parts)
    }
}

impl ServiceSpec {
    /// Adds a bundle, and makes the hash depend on its content.
    pub fn add_bundle(&mut self, bundle: Bundle) {
        self.hash = mix(&self.hash, &[&bundle.target, &bundle.id()]);
        self.bundles.push(bundle);
    }

    /// Returns the bundle that is mounted at a path.
    #[must_use]
    pub fn bundle_at(&self, target: &str) -> Option<&Bundle> {
        self.bundles.iter().find(|bundle| bundle.target == target)
    }

    /// Returns the digests of all blobs that the containers need: secrets, configs and bundles.
    pub fn container_digests(&self) -> impl Iterator<Item = &str> {
        let files = self.files.iter().map(|file| &file.digest);
        let parts = self.bundles.iter().flat_map(|bundle| &bundle.parts);
        files.chain(parts).map(String::as_str)
    }

    /// Returns those digests, and the secrets of the routes.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let of_routes = self.route_files().filter(|file| !file.contains('/'));
        self.container_digests().chain(of_routes)
    }
}
