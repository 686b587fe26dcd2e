//! Standalone containers, which clients of Docker's API create.
//!
//! Each is a one-off in [`crate::StackName::standalone`]. It has one task in its life, because its id and its files are those
//! of that task. So a change of its name or its networks changes the task in place.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Attachment, NetworkName, ServiceSpec, VolumeName, VolumeSpec};

/// The attributes that only standalone containers have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standalone {
    /// The `Config` of the request, which clients expect to read back.
    pub config: Map<String, Value>,
    /// The `HostConfig` of the request.
    pub host_config: Map<String, Value>,
    /// The volumes that were created without a name. `--rm` removes them with the container.
    pub anonymous: BTreeSet<VolumeName>,
}

/// A change of a standalone container. [`crate::RunAction`] starts, stops and removes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerAction {
    /// Creates the container without starting it.
    Create {
        /// The container. A constraint must bind it to one node.
        spec: Box<ServiceSpec>,
        /// Its volumes. Missing ones are created.
        volumes: Vec<VolumeSpec>,
    },
    /// Sets the name.
    Rename(String),
    /// Adds an interface in a network, and entries of `external_links`.
    Connect(NetworkName, Box<Attachment>, Vec<String>),
    /// Removes the interface in a network.
    Disconnect(NetworkName),
    /// Sets the restart policy, as `restart` in a Compose file.
    SetRestart(String),
    /// Takes the limits for memory, processors and processes from a service, and replaces fields of [`Standalone::host_config`].
    SetLimits(Box<compose_spec::Service>, Map<String, Value>),
}

impl ServiceSpec {
    /// Returns the attributes of a standalone container.
    #[must_use]
    pub fn standalone(&self) -> Option<&Standalone> {
        self.one_off.as_ref()?.standalone.as_deref()
    }
}
