//! Shares the new connections among replicas. More go to those with a lower value.
//!
//! A replica's value often depends on its share, so shares in proportion to the last values would swing. Instead, each round
//! moves a weight a little. With values that stay the same, weights approach `value ^ -(GAIN / LEAK)`.

use std::collections::BTreeMap;

use cluster::TaskId;
use cluster::compose_spec::Metric;
use cluster::load::TOP_WEIGHT;

use super::series::Value;
use super::{Decisions, Watched, value_text};

/// How strongly the values of one round move the logarithms of the weights.
const GAIN: f64 = 0.3;
/// The part of the way back to equal weights in each round.
const LEAK: f64 = 0.1;
/// The part of the mean that is added to all values, so that the difference between 0 and 1 is finite.
const SOFTENING: f64 = 0.25;

/// The logarithm of each task's weight. The highest is 0.
#[derive(Debug, Default)]
pub(super) struct Balancer(BTreeMap<TaskId, f64>);

impl Balancer {
    /// Adds the weights of a service's tasks to the decisions. A task without one gets an equal share.
    pub(super) fn decide(
        &mut self,
        metric: &Metric,
        service: &Watched,
        values: &[Value<'_>],
        decisions: &mut Decisions,
    ) {
        let tasks = || service.tasks.iter().map(|(task, _)| *task).zip(values);
        let known = Vec::from_iter(tasks().filter_map(|(task, value)| Some((task, value.ok()?))));
        // Small counts, such as those of requests in progress, differ by chance.
        let least = if known.iter().all(|(_, value)| value.fract() == 0.0) {
            0.5
        } else {
            f64::MIN_POSITIVE
        };
        let soft = (mean(known.iter().map(|(_, value)| *value)) * SOFTENING).max(least);
        let before = |task| {
            self.0
                .get(task)
                .copied()
                .unwrap_or_else(|| mean(self.0.values().copied()))
        };
        let moved = Vec::from_iter(known.iter().map(|(task, value)| {
            (
                *task,
                before(task) * (1.0 - LEAK) - GAIN * (value / soft).ln_1p(),
            )
        }));
        let top = moved.iter().map(|(_, log)| *log).fold(f64::MIN, f64::max);
        let top_weight = f64::from(TOP_WEIGHT);
        self.0 = moved
            .into_iter()
            .map(|(task, log)| (task, (log - top).max(-top_weight.ln())))
            .collect();
        let weights = BTreeMap::from_iter(
            self.0
                .iter()
                .map(|(task, log)| (*task, (log.exp() * top_weight).round() as u8)),
        );
        let whole = mean(weights.values().copied().map(f64::from)) * values.len() as f64;
        for (task, value) in tasks() {
            let text = match value {
                Ok(value) => format!(
                    "gets {:.0} % of new connections: {metric} is {}",
                    f64::from(weights[&task]) / whole * 100.0,
                    value_text(metric, *value, None)
                ),
                Err(problem) => format!("gets an equal share of new connections: {problem}"),
            };
            decisions.view.shares.insert(task, text);
        }
        decisions.weights.extend(weights);
    }
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len().max(1) as f64;
    values.sum::<f64>() / count
}
