//! Users with roles on stacks, the permissions of stacks, dashboard logins, and the audit log.
//!
//! This module decides what a caller may do and see. `api::access` applies the decisions to each call.
//!
//! A stack's permissions, image names and confinement are in `State::rights`, and `State::admit` checks every spec
//! against them. `gitops` runs the same check before it builds any image. The agent checks what the state cannot know,
//! namely images and build steps.
//!
//! Invariant: a stack is confined before a user's build or spec can reach it.

mod admission;
mod audit;
mod caller;
mod confinement;
mod dashboard;
pub(crate) mod docker;
mod fallback;
mod filter;
mod guest;
mod images;
mod ownership;
mod privilege;
pub(crate) mod readers;
mod rights;
mod rules;
mod specs;
#[cfg(test)]
mod tests;
mod trash;
pub mod trust;
mod visible;
mod well_formed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub(crate) use self::admission::Deployer;
pub use self::audit::{AuditEntry, AuditQuery, AuditResult};
pub use self::caller::{Caller, Credential, Rights, Target};
pub use self::dashboard::{
    DASHBOARD_PORT, DashboardSettings, ForwardAuth, PROOF_HEADER, dashboard_service,
};
pub use self::filter::View;
pub(crate) use self::guest::Guest;
pub use self::images::{StackQuery, StackSettings};
pub(crate) use self::rights::{Confinement, StackRights};
pub use self::rights::{RightsView, StackChange};
pub use self::specs::{ADMIN_HINT, Admitted, NEEDS_ADMIN, Unverified};
pub use self::visible::Visible;
use crate::{Permit, StackName, Timestamp, limits};

/// The name under which the audit log lists whoever uses the engine's own socket.
pub const OWNER: &str = "root";
/// The name for clients of Docker's API.
pub const DOCKER_CLIENT: &str = "docker-api";
/// The name for read-only SSH keys.
pub(crate) const READ_ONLY_KEY: &str = "read-only";
/// The name for the results of rollouts.
pub(crate) const ENGINE: &str = "orc";

/// What a user may do. Each role includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// See status and logs, without secret values.
    Read,
    /// Start, stop and scale services, and run jobs.
    Operate,
    /// Change stacks, and use their containers and data.
    Deploy,
    /// Do everything in the cluster.
    Admin,
}

impl Role {
    /// All roles, the lowest first.
    pub const ALL: [Self; 4] = [Self::Read, Self::Operate, Self::Deploy, Self::Admin];
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.to_string() == text);
        found.ok_or_else(|| "the roles are `read`, `operate`, `deploy` and `admin`".to_owned())
    }
}

/// The rights of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The role for each pattern of stack names. [`Role::Admin`] has the pattern `*`.
    pub roles: BTreeMap<String, Role>,
    /// The permissions that the user can give to any stack by deploying it.
    pub permits: BTreeSet<Permit>,
}

impl User {
    /// Returns the highest role on any stack.
    pub(crate) fn highest_role(&self) -> Option<Role> {
        self.roles.values().copied().max()
    }

    /// Returns the highest role on a stack. No pattern matches the engine's own stacks, which have no valid project name.
    pub(crate) fn role_on(&self, stack: &StackName) -> Option<Role> {
        let is_project = compose_spec::is_project_name(&stack.0);
        let matching = self
            .roles
            .iter()
            .filter(|(pattern, _)| is_project && units::matches_wildcard(pattern, &stack.0));
        matching.map(|(_, role)| *role).max()
    }

    /// Returns whether the user has the role `deploy` on a stack.
    #[must_use]
    pub fn deploys(&self, stack: &StackName) -> bool {
        self.role_on(stack) >= Some(Role::Deploy)
    }

    pub(crate) fn has(&self, wanted: &Permit) -> bool {
        self.permits.iter().any(|permit| permit.covers(wanted))
    }
}

/// A link or a session for the dashboard. The state knows only the hash of its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) expires_at: Timestamp,
    /// Whether this is a link, which can only be exchanged for a session.
    pub(crate) is_link: bool,
}

/// A change of users, of the dashboard, or of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Adds roles and permits. A role replaces the one that the user has for the same pattern.
    Grant {
        /// The user's name.
        user: String,
        /// The rights to add.
        rights: User,
    },
    /// Removes roles and permits.
    Revoke {
        /// The user's name.
        user: String,
        /// The rights to remove; `None` removes the user.
        rights: Option<User>,
    },
    /// Turns the shared dashboard on, changes it, or with `None` turns it off.
    SetDashboard(Option<DashboardSettings>),
    /// Stores a login link.
    AddLink {
        /// The hash of its token.
        link: String,
        /// The user whom it signs in.
        user: String,
    },
    /// Exchanges a link for a session.
    SignIn {
        /// The hash of the link's token.
        link: String,
        /// The hash of the session's token.
        session: String,
    },
    /// Ends a session.
    SignOut {
        /// The hash of the session's token.
        session: String,
    },
    /// Adds an entry to the audit log.
    Record(AuditEntry),
    /// Changes the permissions or the confinement of a stack.
    Stack {
        /// The stack, which need not exist.
        stack: StackName,
        /// The change.
        change: StackChange,
    },
}

/// Checks the name of a user.
///
/// # Errors
/// The reason why the name is invalid.
pub fn check_user_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._@+-".contains(c);
    if [OWNER, DOCKER_CLIENT, READ_ONLY_KEY, ENGINE].contains(&name) {
        return Err(format!("the name `{name}` is reserved"));
    }
    match name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= limits::USER_NAME_BYTES
        && name.chars().all(is_allowed)
    {
        true => Ok(()),
        false => Err(format!(
            "a user name starts with a letter or digit, and has up to {} letters, digits and `._@+-`",
            limits::USER_NAME_BYTES
        )),
    }
}

/// Checks a pattern of stack names.
///
/// # Errors
/// The reason why no stack could match it.
pub fn check_pattern(pattern: &str) -> Result<(), String> {
    match pattern.len() <= limits::PATTERN_BYTES
        && compose_spec::is_project_name(&pattern.replace('*', "a"))
    {
        true => Ok(()),
        false => Err(format!(
            "a stack pattern has up to {} lowercase letters, digits, `-`, `_` and `*`",
            limits::PATTERN_BYTES
        )),
    }
}
