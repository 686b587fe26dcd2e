//! Events as `docker compose events` prints them.

use serde_json::json;

use crate::status::container_events::ContainerEvent;

/// Returns an event as text, or as a JSON object.
pub fn line(event: &ContainerEvent, as_json: bool) -> String {
    let at = super::times::local(event.at);
    if as_json {
        let object = json!({
            "time": at.strftime("%Y-%m-%dT%H:%M:%S%.f%:z").to_string(), "type": "container",
            "service": event.service, "id": event.task.to_string(), "action": event.action,
            "attributes": event.attributes,
        });
        return object.to_string();
    }
    let attributes: Vec<String> = event
        .attributes
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let time = at.strftime("%Y-%m-%d %H:%M:%S%.6f");
    format!(
        "{time} container {} {} ({})",
        event.action,
        event.task,
        attributes.join(", ")
    )
}
