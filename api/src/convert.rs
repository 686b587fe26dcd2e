//! Translates between messages and `cluster` types. Invalid messages are refused with the name of the field.

pub use cluster::view::Report;
use cluster::view::{Object, ServiceView, StackView, TaskView};
use cluster::{RemovedResources, RunAction, StackName, StopOptions, TaskId, Version};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::control::set_run_request::Action;
use crate::control::watch_event::Kind;
use crate::control::{self, ServiceChanged, TaskChanged, WatchEvent};
use crate::dispatch;
use crate::views::{pack, unpack};

/// Serializes a value for a `..._json` field.
#[must_use]
pub fn to_json<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value)
        .expect("all maps in cluster types have text keys, so they can be serialized as JSON")
}

/// Parses the value of a `..._json` field. `what` names it in the error.
///
/// # Errors
/// Returns `InvalidArgument` if the JSON does not contain such a value.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, Status> {
    serde_json::from_slice(bytes)
        .map_err(|e| Status::invalid_argument(format!("cannot read {what}: {e}")))
}

impl From<StopOptions> for control::StopOptions {
    fn from(options: StopOptions) -> Self {
        Self {
            signal: options.signal,
            grace_ms: options.grace_ms,
        }
    }
}

impl From<control::StopOptions> for StopOptions {
    fn from(options: control::StopOptions) -> Self {
        Self {
            signal: options.signal,
            grace_ms: options.grace_ms,
        }
    }
}

/// Returns the fields of a `SetRunRequest` for an action.
#[must_use]
pub fn run_action_to(action: RunAction) -> (Action, Option<control::StopOptions>) {
    match action {
        RunAction::Start => (Action::Start, None),
        RunAction::Stop(options) => (Action::Stop, Some(options.into())),
        RunAction::Restart(options) => (Action::Restart, Some(options.into())),
        RunAction::RestartNoDeps(options) => (Action::RestartNoDeps, Some(options.into())),
        RunAction::Remove(options) => (Action::Remove, Some(options.into())),
    }
}

/// Returns the action of a `SetRunRequest`.
#[must_use]
pub fn run_action_from(action: Action, options: Option<control::StopOptions>) -> RunAction {
    let options = options.map(StopOptions::from).unwrap_or_default();
    match action {
        Action::Start => RunAction::Start,
        Action::Stop => RunAction::Stop(options),
        Action::Restart => RunAction::Restart(options),
        Action::RestartNoDeps => RunAction::RestartNoDeps(options),
        Action::Remove => RunAction::Remove(options),
    }
}

/// An update for watchers.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchUpdate {
    /// A complete stack, at the start and when its networks, volumes or set of services changed.
    Stack(Box<StackView>),
    /// A service with its tasks; `None` if it was removed.
    Service {
        /// The service's stack.
        stack: StackName,
        /// The service's name.
        service: String,
        /// The current view.
        view: Option<Box<ServiceView>>,
    },
    /// A task; `None` if it was removed.
    Task {
        /// The task's stack.
        stack: StackName,
        /// The task's service.
        service: String,
        /// The task's id.
        task: TaskId,
        /// The current view.
        view: Option<Box<TaskView>>,
    },
    /// A stack was removed.
    StackGone(StackName),
    /// Networks, volumes and nodes, for those who watch everything.
    Objects(Vec<Object>),
    /// All updates up to the event's version were sent.
    Synced,
}

impl WatchUpdate {
    /// Removes what a worker must not learn about the containers of other nodes.
    pub fn reduce(&mut self) {
        match self {
            Self::Stack(view) => {
                view.services.values_mut().for_each(ServiceView::reduce);
                view.volumes.clear();
                view.maintenance = None;
            }
            Self::Service {
                view: Some(view), ..
            } => view.reduce(),
            Self::Task {
                view: Some(view), ..
            } => view.reduce(),
            Self::Objects(objects) => {
                for object in objects {
                    if let Object::Volume(_, Some(volume)) = object {
                        volume.reduce();
                    }
                }
            }
            Self::Service { .. } | Self::Task { .. } | Self::StackGone(_) | Self::Synced => {}
        }
    }

    /// Returns the part about the services that a worker has brought, and about its own objects.
    #[must_use]
    pub fn brought_by(&self, node: cluster::NodeId) -> Option<Self> {
        let is_own = |spec: &cluster::ServiceSpec| spec.brought_by() == Some(node);
        let mut update = self.clone();
        match &mut update {
            Self::Stack(view) => {
                view.services.retain(|_, service| is_own(&service.spec));
                if view.services.is_empty() {
                    return Some(Self::StackGone(view.name.clone()));
                }
            }
            Self::Service { view, .. } => _ = view.take_if(|view| !is_own(&view.spec)),
            Self::Task {
                view: Some(view), ..
            } if !is_own(&view.task.spec) => return None,
            Self::Objects(objects) => objects.retain(|object| match object {
                Object::Network(_, Some(network)) => network.nodes.contains(&node),
                Object::Volume(_, Some(volume)) => volume.is_on(node),
                Object::Node(id, _) => *id == node,
                Object::Network(..) | Object::Volume(..) => true,
            }),
            Self::Task { .. } | Self::StackGone(_) | Self::Synced => {}
        }
        update.reduce();
        Some(update)
    }

    /// Creates the message for this update. `version` is the version of the state.
    #[must_use]
    pub fn to_event(&self, version: Version) -> WatchEvent {
        let kind = match self {
            Self::Stack(view) => Kind::StackJson(pack(&**view)),
            Self::Service {
                stack,
                service,
                view,
            } => Kind::Service(ServiceChanged {
                stack: stack.0.clone(),
                service: service.clone(),
                service_json: view.as_deref().map(pack).unwrap_or_default(),
            }),
            Self::Task {
                stack,
                service,
                task,
                view,
            } => Kind::Task(TaskChanged {
                stack: stack.0.clone(),
                service: service.clone(),
                task: task.to_string(),
                task_json: view.as_ref().map(to_json).unwrap_or_default(),
            }),
            Self::StackGone(stack) => Kind::StackGone(stack.0.clone()),
            Self::Objects(objects) => Kind::ObjectsJson(to_json(objects)),
            Self::Synced => Kind::Synced(true),
        };
        WatchEvent {
            version: version.0,
            kind: Some(kind),
        }
    }

    /// Parses a message.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if the message is invalid or unknown.
    pub fn from_event(event: WatchEvent) -> Result<Self, Status> {
        Ok(
            match event
                .kind
                .ok_or_else(|| Status::invalid_argument("the event has no content"))?
            {
                Kind::StackJson(json) => Self::Stack(Box::new(unpack(&json)?)),
                Kind::Task(changed) => Self::Task {
                    stack: StackName(changed.stack),
                    service: changed.service,
                    task: changed.task.parse().map_err(|e| {
                        Status::invalid_argument(format!(
                            "`{}` is not a task id: {e}",
                            changed.task
                        ))
                    })?,
                    view: optional(&changed.task_json, "a task")?,
                },
                Kind::Service(changed) => Self::Service {
                    stack: StackName(changed.stack),
                    service: changed.service,
                    view: match changed.service_json.as_slice() {
                        [] => None,
                        json => Some(Box::new(unpack(json)?)),
                    },
                },
                Kind::StackGone(stack) => Self::StackGone(StackName(stack)),
                Kind::ObjectsJson(json) => Self::Objects(from_json(&json, "objects")?),
                Kind::Synced(_) => Self::Synced,
            },
        )
    }
}

impl From<WatchEvent> for dispatch::Observed {
    fn from(event: WatchEvent) -> Self {
        Self {
            event: prost::Message::encode_to_vec(&event),
        }
    }
}

impl TryFrom<dispatch::Observed> for WatchEvent {
    type Error = Status;

    fn try_from(observed: dispatch::Observed) -> Result<Self, Status> {
        prost::Message::decode(observed.event.as_slice())
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// A value that travels between managers and agents.
pub trait Wire: Sized {
    type Message;

    /// Creates the message. Empty parts are omitted.
    fn to_message(&self) -> Self::Message;

    /// Parses a message.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a field is invalid.
    fn from_message(message: &Self::Message) -> Result<Self, Status>;
}

impl Wire for Report {
    type Message = dispatch::Report;

    fn to_message(&self) -> dispatch::Report {
        dispatch::Report {
            node: self.node,
            description_json: self.description.as_ref().map(to_json).unwrap_or_default(),
            statuses_json: if self.statuses.is_empty() {
                Vec::new()
            } else {
                to_json(&self.statuses)
            },
            ended_json: if self.ended == RemovedResources::default() {
                Vec::new()
            } else {
                to_json(&self.ended)
            },
            resync: self.resync,
            heartbeat_json: self.heartbeat.as_ref().map(to_json).unwrap_or_default(),
            store_json: self.store.as_ref().map(to_json).unwrap_or_default(),
            sequence: self.sequence,
            known_nodes: self.known_nodes,
        }
    }

    fn from_message(message: &dispatch::Report) -> Result<Self, Status> {
        Ok(Self {
            node: message.node,
            description: optional(&message.description_json, "a node's description")?,
            statuses: optional(&message.statuses_json, "task statuses")?.unwrap_or_default(),
            ended: optional(&message.ended_json, "removed networks and volumes")?
                .unwrap_or_default(),
            resync: message.resync,
            heartbeat: optional(&message.heartbeat_json, "a heartbeat")?,
            store: optional(&message.store_json, "a node's disk")?,
            sequence: message.sequence,
            known_nodes: message.known_nodes,
        })
    }
}

/// Parses a field that may be empty.
pub(crate) fn optional<T: DeserializeOwned>(json: &[u8], what: &str) -> Result<Option<T>, Status> {
    if json.is_empty() {
        Ok(None)
    } else {
        from_json(json, what).map(Some)
    }
}
