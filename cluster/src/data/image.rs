//! What images say about the data of their containers.
//!
//! Only nodes can read an image. The client that deploys a change asks them, and the stack's history keeps the answers,
//! so that an automatic rollback knows them too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{PinnedImage, ServiceSpec};

/// The settings of an image that say where it keeps its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImagePaths {
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub env: Vec<(String, String)>,
    pub working_dir: Option<String>,
}

/// The settings of images, by [`ServiceVersion::image`].
pub type KnownImages = BTreeMap<String, ImagePaths>;

/// A service as a revision or a request has it.
#[derive(Clone, Copy)]
pub struct ServiceVersion<'a> {
    pub name: &'a String,
    pub spec: &'a std::sync::Arc<ServiceSpec>,
    /// A revision keeps this outside of the spec.
    pub image_id: Option<&'a PinnedImage>,
}

impl<'a> ServiceVersion<'a> {
    #[must_use]
    pub fn new(name: &'a String, spec: &'a std::sync::Arc<ServiceSpec>) -> Self {
        Self {
            name,
            spec,
            image_id: spec.image_id.as_ref(),
        }
    }

    /// Returns the ID of its image if that is known, followed by the reference in the Compose file.
    pub(super) fn image_keys(self) -> impl Iterator<Item = &'a str> {
        let ids = self.image_id.into_iter().flat_map(PinnedImage::ids);
        ids.chain(self.spec.compose.image.as_deref())
    }

    /// Returns the most exact reference to its image.
    #[must_use]
    pub fn image(self) -> &'a str {
        self.image_keys().next().unwrap_or_default()
    }
}
