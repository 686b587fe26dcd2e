//! Bundles: files of a commit that a service mounts. Managers store them, so they reach every node.

use serde::{Deserialize, Serialize};

use crate::ServiceSpec;
use crate::hash::mix;

/// The content of a bind mount that has no source on the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The path of the mount in the container.
    pub target: String,
    /// The digests of the blobs that together form a tar archive.
    pub parts: Vec<String>,
}

impl Bundle {
    /// The name of the mounted file or directory in the archive.
    pub const ROOT: &str = "content";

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
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let files = self.files.iter().map(|file| &file.digest);
        let parts = self.bundles.iter().flat_map(|bundle| &bundle.parts);
        files.chain(parts).map(String::as_str)
    }
}
