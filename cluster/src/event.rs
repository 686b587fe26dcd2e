//! The events that tell watchers which objects a change has affected.

use serde::{Deserialize, Serialize};

use crate::{NetworkName, NodeId, ServiceKey, StackName, TaskId, VolumeName};

/// An effect of a change, for watchers. An event only names the object; watchers look it up in the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A stack was created or changed.
    Stack(StackName),
    /// A stack was removed.
    StackGone(StackName),
    /// A service changed.
    Service(ServiceKey),
    /// A service was removed.
    ServiceGone(ServiceKey),
    /// A task was created or changed.
    Task(TaskId, ServiceKey),
    /// A task was removed.
    TaskGone(TaskId, ServiceKey),
    /// A network was created, changed or removed.
    Network(NetworkName),
    /// A volume was created, changed or removed.
    Volume(VolumeName),
    /// The last task with some spec was removed, so its secrets and configs may be unused.
    SpecGone,
    /// A source changed.
    Source(String),
    /// A node changed.
    Node(NodeId),
    /// The report about the disk of a node changed.
    Store(NodeId),
    /// A secret, config or trusted key has changed, a source has given up credentials, or a home was forgotten.
    Files,
    /// A job or a target of backups changed.
    Jobs,
    /// A user, a dashboard login or the audit log changed.
    Access,
    /// A notification was queued or delivered.
    Notifications,
    /// The cluster, its tokens or its set of nodes changed.
    Membership,
}
