//! Typed facts about what an operation does, for front ends that report each object on its own.

use super::progress::Status;

/// A step in the change of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub object: Object,
    pub name: String,
    pub action: Action,
    pub status: Status,
    /// The reason for a failure or a skipped step.
    pub details: String,
}

/// The kind of object that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    Container,
    Network,
    Volume,
    Image,
    /// The whole stack of an attached `up`.
    Project,
}

/// What happens to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Recreate,
    Start,
    Restart,
    Stop,
    Kill,
    Remove,
    Pause,
    Unpause,
    /// A container keeps running as it is.
    Keep,
    /// The command or another container waits until a container is healthy.
    AwaitHealth,
    /// Another container waits until a container has completed.
    AwaitExit,
    Pull,
    /// A pull has found other content than the name had before.
    Download,
    Push,
    Build,
    /// The logs of the containers in the details follow.
    Attach,
    /// A container has exited, and all others are stopped for that reason.
    Abort,
}

impl Object {
    /// Returns an event of the object with this name.
    pub fn event(self, name: &str, action: Action, status: Status) -> Event {
        Event {
            object: self,
            name: name.to_owned(),
            action,
            status,
            details: String::new(),
        }
    }
}

impl Event {
    #[must_use]
    pub fn with_details(self, details: impl Into<String>) -> Self {
        let details = details.into();
        Self { details, ..self }
    }
}

impl Action {
    /// Returns the action of a command such as `stop`.
    pub(crate) fn of_command(verb: &str) -> Option<Self> {
        Some(match verb {
            "start" => Self::Start,
            "restart" => Self::Restart,
            "stop" => Self::Stop,
            "kill" => Self::Kill,
            "remove" => Self::Remove,
            "pause" => Self::Pause,
            "unpause" => Self::Unpause,
            _ => return None,
        })
    }
}
