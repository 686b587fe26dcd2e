//! Describes the forwarding of one container, without referring to the container, which may be removed first.

use std::collections::BTreeMap;
use std::path::Path;

use cluster::compose_spec::Logging;
use cluster::compose_spec::log_forwarding::{
    Forwarding, Loki, Protocol, Selection, TemplateValues,
};
use host_ops::line_pattern::LinePattern;
use runtime::ContainerConfig;
use serde::{Deserialize, Serialize};

use crate::core::Origin;
use crate::limits::FORWARDING_FIELD_BYTES;

type Fields = BTreeMap<String, String>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) stack: String,
    /// orc 0.4 did not store it.
    pub(super) service: Option<String>,
    pub(super) container: String,
    pub(super) logging: Logging,
    pub(super) tag: String,
    /// Sent with each line, under the names that the protocol uses.
    pub(super) fields: BTreeMap<String, String>,
}

impl Job {
    /// Returns `None` if the container's log driver does not forward.
    pub(super) fn of(config: &ContainerConfig, log: &Path) -> Result<Option<Self>, String> {
        let Some(driver) = &config.log.driver else {
            return Ok(None);
        };
        let logging = Logging {
            driver: driver.name.clone(),
            options: driver.options.clone(),
        };
        let Some(settings) = logging.forwarding().map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let key = service_of(config);
        let mut job = Self {
            service: key.as_ref().map(|key| key.service.clone()),
            stack: key.map(|key| key.stack.0).unwrap_or_default(),
            container: config.name.clone(),
            logging,
            ..Self::default()
        };
        let Some(source) = &config.log.source else {
            job.adopt(&config.log.forward.clone().unwrap_or_default());
            return Ok(Some(job));
        };
        let mut labels = source.labels.clone();
        labels.extend(config.labels.clone());
        // It is internal, and contains the commands and variables of hooks.
        labels.remove(crate::core::ORIGIN_LABEL);
        let env = Fields::from_iter(config.env.clone());
        let mut attributes = select(&labels, &settings.labels, "labels-regex")?;
        attributes.extend(select(&env, &settings.env, "env-regex")?);
        let values = TemplateValues {
            id: source.full_id.clone(),
            name: config.name.clone(),
            image_id: config.image.clone(),
            image_name: source.image_name.clone(),
            command: config.args.join(" "),
            hostname: hostname(),
            labels,
            attributes,
        };
        job.tag = expand(&values, &settings.tag)?;
        job.fields = match &settings.protocol {
            Protocol::Syslog { .. } => Fields::new(),
            Protocol::Journal => journal_fields(&values, &job.tag),
            Protocol::Gelf { .. } => gelf_fields(&values, &job.tag, source.created_at_ms),
            Protocol::Fluentd { .. } => fluentd_fields(&values),
            Protocol::Loki(loki) => loki_labels(&values, loki, log)?,
        };
        if job.tag.len() + api::convert::to_json(&job.fields).len() > FORWARDING_FIELD_BYTES {
            return Err(format!(
                "the tag, labels and environment variables that `logging.options` selects exceed {}",
                api::size_text(FORWARDING_FIELD_BYTES as u64)
            ));
        }
        Ok(Some(job))
    }

    /// Takes the tag and the fields from the settings that orc 0.3 has stored for its shim.
    fn adopt(&mut self, forward: &serde_json::Value) {
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        self.tag = text(&forward["Syslog"]["tag"]);
        let pairs = forward["Journal"]["fields"]
            .as_array()
            .into_iter()
            .flatten();
        self.fields = pairs.map(|pair| (text(&pair[0]), text(&pair[1]))).collect();
    }

    pub(super) fn settings(&self) -> Result<Forwarding, String> {
        let settings = self.logging.forwarding();
        let settings = settings.map_err(|error| error.to_string())?;
        settings.ok_or_else(|| format!("unknown log driver `{}`", self.logging.driver_name()))
    }
}

pub(super) fn service_of(config: &ContainerConfig) -> Option<cluster::ServiceKey> {
    Some(Origin::from_labels(&config.labels)?.service)
}

pub(super) fn hostname() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// The check of the Compose file has not seen the branches and texts that depend on the container.
fn expand(values: &TemplateValues, template: &str) -> Result<String, String> {
    let text = values.expand(template);
    text.ok_or_else(|| format!("cannot expand the template `{template}` in `logging.options`"))
}

fn select(all: &Fields, selection: &Selection, option: &str) -> Result<Fields, String> {
    let regex = selection.regex.as_deref().map(LinePattern::new).transpose();
    let regex = regex.map_err(|reason| {
        format!("`logging.options.{option}` is not a valid regular expression: {reason}")
    })?;
    let mut selected = all.clone();
    selected.retain(|name, _| {
        let matches = |regex: &LinePattern| regex.is_match(name.as_bytes());
        selection.names.contains(name) || regex.as_ref().is_some_and(matches)
    });
    Ok(selected)
}

/// Returns a driver's own fields, followed by the selected labels and variables under the names that `rename` gives them.
fn with_attributes(
    own: &[(&str, &str)],
    values: &TemplateValues,
    rename: fn(&str) -> String,
) -> Fields {
    let own = own
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let attributes = values.attributes.iter();
    let attributes = attributes.map(|(name, value)| (rename(name), value.clone()));
    own.chain(attributes)
        .filter(|(name, _)| !name.is_empty())
        .collect()
}

fn journal_fields(values: &TemplateValues, tag: &str) -> Fields {
    let short_id = values.expand("{{.ID}}").unwrap_or_default();
    let own = [
        ("CONTAINER_ID", short_id.as_str()),
        ("CONTAINER_ID_FULL", values.id.as_str()),
        ("CONTAINER_NAME", values.name.as_str()),
        ("CONTAINER_TAG", tag),
        ("IMAGE_NAME", values.image_name.as_str()),
        ("SYSLOG_IDENTIFIER", tag),
    ];
    let mut fields = with_attributes(&own, values, journal_name);
    // A label must not make the lines pass for those of another container.
    fields.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    fields
}

/// Returns a field name that the journal accepts: capitals, digits and `_`, but no `_` at the start.
fn journal_name(name: &str) -> String {
    identifier(name)
        .trim_start_matches('_')
        .to_ascii_uppercase()
}

fn identifier(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn gelf_fields(values: &TemplateValues, tag: &str, created_at_ms: u64) -> Fields {
    let created = super::encode::timestamp(created_at_ms).to_string();
    let own = [
        ("_container_id", values.id.as_str()),
        ("_container_name", values.name.as_str()),
        ("_image_id", values.image_id.as_str()),
        ("_image_name", values.image_name.as_str()),
        ("_command", values.command.as_str()),
        ("_tag", tag),
        ("_created", created.as_str()),
    ];
    with_attributes(&own, values, |name| {
        format!("_{}", name.strip_prefix('_').unwrap_or(name))
    })
}

fn fluentd_fields(values: &TemplateValues) -> Fields {
    let name = format!("/{}", values.name);
    let own = [
        ("container_id", values.id.as_str()),
        ("container_name", name.as_str()),
    ];
    with_attributes(&own, values, str::to_owned)
}

fn loki_labels(values: &TemplateValues, loki: &Loki, log: &Path) -> Result<Fields, String> {
    let mut labels = Fields::new();
    for (name, template) in &loki.labels {
        labels.insert(name.clone(), expand(values, template)?);
    }
    labels.extend(with_attributes(&[], values, |name| {
        match name.starts_with(|c: char| c.is_ascii_digit()) {
            true => format!("_{}", identifier(name)),
            false => identifier(name),
        }
    }));
    for key in ["project", "service"] {
        if let Some(value) = values.labels.get(&format!("com.docker.compose.{key}")) {
            labels.insert(format!("compose_{key}"), value.clone());
        }
    }
    labels.insert("host".to_owned(), values.hostname.clone());
    labels.insert("filename".to_owned(), log.display().to_string());
    // The encoder sets it for each line.
    labels.remove("source");
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_journal_has_its_own_rules_for_names() {
        assert_eq!(journal_name("com.example.team"), "COM_EXAMPLE_TEAM");
        assert_eq!(journal_name("_stage-1"), "STAGE_1");
    }

    #[test]
    fn a_container_of_release_0_3_keeps_its_tag_and_fields() {
        let mut job = Job::default();
        job.adopt(&json!({"Syslog": {"to": {"Udp": "a:1"}, "format": "Local", "facility": 3, "tag": "shop"}}));
        assert_eq!(job.tag, "shop");
        job.adopt(&json!({"Journal": {"fields": [["CONTAINER_NAME", "web"]]}}));
        assert_eq!(job.fields["CONTAINER_NAME"], "web");
    }
}
