//! Remembers which files of its context and which other images the last build of an image has read.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::log::record_path;
use super::{Build, Builder, locked};

/// What the last build of an image has read.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sources {
    image: String,
    /// The paths and patterns of files.
    pub(crate) patterns: BTreeSet<String>,
    /// Images by name: `NAME@DIGEST` for a registry image, or else its id.
    #[serde(default)]
    pub(crate) bases: BTreeMap<String, String>,
}

impl Build {
    pub(super) fn remember_sources(&self, image: &str) {
        let record = Sources {
            image: image.to_owned(),
            patterns: locked(&self.read).clone(),
            bases: locked(&self.bases).clone(),
        };
        let text = serde_json::to_vec(&record).unwrap_or_default();
        for name in self.request.names.iter().filter(|_| !image.is_empty()) {
            super::write_record(
                &record_path(&self.builder.directory, "sources", name),
                &text,
            );
        }
    }
}

impl Builder {
    /// Returns what a build has read, unless the name now belongs to an image from elsewhere.
    pub(crate) fn sources(&self, name: &str) -> Option<Sources> {
        let text = std::fs::read(record_path(&self.directory, "sources", name)).ok()?;
        let record: Sources = serde_json::from_slice(&text).ok()?;
        (self.images.get(name).ok()??.id == record.image).then_some(record)
    }
}
