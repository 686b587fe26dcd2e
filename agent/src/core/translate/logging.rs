//! Translates `logging`.

use std::path::PathBuf;

use cluster::Task;
use cluster::compose_spec::{self, LogTarget, expand_tag};
use runtime::{Forward, LogConfig, LogDriver, SyslogAddress, SyslogFormat};

use super::short_id;

/// The length of an image's short id.
const SHORT_IMAGE_ID: usize = 12;

/// Returns the log configuration of a container. The drivers `local` and `json-file` both mean the
/// container's own log. `none` stores nothing. `syslog` and `journald` also send each line to the
/// host's log.
pub(super) fn log(task: &Task, image: &str) -> Result<LogConfig, String> {
    let mut config = LogConfig::default();
    let Some(logging) = &task.spec.compose.logging else {
        return Ok(config);
    };
    let read = logging.read();
    let (name, options) = (logging.driver.clone(), logging.options.clone());
    let refusal = read.as_ref().err().map(ToString::to_string);
    config.driver = Some(LogDriver {
        name,
        options,
        refusal,
    });
    let Ok(options) = read else {
        return Ok(config);
    };
    config.disabled = options.target == LogTarget::Nothing;
    config.max_bytes = options.max_bytes.unwrap_or(config.max_bytes);
    config.files = options.max_files.unwrap_or(config.files);
    let tag = options.tag.as_deref().unwrap_or("{{.ID}}");
    let tag = || {
        expand_tag(tag, |field| tag_value(task, image, field))
            .ok_or_else(|| format!("`logging.options.tag`: `{tag}` must not contain spaces"))
    };
    config.forward = match &options.target {
        LogTarget::OwnLog | LogTarget::Nothing => None,
        LogTarget::Journal => Some(Forward::Journal {
            fields: fields(task, tag()?, &options),
        }),
        LogTarget::Syslog {
            address,
            format,
            facility,
        } => Some(Forward::Syslog {
            to: match address {
                compose_spec::SyslogAddress::Unix(path) => SyslogAddress::Unix(PathBuf::from(path)),
                compose_spec::SyslogAddress::Udp(address) => SyslogAddress::Udp(address.clone()),
            },
            format: match format.as_deref() {
                Some("rfc3164") => SyslogFormat::Rfc3164,
                Some("rfc5424") => SyslogFormat::Rfc5424,
                Some("rfc5424micro") => SyslogFormat::Rfc5424Micro,
                _ => SyslogFormat::Local,
            },
            facility: *facility,
            tag: tag()?,
        }),
    };
    Ok(config)
}

/// Returns the value of a field in Docker's tag templates, such as `{{.Name}}`.
fn tag_value(task: &Task, image: &str, field: &str) -> String {
    match field {
        "ID" => short_id(task.id),
        "FullID" => task.id.to_string(),
        "Name" => task.container_name(),
        "ImageName" => task.spec.compose.image.clone().unwrap_or_default(),
        "ImageID" => image
            .trim_start_matches("sha256:")
            .chars()
            .take(SHORT_IMAGE_ID)
            .collect(),
        "ImageFullID" => image.to_owned(),
        _ => "orc".to_owned(),
    }
}

/// Returns the journal fields by which `journalctl` finds the lines of Docker's containers, and
/// those for requested labels and variables.
fn fields(task: &Task, tag: String, options: &compose_spec::LogOptions) -> Vec<(String, String)> {
    let compose = &task.spec.compose;
    let field = |name: &str, value: String| (name.to_owned(), value);
    let mut fields = vec![
        field("CONTAINER_ID", short_id(task.id)),
        field("CONTAINER_ID_FULL", task.id.to_string()),
        field("CONTAINER_NAME", task.container_name()),
        field("CONTAINER_TAG", tag.clone()),
        field("IMAGE_NAME", compose.image.clone().unwrap_or_default()),
        field("SYSLOG_IDENTIFIER", tag),
    ];
    let labels = options
        .labels
        .iter()
        .filter_map(|name| Some((name, compose.labels.get(name)?)));
    let env = options
        .env
        .iter()
        .filter_map(|name| Some((name, compose.environment.get(name)?.as_ref()?)));
    fields.extend(
        labels
            .chain(env)
            .map(|(name, value)| (field_name(name), value.clone())),
    );
    fields
}

/// Returns a field name that the journal accepts: capitals, digits and `_`, but no `_` at the
/// start.
fn field_name(name: &str) -> String {
    let allowed = |c: char| {
        if c.is_ascii_alphanumeric() {
            c.to_ascii_uppercase()
        } else {
            '_'
        }
    };
    name.chars()
        .map(allowed)
        .collect::<String>()
        .trim_start_matches('_')
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_has_its_own_rules_for_names() {
        assert_eq!(field_name("com.example.team"), "COM_EXAMPLE_TEAM");
        assert_eq!(field_name("_stage-1"), "STAGE_1");
    }
}
