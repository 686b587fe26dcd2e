//! Labels containers with the files of `--env-file`. Update scripts rebuild the `up` command from a container's labels,
//! and would otherwise deploy the defaults of all variables.

use std::path::PathBuf;
use std::sync::Arc;

use cluster::diff::differences;
use cluster::view::StackView;
use cluster::{ApplyStack, StackSpec};

const LABEL: &str = "com.docker.compose.project.environment_file";

/// Adds the label. As in Docker Compose, it is not part of a service's hash, so it replaces no container.
pub(super) fn add_label(spec: &mut StackSpec, files: &[PathBuf]) {
    let paths = Vec::from_iter(files.iter().map(|path| path.display().to_string()));
    for service in spec.services.values_mut().filter(|_| !paths.is_empty()) {
        let labels = &mut Arc::make_mut(service).compose.labels;
        labels.insert(LABEL.to_owned(), paths.join(","));
    }
}

/// Keeps the stored label of the services that are otherwise unchanged. Another path alone must not add a revision,
/// because `orc rollback` would then return to the same release.
pub(crate) fn keep_label(before: Option<&StackView>, put: &mut ApplyStack) {
    for (name, spec) in &mut put.spec.services {
        let Some(stored) = before.and_then(|view| view.services.get(name)) else {
            continue;
        };
        let label = stored.spec.compose.labels.get(LABEL);
        if label == spec.compose.labels.get(LABEL) || put.force_recreate.contains(name) {
            continue;
        }
        let mut kept = (**spec).clone();
        match label {
            Some(paths) => kept.compose.labels.insert(LABEL.to_owned(), paths.clone()),
            None => kept.compose.labels.remove(LABEL),
        };
        if differences(&stored.spec, &kept).is_empty() {
            *spec = Arc::new(kept);
        }
    }
}
