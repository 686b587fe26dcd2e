//! Expands the part of Go's template language that log tags and Loki labels use in practice.

use std::collections::BTreeMap;

/// The length of a short container or image ID.
const SHORT_ID: usize = 12;

/// Expansion stops at this many bytes, so that a template cannot exhaust the memory. The engine refuses far less.
const LONGEST_TEXT: usize = 1 << 20;

/// The facts about a container that templates can refer to.
#[derive(Clone, Debug, Default)]
pub struct TemplateValues {
    /// The full container ID.
    pub id: String,
    pub name: String,
    pub image_id: String,
    pub image_name: String,
    pub command: String,
    /// The name of the host, not of the container.
    pub hostname: String,
    pub labels: BTreeMap<String, String>,
    /// The labels and environment variables that the driver's options select.
    pub attributes: BTreeMap<String, String>,
}

impl TemplateValues {
    /// Replaces each `{{...}}` in a text. Returns `None` if one of them is not supported.
    #[must_use]
    pub fn expand(&self, template: &str) -> Option<String> {
        let mut parts = template.split("{{");
        let mut text = parts.next()?.to_owned();
        for part in parts {
            let (action, rest) = part.split_once("}}")?;
            let mut commands = action.split('|').map(str::trim);
            let first = self.evaluate(commands.next()?)?;
            text += &commands.try_fold(first, |value, function| call(function, &value))?;
            text += rest;
            if text.len() > LONGEST_TEXT {
                break;
            }
        }
        Some(text)
    }

    fn evaluate(&self, command: &str) -> Option<String> {
        let entry = |map: &BTreeMap<String, String>, key: &str| map.get(key).cloned();
        match Vec::from_iter(command.split_whitespace())[..] {
            [field] => self.field(field),
            ["index", ".ContainerLabels", key] => {
                let key = key.strip_prefix('"')?.strip_suffix('"')?;
                Some(entry(&self.labels, key).unwrap_or_default())
            }
            ["(.ExtraAttributes", rest] => {
                let key = rest.strip_prefix("nil).")?;
                Some(entry(&self.attributes, key).unwrap_or_default())
            }
            ["truncate", field, length] => {
                Some(truncate(&self.field(field)?, length.parse().ok()?))
            }
            [function, field] => call(function, &self.field(field)?),
            _ => None,
        }
    }

    fn field(&self, field: &str) -> Option<String> {
        Some(match field {
            ".ID" => truncate(&self.id, SHORT_ID),
            ".FullID" | ".ContainerID" => self.id.clone(),
            ".Name" => self.name.clone(),
            ".ContainerName" => format!("/{}", self.name),
            ".ImageID" => truncate(self.image_id.trim_start_matches("sha256:"), SHORT_ID),
            ".ImageFullID" | ".ContainerImageID" => self.image_id.clone(),
            ".ImageName" | ".ContainerImageName" => self.image_name.clone(),
            ".Command" => self.command.clone(),
            ".Hostname" => self.hostname.clone(),
            ".DaemonName" => "orc".to_owned(),
            _ => {
                let key = field.strip_prefix(".ContainerLabels.")?;
                self.labels.get(key).cloned().unwrap_or_default()
            }
        })
    }
}

fn call(function: &str, value: &str) -> Option<String> {
    match function {
        "lower" => Some(value.to_lowercase()),
        "upper" => Some(value.to_uppercase()),
        _ => None,
    }
}

fn truncate(text: &str, length: usize) -> String {
    text.chars().take(length).collect()
}
