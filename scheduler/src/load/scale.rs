//! How many replicas does a service need? Enough that their mean value is at most the target.

use cluster::compose_spec::Autoscale;

use super::series::Value;
use super::{Watched, value_text};

/// The excess over the target that adds no replica. It keeps a load at the boundary of two numbers from flapping.
const TOLERANCE: f64 = 1.1;

#[derive(Debug, Default)]
pub(super) struct Scaler {
    /// The rule and the number of replicas that the other fields refer to.
    basis: Option<(Autoscale, u32)>,
    /// The need of the last round, in replicas.
    last: f64,
    /// Since when fewer replicas would have been enough, and the most that were needed since.
    low: Option<(u64, u32)>,
}

impl Scaler {
    /// Returns the number of replicas, and the reason.
    pub(super) fn decide(
        &mut self,
        rule: &Autoscale,
        service: &Watched,
        values: &[Value<'_>],
        now_ms: u64,
    ) -> (u32, String) {
        let replicas = service.replicas;
        let basis = Some((rule.clone(), replicas));
        if self.basis != basis {
            *self = Self {
                basis,
                ..Self::default()
            };
        }
        // A replica without a value counts as idle, so those that are starting cause no further growth.
        let (sum, known) = (
            values.iter().flatten().sum::<f64>(),
            values.iter().flatten().count(),
        );
        let need = sum / rule.target;
        let count = |need: f64| ((need - 1e-9).ceil() as u32).clamp(rule.min, rule.max);
        // A single round can be a spike.
        let lasting = need.min(std::mem::replace(&mut self.last, need));
        let missing = values.iter().find_map(|value| value.err());
        let is_complete = service.is_steady && missing.is_none() && known > 0;
        let mut to = if lasting > f64::from(replicas) * TOLERANCE {
            count(lasting)
        } else {
            replicas
        };
        let mut outlook = String::new();
        if is_complete && count(need) < replicas && !service.is_in_maintenance {
            let (since, peak) = self.low.get_or_insert((now_ms, 0));
            *peak = count(need).max(*peak);
            match (*since + rule.shrink_after_ms).saturating_sub(now_ms) {
                0 => to = *peak,
                left => {
                    outlook = format!(
                        "; shrinks to {peak} in {}",
                        cluster::age(left.div_ceil(1000))
                    )
                }
            }
        } else {
            self.low = None;
            if let Some(problem) = missing {
                outlook = format!("; a value is missing: {problem}");
            } else if need > f64::from(rule.max) && replicas == rule.max {
                outlook = "; this is the maximum".to_owned();
            } else if service.is_in_maintenance {
                outlook = "; does not shrink in maintenance mode".to_owned();
            }
        }
        let text = |value| value_text(&rule.metric, value, rule.whole);
        let mean = if known == 0 {
            "unknown".to_owned()
        } else {
            text(sum / known as f64)
        };
        let plural = if replicas == 1 { "" } else { "s" };
        (
            to,
            format!(
                "{replicas} replica{plural}: {} is {mean}, the target {}{outlook}",
                rule.metric,
                text(rule.target)
            ),
        )
    }
}
