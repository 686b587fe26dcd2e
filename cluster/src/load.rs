//! Messages about the load of services. They never reach the log.

use std::collections::BTreeMap;

use compose_spec::{Autoscale, Metric};
use serde::{Deserialize, Serialize};

use crate::{ServiceKey, ServiceSpec, TaskId};

/// The time between two measurements.
pub const PERIOD_MS: u64 = 2_000;
/// The age at which a value or a weight stops counting.
pub const STALE_MS: u64 = 3 * PERIOD_MS;
/// The weight of the replica that gets the most connections. The lowest weight is 1.
pub const TOP_WEIGHT: u8 = 32;

/// The relative shares of new connections that tasks get.
pub type Weights = BTreeMap<TaskId, u8>;
/// The answer of a node to a [`Steering`]: a value, or the reason why it is missing.
pub type Readings = Vec<(TaskId, Metric, Result<Reading, String>)>;

/// A message of the leader to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steering {
    /// The values that the node must read now.
    pub queries: Vec<(TaskId, Metric)>,
    /// The weights of all tasks in the cluster that have one.
    pub weights: Weights,
}

/// A value of a task.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reading {
    /// The number.
    pub value: f64,
    /// Whether it only grows, so that its rate counts.
    pub is_counter: bool,
    /// The time on the node's clock.
    pub at_ms: u64,
}

/// The reasons for the leader's decisions, for users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadView {
    /// `6 replicas: cpu is 85 %, the target 60 %`.
    pub scaling: BTreeMap<ServiceKey, String>,
    /// `gets 12 % of new connections: jobs is 4`.
    pub shares: BTreeMap<TaskId, String>,
}

impl ServiceSpec {
    /// Returns the rule for the number of replicas. A spec with an invalid one is refused.
    #[must_use]
    pub fn autoscale(&self) -> Option<Autoscale> {
        self.compose.autoscale().ok().flatten()
    }

    /// Returns whether the service has `x-autoscale` or `x-balance`.
    #[must_use]
    pub fn follows_load(&self) -> bool {
        let deploy = self.compose.deploy.as_ref();
        deploy.is_some_and(|deploy| deploy.autoscale.is_some() || deploy.balance.is_some())
    }

    /// Returns the nearest number of replicas that `x-autoscale` allows.
    #[must_use]
    pub fn within_range(&self, replicas: u32) -> u32 {
        self.autoscale()
            .map_or(replicas, |rule| replicas.clamp(rule.min, rule.max))
    }
}

impl crate::view::StackView {
    /// Returns whether any of its services scales or balances by a metric.
    #[must_use]
    pub fn follows_load(&self) -> bool {
        self.services
            .values()
            .any(|service| service.spec.follows_load())
    }
}
