//! Replicas, resources, placement, restart and update of a service.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Bytes, DeviceRequest, Duration, record};

record! {
    /// A service's `deploy`.
    #[serde(deny_unknown_fields)]
    pub struct Deploy {
        /// The kind of address that the service's name resolves to: `vip` or `dnsrr`.
        pub endpoint_mode: Option<String>,
        /// Labels of the service (not of its containers).
        pub labels: BTreeMap<String, String>,
        /// `replicated`, `global`, `replicated-job` or `global-job`.
        pub mode: Option<String>,
        /// Where tasks may run.
        pub placement: Option<Placement>,
        /// Number of tasks.
        pub replicas: Option<u32>,
        /// Limits and reservations.
        pub resources: Option<Resources>,
        /// When tasks are restarted after they exit.
        pub restart_policy: Option<RestartPolicy>,
        /// How a failed update is rolled back.
        pub rollback_config: Option<UpdateConfig>,
        /// How an update proceeds.
        pub update_config: Option<UpdateConfig>,
        /// See [`super::Service::autoscale`].
        #[serde(rename = "x-autoscale")]
        pub autoscale: Option<serde_json::Value>,
        /// See [`super::Service::balance`].
        #[serde(rename = "x-balance")]
        pub balance: Option<serde_json::Value>,
    }
}

record! {
    /// `deploy.resources`.
    #[serde(deny_unknown_fields)]
    pub struct Resources {
        /// Maximum resources of a task.
        pub limits: Option<ResourceLimits>,
        /// Resources reserved for a task.
        pub reservations: Option<ResourceLimits>,
    }
}

record! {
    /// Amounts of resources.
    #[serde(deny_unknown_fields)]
    pub struct ResourceLimits {
        /// CPUs.
        pub cpus: Option<f64>,
        /// Devices (reservations only).
        pub devices: Vec<DeviceRequest>,
        /// Named countable resources (reservations only).
        pub generic_resources: Vec<GenericResource>,
        /// Memory.
        pub memory: Option<Bytes>,
        /// Processes (limits only).
        pub pids: Option<i64>,
    }
}

record! {
    /// A named countable resource.
    #[serde(deny_unknown_fields)]
    pub struct GenericResource {
        /// Kind and amount.
        pub discrete_resource_spec: Option<DiscreteResource>,
    }
}

/// Kind and amount of a countable resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DiscreteResource {
    /// Name of the resource.
    pub kind: String,
    /// The amount; printed even if it is 0.
    pub value: i64,
}

record! {
    /// `deploy.restart_policy`.
    #[serde(deny_unknown_fields)]
    pub struct RestartPolicy {
        /// `none`, `on-failure` or `any`.
        pub condition: Option<String>,
        /// Delay between attempts.
        pub delay: Option<Duration>,
        /// Attempts before giving up.
        pub max_attempts: Option<u64>,
        /// How long a task must run to count as started.
        pub window: Option<Duration>,
    }
}

record! {
    /// `deploy.update_config` and `deploy.rollback_config`.
    #[serde(deny_unknown_fields)]
    pub struct UpdateConfig {
        /// Delay between groups of tasks.
        pub delay: Option<Duration>,
        /// `pause`, `continue` or `rollback`.
        pub failure_action: Option<String>,
        /// Share of tasks that may fail.
        pub max_failure_ratio: Option<f64>,
        /// How long a new task is monitored for failures.
        pub monitor: Option<Duration>,
        /// `start-first` or `stop-first`.
        pub order: Option<String>,
        /// Tasks replaced at once; 0 means all.
        pub parallelism: Option<u64>,
    }
}

record! {
    /// `deploy.placement`.
    #[serde(deny_unknown_fields)]
    pub struct Placement {
        /// Constraints on the node, such as `node.labels.disk==ssd`.
        pub constraints: Vec<String>,
        /// Maximum number of the service's tasks on one node.
        pub max_replicas_per_node: Option<u64>,
        /// How tasks are spread.
        pub preferences: Vec<PlacementPreference>,
    }
}

record! {
    /// One preference of placement.
    #[serde(deny_unknown_fields)]
    pub struct PlacementPreference {
        /// Node label over whose values tasks are spread evenly.
        pub spread: Option<String>,
    }
}
