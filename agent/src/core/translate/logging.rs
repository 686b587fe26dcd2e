//! Translates `logging`.

use std::collections::BTreeMap;

use cluster::Task;
use runtime::{LogConfig, LogDriver, LogSource};

/// Returns the log configuration of a container. The driver `none` stores nothing. All other drivers write the container's
/// own log, from which the `forwarding` module sends lines to a collector.
pub(super) fn log(task: &Task) -> LogConfig {
    let mut config = LogConfig::default();
    let Some(logging) = &task.spec.compose.logging else {
        return config;
    };
    let read = logging.read();
    config.driver = Some(LogDriver {
        name: logging.driver.clone(),
        options: logging.options.clone(),
        refusal: read.as_ref().err().map(ToString::to_string),
    });
    let Ok(options) = read else {
        return config;
    };
    config.disabled = options.is_disabled;
    config.max_bytes = options.max_bytes.unwrap_or(config.max_bytes);
    config.files = options.max_files.unwrap_or(config.files);
    config.source = matches!(logging.forwarding(), Ok(Some(_))).then(|| LogSource {
        full_id: task.id.container_id(),
        image_name: task.spec.compose.image.clone().unwrap_or_default(),
        created_at_ms: task.created_at.0,
        labels: compose_labels(task),
    });
    config
}

/// Returns the labels by which Docker Compose identifies a container.
fn compose_labels(task: &Task) -> BTreeMap<String, String> {
    if task.spec.standalone().is_some() {
        return BTreeMap::new();
    }
    let one_off = task.spec.one_off.as_ref();
    let service = one_off.map_or(&task.service.service, |one_off| &one_off.service);
    let labels = [
        ("project", task.service.stack.0.clone()),
        ("service", service.clone()),
        ("container-number", task.slot.to_string()),
        ("oneoff", one_off.map_or("False", |_| "True").to_owned()),
    ];
    let labels = labels.map(|(name, value)| (format!("com.docker.compose.{name}"), value));
    labels.into()
}
