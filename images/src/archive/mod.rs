//! Saves images to a tar archive and loads them: the format of `docker save`, and the OCI layout.
//!
//! Written archives have both formats, like those of Docker since version 25. When loading, Docker's format is
//! preferred, unless an image has several platforms: only the OCI layout can express that.

mod layout;
mod load;
mod save;
mod spool;

pub(crate) use save::{INDEX_TYPE, index, manifest, platform_entry};

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Docker's list of images, one [`DockerImage`] each.
const DOCKER_MANIFEST: &str = "manifest.json";
/// The list of images in an OCI layout, and the file that identifies the format.
const OCI_INDEX: &str = "index.json";
const OCI_LAYOUT: &str = "oci-layout";
const OCI_LAYOUT_CONTENT: &str = r#"{"imageLayoutVersion":"1.0.0"}"#;
/// The annotation in which containerd and Docker store the full reference.
const CONTAINERD_NAME: &str = "io.containerd.image.name";
/// The annotation defined by the specification. Some programs store a tag here, others a full reference.
const OCI_NAME: &str = "org.opencontainers.image.ref.name";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct OciIndex {
    manifests: Vec<OciEntry>,
}

#[derive(Debug, Deserialize)]
struct OciEntry {
    digest: String,
    #[serde(default)]
    annotations: Option<BTreeMap<String, String>>,
}

/// Returns the path of a blob in an OCI layout.
fn blob_path(digest: &super::Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}
