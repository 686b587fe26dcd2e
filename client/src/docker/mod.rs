//! Containers, networks and events in the forms that Docker prints, with the labels of Docker Compose.

pub mod access;
pub mod container;
pub mod daemon;
pub mod event;
pub mod image;
pub mod network;
mod times;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster::{StackName, VolumeName};

pub use times::{ago, rfc3339, time};

/// Docker Compose's label for the project that created an object.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";

/// The version of Compose that the commands and flags correspond to. Scripts compare it without the part after the plus.
pub const COMPOSE_VERSION: &str = concat!("5.5.0+orc-", env!("CARGO_PKG_VERSION"));

/// Returns the labels of an object, with those that Docker Compose adds to objects of a project.
pub fn labels(own: &BTreeMap<String, String>, stack: &StackName) -> BTreeMap<String, String> {
    let mut labels = own.clone();
    if !stack.is_standalone() {
        labels.insert(PROJECT_LABEL.to_owned(), stack.0.clone());
        labels.insert(
            "com.docker.compose.version".to_owned(),
            COMPOSE_VERSION.to_owned(),
        );
    }
    labels
}

/// Returns the directory that holds a volume's data, once a container has used the volume.
pub fn mount_point(data_dir: &Path, volume: &VolumeName) -> PathBuf {
    data_dir.join("volumes").join(&volume.0).join("_data")
}

/// Formats labels: `a=1,b=2`.
pub fn joined(labels: &BTreeMap<String, String>) -> String {
    labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(",")
}

/// Shortens a text to `width` characters. The last one is `…` if the text was longer.
pub fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars()
        .take(width.saturating_sub(1))
        .chain(['…'])
        .collect()
}
