//! Decides from measurements how many replicas a service has, and how new connections are shared among them.
//!
//! Only the leader has the measurements, in memory. A new leader begins without any, and then keeps what the state says.
//!
//! Invariant: only new replica counts are written to the Raft log, never measurements or weights.

mod balance;
mod scale;
mod series;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cluster::compose_spec::{Autoscale, Metric};
use cluster::load::{LoadView, Readings, Weights};
use cluster::{ChangeKind, DesiredState, NodeId, RunState, ServiceKey, State, TaskId};

use self::balance::Balancer;
use self::scale::Scaler;
use self::series::Series;

/// A running service that follows its load.
#[derive(Clone, Debug, PartialEq)]
pub struct Watched {
    key: ServiceKey,
    replicas: u32,
    /// Whether all its tasks are ready and current. Replicas that find no node do not count, or it could never shrink.
    is_steady: bool,
    /// Whether its visitors are kept away, so that a low load says nothing about the need after that.
    is_in_maintenance: bool,
    autoscale: Option<Autoscale>,
    balance: Option<Metric>,
    /// Its ready tasks.
    tasks: Vec<(TaskId, NodeId)>,
}

impl Watched {
    /// Returns all such services.
    #[must_use]
    pub fn all(state: &State) -> Vec<Self> {
        let running = state.services().filter(|(_, service)| {
            service.spec.follows_load()
                && service.spec.one_off.is_none()
                && service.run == RunState::Started
                && service.replicas > 0
                && !service.removing
        });
        let watched = running.map(|(key, service)| {
            let ready = Vec::from_iter(
                state
                    .tasks_of(&key)
                    .filter(|task| task.is_ready() && state.is_up(task.node)),
            );
            Self {
                replicas: service.replicas,
                is_steady: ready.len()
                    == state
                        .tasks_of(&key)
                        .filter(|task| task.desired == DesiredState::Run)
                        .count()
                    && ready.iter().all(|task| service.is_current(task)),
                is_in_maintenance: state.maintenance_of(&key.stack).is_some(),
                autoscale: service.spec.autoscale(),
                balance: service.spec.compose.balance().ok().flatten(),
                tasks: ready.iter().map(|task| (task.id, task.node)).collect(),
                key,
            }
        });
        watched.collect()
    }

    /// Returns the service.
    #[must_use]
    pub fn key(&self) -> &ServiceKey {
        &self.key
    }

    /// Returns the values that decisions need, each with the node that reads it.
    pub fn queries(&self) -> impl Iterator<Item = (NodeId, TaskId, Metric)> {
        let metrics = BTreeSet::from_iter(
            self.autoscale
                .iter()
                .map(|rule| &rule.metric)
                .chain(&self.balance),
        );
        metrics.into_iter().flat_map(|metric| {
            self.tasks
                .iter()
                .map(|(task, node)| (*node, *task, metric.clone()))
        })
    }
}

/// The decisions of one round.
#[derive(Debug, Default, PartialEq)]
pub struct Decisions {
    /// New numbers of replicas.
    pub changes: Vec<ChangeKind>,
    /// The weights for all nodes.
    pub weights: Weights,
    /// The reasons.
    pub view: LoadView,
}

/// The memory of earlier rounds.
#[derive(Debug, Default)]
pub struct Follower {
    series: BTreeMap<(TaskId, Metric), Series>,
    services: BTreeMap<ServiceKey, (Scaler, Balancer)>,
}

impl Follower {
    /// Decides one round. `now_ms` is the time on any clock that never goes back.
    pub fn decide(&mut self, services: &[Watched], readings: Readings, now_ms: u64) -> Decisions {
        let mut before = std::mem::take(self);
        for key in services
            .iter()
            .flat_map(Watched::queries)
            .map(|(_, task, metric)| (task, metric))
        {
            let series = before.series.remove(&key).unwrap_or_default();
            self.series.insert(key, series);
        }
        for (task, metric, reading) in readings {
            if let Some(series) = self.series.get_mut(&(task, metric)) {
                series.add(reading, now_ms);
            }
        }
        let mut decisions = Decisions::default();
        for service in services {
            let (mut scaler, mut balancer) =
                before.services.remove(&service.key).unwrap_or_default();
            let values = |metric: &Metric, read: fn(&Series, u64) -> series::Value<'_>| {
                Vec::from_iter(
                    service
                        .tasks
                        .iter()
                        .map(|(task, _)| read(&self.series[&(*task, metric.clone())], now_ms)),
                )
            };
            if let Some(rule) = &service.autoscale {
                let (to, text) = scaler.decide(
                    rule,
                    service,
                    &values(&rule.metric, Series::last_value),
                    now_ms,
                );
                decisions.view.scaling.insert(service.key.clone(), text);
                let change = ChangeKind::Autoscale {
                    service: service.key.clone(),
                    from: service.replicas,
                    to,
                };
                decisions
                    .changes
                    .extend((to != service.replicas).then_some(change));
            }
            if let Some(metric) = &service.balance {
                balancer.decide(
                    metric,
                    service,
                    &values(metric, Series::value),
                    &mut decisions,
                );
            }
            self.services
                .insert(service.key.clone(), (scaler, balancer));
        }
        decisions
    }
}

/// Returns a value for users, as a percentage if there is a whole.
fn value_text(metric: &Metric, value: f64, whole: Option<f64>) -> String {
    match (whole.or((*metric == Metric::Cpu).then_some(1.0)), metric) {
        (Some(whole), _) => format!("{:.0} %", value / whole * 100.0),
        (None, Metric::Memory) => format!("{:.0} MiB", value / f64::from(1 << 20)),
        (None, _) if value >= 1e9 || value > 0.0 && value < 0.01 => format!("{value:.1e}"),
        (None, _) => ((value * 100.0).round() / 100.0).to_string(),
    }
}
