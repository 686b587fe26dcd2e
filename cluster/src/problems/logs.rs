//! The output that does not reach a log collector. It is a problem whatever has become of its container.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kind, Problem, Subject, Survey};
use crate::limits::REPORTED_USERS;
use crate::{ServiceKey, State, Timestamp};

/// Milliseconds for which lost lines are a problem.
const LOSS_PROBLEM_MS: u64 = 3_600_000;

/// The lines of a service that a node may have failed to forward.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLoss {
    pub service: ServiceKey,
    lines: u64,
    /// The reason for the latest loss.
    pub(crate) reason: String,
    first_at: Timestamp,
    latest_at: Timestamp,
}

impl LogLoss {
    /// Creates the report of a single loss.
    #[must_use]
    pub fn new(service: ServiceKey, lines: u64, reason: String, at: Timestamp) -> Self {
        Self {
            service,
            lines,
            reason,
            first_at: at,
            latest_at: at,
        }
    }

    /// Adds the loss to a list that has one entry for each service, the latest first.
    pub fn add_to(mut self, list: &mut Vec<Self>) {
        if let Some(index) = list.iter().position(|loss| loss.service == self.service) {
            self.include(&list.remove(index));
        }
        list.insert(0, self);
        list.truncate(REPORTED_USERS);
    }

    /// Returns when the loss is no longer a problem.
    #[must_use]
    pub fn expires_at(&self, now: Timestamp) -> Timestamp {
        self.latest_at.end_after(LOSS_PROBLEM_MS, now)
    }

    fn include(&mut self, other: &Self) {
        self.lines = self.lines.saturating_add(other.lines);
        self.first_at = self.first_at.min(other.first_at);
    }
}

impl Survey {
    /// Checks for lines that wait for a collector, or that were lost recently.
    pub(super) fn check_logs(&mut self, state: &State) {
        let mut faults = BTreeMap::<&ServiceKey, (Timestamp, String)>::new();
        for task in state.tasks.values() {
            if let Some(reason) = task.status.warnings.log.as_deref()
                && state.is_up(task.node)
            {
                faults.insert(&task.service, (task.status.at, reason.to_owned()));
            }
        }
        let mut losses = BTreeMap::<&ServiceKey, LogLoss>::new();
        for loss in state.stores.values().flat_map(|store| &store.log_losses) {
            if !self.has_passed(loss.expires_at(self.now)) {
                let sum = losses.entry(&loss.service);
                sum.and_modify(|sum| sum.include(loss))
                    .or_insert_with(|| loss.clone());
            }
        }
        for (key, loss) in losses {
            let noun = if loss.lines == 1 { "line" } else { "lines" };
            let text = format!("{} {noun} may have been lost: {}", loss.lines, loss.reason);
            let fault = match faults.remove(key) {
                Some((since, outage)) => (since.min(loss.first_at), format!("{outage}; {text}")),
                None => (loss.first_at, text),
            };
            faults.insert(key, fault);
        }
        for (key, (since, detail)) in faults {
            let is_named = !key.stack.is_standalone() && !key.stack.is_system();
            let name = match is_named {
                true => key.to_string(),
                false => key.describe(),
            };
            let service = state.service(key).filter(|_| is_named);
            let hint = match service.is_some_and(|service| service.spec.one_off.is_none()) {
                true => format!("see `orc -p {} why {}`", key.stack, key.service),
                false => "see `orc engine logs`".to_owned(),
            };
            let subject = Subject::Service { key: key.clone() };
            let message = format!("{name} cannot forward all of its logs");
            let mut problem = Problem::new(Kind::LogsNotForwarded, subject, since, message);
            problem.detail = detail;
            self.add(problem.hint(hint));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn losses_add_up_and_last_for_an_hour_without_their_service() {
        let mut state = State::default();
        for (node, lines, at) in [(1, 1, 1_000), (1, 2, 5_000), (2, 4, 2_000)] {
            let service = "shop/web".parse().unwrap();
            let store = state.stores.entry(NodeId(node)).or_default();
            LogLoss::new(service, lines, "full".to_owned(), Timestamp(at))
                .add_to(&mut store.log_losses);
        }
        let details = |ms| {
            let problems = Survey::run(Timestamp(ms), |survey| survey.check_logs(&state));
            Vec::from_iter(problems.into_iter().map(|problem| problem.detail))
        };
        assert_eq!(details(5_000), ["7 lines may have been lost: full"]);
        assert_eq!(details(3_604_999), ["3 lines may have been lost: full"]);
        assert!(details(3_605_000).is_empty());
    }
}
