//! Remembers which files of its context the last build of an image has read.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::log::record_path;
use super::{Build, Builder, locked};

/// The files that the last build of an image read.
#[derive(Serialize, Deserialize)]
struct Record {
    image: String,
    patterns: BTreeSet<String>,
}

impl Build {
    pub(super) fn remember_sources(&self, image: &str) {
        let record = Record {
            image: image.to_owned(),
            patterns: locked(&self.read).clone(),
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
    /// Returns the paths and patterns of those files, unless the name now belongs to an image from elsewhere.
    pub(crate) fn sources(&self, name: &str) -> Option<BTreeSet<String>> {
        let text = std::fs::read(record_path(&self.directory, "sources", name)).ok()?;
        let record: Record = serde_json::from_slice(&text).ok()?;
        (self.images.get(name).ok()??.id == record.image).then_some(record.patterns)
    }
}
