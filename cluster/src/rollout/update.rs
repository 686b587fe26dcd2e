//! Updates that replace a service's tasks a few at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use compose_spec::UpdateConfig;
use serde::{Deserialize, Serialize};

use crate::{ClusterVersion, Service, ServiceSpec, Timestamp};

/// An update that is running, paused or rolled back. Services without `deploy.update_config` have none: all their
/// tasks are replaced at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Update {
    /// When the update started, resumed or began to roll back. Tasks created since then belong to it.
    pub started_at: Timestamp,
    /// The progress of the update.
    pub state: UpdateState,
    /// The spec to roll back to. After a rollback: the spec that failed.
    pub previous_spec: Arc<ServiceSpec>,
    /// The slots whose new task failed, with the reason.
    pub failed: BTreeMap<u32, String>,
}

/// The progress of an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    /// Tasks are being replaced or monitored.
    Running,
    /// Too many tasks failed, for this reason. The update stops until the next `orc up`.
    Paused(String),
    /// Too many tasks failed, for this reason. The previous spec is being restored.
    RollingBack(String),
    /// The previous spec was restored.
    RolledBack(String),
}

/// The scheduler's decisions about an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateStep {
    /// Records that the new task of a slot failed.
    Fail {
        /// The slot.
        slot: u32,
        /// The reason.
        reason: String,
    },
    /// Pauses the update, for this reason.
    Pause(String),
    /// Restores the previous spec, for this reason. The user has asked for it with `failure_action: rollback`.
    RollBack(String),
    /// Ends the update: all tasks were replaced and monitored for long enough.
    Finish,
    /// Gives up a release that `up --no-recreate --scale` has begun, because a user has removed all its replicas.
    Withdraw,
}

impl ServiceSpec {
    /// Returns `deploy.update_config`.
    #[must_use]
    pub fn update_config(&self) -> Option<&UpdateConfig> {
        self.compose.deploy.as_ref()?.update_config.as_ref()
    }

    /// Returns `deploy.update_config.monitor` in milliseconds. As in Swarm, 0 means the default.
    #[must_use]
    pub fn monitor_ms(&self) -> Option<u64> {
        let nanos = self.update_config()?.monitor?.as_nanos();
        u64::try_from(nanos / 1_000_000).ok().filter(|ms| *ms > 0)
    }

    /// Returns `deploy.rollback_config`.
    #[must_use]
    pub fn rollback_config(&self) -> Option<&UpdateConfig> {
        self.compose.deploy.as_ref()?.rollback_config.as_ref()
    }
}

impl Service {
    /// Returns the sum of the pauses that `update_config.delay` puts between the groups of an update.
    pub(crate) fn update_delays_ms(&self) -> u64 {
        let Some(config) = self.spec.update_config() else {
            return 0;
        };
        let later_replicas = u64::from(self.size().saturating_sub(1));
        let pauses = later_replicas.checked_div(config.parallelism.unwrap_or(1));
        let delay_ms = config
            .delay
            .and_then(|delay| u64::try_from(delay.as_nanos() / 1_000_000).ok());
        pauses.unwrap_or(0).saturating_mul(delay_ms.unwrap_or(0))
    }
}

impl crate::State {
    /// Returns whether a service's replicas are replaced in groups, and not all at once.
    pub(crate) fn has_rolling_updates(&self, service: &Service) -> bool {
        service.spec.update_config().is_some()
            || service.size() > 1
                && service.spec.has_data_per_replica()
                && !self.predates(ClusterVersion::V0_5)
    }
}

impl Update {
    /// Returns whether tasks remain to be replaced or monitored.
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(
            self.state,
            UpdateState::Running | UpdateState::RollingBack(_)
        )
    }

    /// Creates the update from `old` to `new`, if `new` gets rolling updates. If it interrupts another update, the
    /// spec from before that one remains the rollback target.
    #[must_use]
    pub(crate) fn begin(
        state: &crate::State,
        old: &Service,
        new: &Service,
        at: Timestamp,
    ) -> Option<Update> {
        if !state.has_rolling_updates(new) {
            return None;
        }
        let unfinished = old
            .update
            .as_ref()
            .filter(|update| matches!(update.state, UpdateState::Running | UpdateState::Paused(_)));
        let previous_spec = unfinished
            .map_or(&old.spec, |update| &update.previous_spec)
            .clone();
        Some(Update {
            started_at: at,
            state: UpdateState::Running,
            previous_spec,
            failed: BTreeMap::new(),
        })
    }
}
