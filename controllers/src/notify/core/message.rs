//! One notification. docs/guides/monitoring.md describes its fields.

use cluster::problems::{Kind, Severity};
use cluster::{State, Timestamp};
use serde::Serialize;
use serde_json::{Value, json};

use crate::limits::TEXT_CHARS;

#[derive(Debug, Serialize)]
pub(crate) struct Message {
    event: &'static str,
    subject: String,
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) commit: Option<String>,
    #[serde(flatten)]
    pub(super) preview: Option<PreviewFields>,
    #[serde(flatten)]
    pub(super) problem: Option<ProblemFields>,
}

#[derive(Debug, Serialize)]
pub(super) struct PreviewFields {
    pub(super) source: String,
    pub(super) branch: String,
    pub(super) urls: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct ProblemFields {
    pub(super) kind: Kind,
    pub(super) severity: Severity,
    pub(super) since: String,
}

impl Message {
    pub(crate) fn new(event: &'static str, subject: &str, text: &str) -> Self {
        // Chats would turn `@all` or `<!channel>` in a commit or in a container's output into an alarm for everyone.
        let text = text
            .replace(char::is_control, " ")
            .replace('@', "@\u{200b}")
            .replace('<', "‹")
            .replace('>', "›");
        Self {
            event,
            subject: subject.to_owned(),
            text: text.chars().take(TEXT_CHARS).collect(),
            commit: None,
            preview: None,
            problem: None,
        }
    }

    /// Returns all fields. `index` distinguishes the messages of one moment.
    pub(crate) fn to_json(&self, state: &State, now: Timestamp, index: usize) -> Value {
        let mut body = json!(self);
        body["id"] = json!(format!("{}-{index}", now.0));
        body["time"] = json!(client::docker::rfc3339(now));
        body["cluster"] = json!(state.cluster.as_ref().map(|cluster| &cluster.id));
        body
    }
}

/// Returns when [`Message::to_json`] created a body.
pub(super) fn time_of(body: &Value) -> Option<Timestamp> {
    let (ms, _) = body["id"].as_str()?.split_once('-')?;
    ms.parse().ok().map(Timestamp)
}
