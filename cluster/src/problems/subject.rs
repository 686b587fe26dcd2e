//! The object that a problem is about.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::jobs::JobKey;
use crate::{ServiceKey, StackName, State};

/// The object that a problem is about. It prints as its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Cluster,
    Node {
        name: String,
    },
    /// A published port, such as `80/tcp`.
    Port {
        node: String,
        port: String,
    },
    Stack {
        name: StackName,
    },
    Service {
        key: ServiceKey,
    },
    Job {
        key: JobKey,
    },
    Route {
        id: String,
        services: Vec<ServiceKey>,
    },
    Certificate {
        host: String,
        services: Vec<ServiceKey>,
    },
    Source {
        name: String,
        stacks: Vec<StackName>,
    },
}

impl Subject {
    /// Returns the type of the object, as JSON output names it.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node { .. } => "node",
            Self::Port { .. } => "port",
            Self::Stack { .. } => "stack",
            Self::Service { .. } => "service",
            Self::Job { .. } => "job",
            Self::Route { .. } => "route",
            Self::Certificate { .. } => "certificate",
            Self::Source { .. } => "source",
        }
    }

    /// Returns the users' services that the object belongs to.
    #[must_use]
    pub fn services(&self) -> &[ServiceKey] {
        match self {
            Self::Service { key } if !key.stack.is_system() => std::slice::from_ref(key),
            Self::Job { key } if !key.service.stack.is_standalone() => {
                std::slice::from_ref(&key.service)
            }
            Self::Route { services, .. } | Self::Certificate { services, .. } => services,
            _ => &[],
        }
    }

    /// Returns whether the object is part of a stack, or is its source.
    #[must_use]
    pub fn belongs_to(&self, stack: &StackName) -> bool {
        match self {
            Self::Stack { name } => name == stack,
            Self::Source { stacks, .. } => stacks.contains(stack),
            _ => self.services().iter().any(|key| key.stack == *stack),
        }
    }

    /// Returns whether the object is the stack of a preview, or a part of it.
    #[must_use]
    pub fn is_of_preview(&self, state: &State) -> bool {
        match (self, self.services()) {
            (Self::Stack { name }, _) => state.is_preview(name),
            (_, []) => false,
            (_, services) => services.iter().all(|key| state.is_preview(&key.stack)),
        }
    }

    /// Returns whether any stack may depend on the object: the cluster, a node, the proxy or a backup target.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        !matches!(self, Self::Stack { .. } | Self::Source { .. }) && self.services().is_empty()
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Node { name } | Self::Source { name, .. } => f.write_str(name),
            Self::Port { node, port } => write!(f, "{node}:{port}"),
            Self::Stack { name } => name.fmt(f),
            Self::Service { key } => key.fmt(f),
            Self::Job { key } => key.fmt(f),
            Self::Route { id, .. } => f.write_str(id),
            Self::Certificate { host, .. } => f.write_str(host),
        }
    }
}
