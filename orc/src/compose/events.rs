//! Prints progress and messages as Compose does, in plain text or as JSON. Ansible derives `changed` from the words here.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use client::report::event::{Action, Event, Object};
use client::report::progress::Status;
use serde_json::{Value, json};

use crate::output::escape::{escape, printable};
use crate::output::{Level, Reporter, raw};

#[derive(Debug)]
pub(super) struct Events {
    is_json: bool,
    /// The lines so far, without their details. Each appears once, however often its event is reported.
    printed: Mutex<BTreeSet<(String, &'static str)>>,
}

impl Events {
    pub(super) fn new(is_json: bool) -> Self {
        let printed = Mutex::default();
        Self { is_json, printed }
    }

    /// Returns the lines that an event adds.
    fn lines(&self, event: &Event) -> Vec<String> {
        let (working, done) = words(event.action);
        let working = working.map(|text| ("Working", text));
        let steps = match event.status {
            Status::Working => [working, None],
            Status::Done => [working, Some(("Done", done))],
            Status::Skipped => [None, Some(("Done", "Skipped"))],
            Status::Failed => [None, Some(("Error", "Error"))],
        };
        let id = format!("{} {}", kind(event.object), event.name);
        let id = id.trim_end().to_owned();
        let mut printed = self.printed.lock().unwrap_or_else(PoisonError::into_inner);
        let mut lines = Vec::new();
        for (status, text) in steps.into_iter().flatten() {
            if !printed.insert((id.clone(), text)) {
                continue;
            }
            if !self.is_json {
                lines.push(printable(&format!(" {id} {text} {}", event.details)));
                continue;
            }
            let mut object = json!({"id": id, "status": status, "text": text});
            if event.action == Action::Download {
                // Compose reports layers below their image, and only if it has to download them.
                (object["id"], object["parent_id"]) = (json!("layers"), json!(id));
            }
            if !event.details.is_empty() {
                object["details"] = json!(event.details);
            }
            lines.push(object.to_string());
        }
        lines
    }
}

impl Reporter for Events {
    fn event(&self, event: &Event) {
        if event.action == Action::Attach {
            // This line is the heading of the logs.
            let (_, text) = words(event.action);
            return raw::stdout(format!("{text} {}\n", printable(&event.details)).as_bytes());
        }
        for line in self.lines(event) {
            raw::status(&format!("{}\n", escape(&line)));
        }
    }

    fn message(&self, level: Level, text: &str) -> bool {
        if self.is_json && !text.is_empty() {
            let object = message_object(level, text.trim_end());
            raw::stderr(&format!("{}\n", escape(&object.to_string())));
        }
        self.is_json
    }
}

fn message_object(level: Level, text: &str) -> Value {
    let level = match level {
        Level::Error => return json!({"error": true, "message": text}),
        Level::Warning => "warning",
        Level::Note => "info",
    };
    let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ");
    json!({"level": level, "msg": text, "time": time.to_string()})
}

fn kind(object: Object) -> &'static str {
    match object {
        Object::Container => "Container",
        Object::Network => "Network",
        Object::Volume => "Volume",
        Object::Image => "Image",
        Object::Project => "Compose",
    }
}

/// Returns Compose's words for the beginning and the end of an action.
fn words(action: Action) -> (Option<&'static str>, &'static str) {
    match action {
        Action::Create => (Some("Creating"), "Created"),
        Action::Recreate => (Some("Recreate"), "Recreated"),
        Action::Start => (Some("Starting"), "Started"),
        Action::Restart => (Some("Restarting"), "Started"),
        Action::Stop => (Some("Stopping"), "Stopped"),
        Action::Kill => (Some("Killing"), "Killed"),
        Action::Remove => (Some("Removing"), "Removed"),
        Action::Pause => (None, "Paused"),
        Action::Unpause => (None, "Unpaused"),
        Action::Keep => (None, "Running"),
        Action::AwaitHealth => (Some("Waiting"), "Healthy"),
        Action::AwaitExit => (Some("Waiting"), "Exited"),
        Action::Pull => (Some("Pulling"), "Pulled"),
        Action::Download => (Some("Downloading"), "Download complete"),
        Action::Push => (Some("Pushing"), "Pushed"),
        Action::Build => (Some("Building"), "Built"),
        Action::Attach => (None, "Attaching to"),
        Action::Abort => (None, "Stopping Aborting on container exit..."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_printed_once_and_its_end_implies_its_beginning() {
        let events = Events::new(false);
        let lines = |action, status| events.lines(&Object::Container.event("a", action, status));
        assert_eq!(
            lines(Action::Create, Status::Working),
            [" Container a Creating "]
        );
        assert_eq!(
            lines(Action::Create, Status::Done),
            [" Container a Created "]
        );
        assert!(lines(Action::Create, Status::Done).is_empty());
        let started = [" Container a Starting ", " Container a Started "];
        assert_eq!(lines(Action::Start, Status::Done), started);
    }

    #[test]
    fn a_download_is_a_child_of_its_image() {
        let event = Object::Image.event("db:1", Action::Download, Status::Working);
        let line: Value = Events::new(true).lines(&event)[0].parse().unwrap();
        assert_eq!(line["parent_id"], "Image db:1");
        assert_eq!(line["status"], "Working");
    }
}
