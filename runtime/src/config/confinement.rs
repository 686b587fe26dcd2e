//! The settings of a container's system call filter and user namespace.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    #[default]
    Default,
    Unconfined,
    /// A profile in Docker's JSON format.
    Profile(String),
}

/// A request for the user namespace of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNamespace {
    /// The containers of a stack share one namespace.
    pub stack: String,
    pub need: Need,
}

/// When a container gets a user namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// If the host can provide one, and the engine's settings ask for it.
    ByDefault,
    /// If the host can provide one.
    IfPossible,
    /// The container does not start without one.
    Always,
}
