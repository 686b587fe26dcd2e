//! Maintenance mode: the routes of a stack answer its visitors with status 503.
//!
//! The mode belongs to the operator. It is no part of a spec or a revision, so only `down` ends it without being asked.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::limits::{MAINTENANCE_MESSAGE, MAINTENANCE_RETRY_SECONDS, ROUTE_SETTINGS};
use crate::{Refusal, StackName, State, Timestamp};

/// The choices of `orc maintenance on`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Maintenance {
    /// The text for visitors; empty means the proxy's own.
    pub message: String,
    /// The clients that still reach the services.
    pub allow: Vec<IpNet>,
    /// The value of `Retry-After`.
    pub retry_after_seconds: u64,
    /// When the mode began. The leader sets this.
    pub since: Timestamp,
}

impl Default for Maintenance {
    fn default() -> Self {
        Self {
            message: String::new(),
            allow: Vec::new(),
            retry_after_seconds: 300,
            since: Timestamp::default(),
        }
    }
}

impl Maintenance {
    /// Checks the choices against their limits.
    ///
    /// # Errors
    /// The choice that is invalid.
    pub fn check(&self) -> Result<(), String> {
        if self.message.chars().count() > MAINTENANCE_MESSAGE
            || self.message.contains(char::is_control)
        {
            return Err(format!(
                "the message must be one line of at most {MAINTENANCE_MESSAGE} characters"
            ));
        }
        if self.allow.len() > ROUTE_SETTINGS {
            return Err(format!(
                "at most {ROUTE_SETTINGS} addresses and subnets can be allowed"
            ));
        }
        if !(1..=MAINTENANCE_RETRY_SECONDS).contains(&self.retry_after_seconds) {
            let hours = MAINTENANCE_RETRY_SECONDS / 3_600;
            return Err(format!("`--retry-after` must be from 1s to {hours}h"));
        }
        Ok(())
    }

    /// Returns the allowed clients as users write them.
    #[must_use]
    pub fn allowed(&self) -> Vec<String> {
        let text = |subnet: &IpNet| match subnet.prefix_len() == subnet.max_prefix_len() {
            true => subnet.addr().to_string(),
            false => subnet.to_string(),
        };
        self.allow.iter().map(text).collect()
    }
}

impl State {
    /// Returns the maintenance mode of a stack, if it is on.
    #[must_use]
    pub fn maintenance_of(&self, stack: &StackName) -> Option<&Maintenance> {
        self.stacks.get(stack)?.maintenance.as_ref()
    }

    fn check_maintenance(&self, name: &StackName, mode: &Maintenance) -> Result<(), Refusal> {
        mode.check().map_err(conflict)?;
        if !self.lookup.routes.all().any(|(key, _)| key.stack == *name) {
            return Err(conflict_with_hint(
                format!("stack `{name}` has no routes"),
                "maintenance mode applies only to `x-routes`",
            ));
        }
        self.check_knows_maintenance()
    }
}

impl Step<'_> {
    /// Begins, changes or ends the maintenance mode of a stack.
    pub(crate) fn set_maintenance(
        &mut self,
        name: &StackName,
        mut wanted: Option<Maintenance>,
    ) -> Result<(), Refusal> {
        if name.is_system() || !self.state.stacks.contains_key(name) {
            let object = format!("stack `{name}`");
            return Err(Refusal::NotFound { object });
        }
        let current = self.state.maintenance_of(name);
        if let Some(mode) = &mut wanted {
            self.state.check_maintenance(name, mode)?;
            mode.since = current.map_or(self.at, |current| current.since);
        }
        if current != wanted.as_ref() {
            self.store_maintenance(name, wanted);
        }
        Ok(())
    }

    /// The stack keeps its version, so that the mode never makes a concurrent deployment stale.
    pub(crate) fn store_maintenance(&mut self, name: &StackName, mode: Option<Maintenance>) {
        if let Some(stack) = self.state.stacks.get_mut(name) {
            stack.maintenance = mode;
        }
        self.touch_stack(name);
        self.touch_routes();
    }
}

#[cfg(test)]
mod tests;
