//! Keeps the list of problems up to date, and decides when to check the nodes and proxies.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::problems::{Kind, Observations, Problem, Survey};
use cluster::view::Waits;
use cluster::{Presence, State, Timestamp, Version};

use crate::limits::{CHECK_PAUSE_MS, CONFIRM_PAUSE_MS};
use crate::{Agenda, Controller, Input, notify};

/// The problems at one point in time, with what the next list needs to know about the past.
#[derive(Default)]
pub(crate) struct ProblemList {
    pub(crate) problems: Vec<Problem>,
    valid_until: Option<Timestamp>,
}

impl ProblemList {
    /// Returns the list that follows this one. A problem that continues keeps its start time.
    pub(crate) fn next(
        &self,
        state: &State,
        waits: &Waits,
        observed: &Observations,
        now: Timestamp,
    ) -> Self {
        let mut survey = Survey::at(now);
        survey.check_state(state, waits, observed);
        // Finding the needed images reads every revision, so it is only done after a fetch has failed.
        let mut images = state
            .stores
            .values()
            .flat_map(|store| store.images.values());
        if images.any(|image| matches!(image, Presence::Failed(_))) {
            for problem in scheduler::Images::of(state).problems(now) {
                survey.add(problem);
            }
        }
        let valid_until = survey.valid_until();
        let mut problems = survey.finish();
        let start_times = BTreeMap::from_iter(
            self.problems
                .iter()
                .map(|known| ((known.kind, &known.subject), known.since)),
        );
        for problem in &mut problems {
            if let Some(since) = start_times.get(&(problem.kind, &problem.subject)) {
                problem.since = *since;
            }
        }
        Self {
            problems,
            valid_until,
        }
    }
}

#[derive(Default)]
pub(super) struct ProblemController {
    pub(super) observed: Observations,
    pub(super) list: Arc<ProblemList>,
    last_check: Option<Check>,
}

/// The circumstances in which a check of the nodes and proxies began.
struct Check {
    uptime_ms: u64,
    state_version: Version,
    known_node_problems: usize,
}

impl Controller for ProblemController {
    type Key = ();
    /// The only work is a check, whose result arrives in `observed`.
    type Work = ();
    type Answer = ();

    const PAUSE_MS: u64 = 500;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        self.list = Arc::new(
            self.list
                .next(input.state, input.waits, &self.observed, input.now),
        );
        agenda.wake_by(self.list.valid_until);
        if !agenda.running().is_empty() {
            return agenda.keep(|()| true);
        }
        match self.next_check(input.state) {
            Some(due) if due <= input.uptime_ms => {
                self.last_check = Some(Check {
                    uptime_ms: input.uptime_ms,
                    state_version: input.state.index,
                    known_node_problems: self.observed.node_checks.len(),
                });
                agenda.run((), ());
            }
            later => agenda.wake_by_uptime(later),
        }
    }

    fn record(&mut self, (): (), (): ()) {}
}

impl ProblemController {
    /// Returns the uptime at which the next check is due. Requests run their own, so these only serve notifications.
    fn next_check(&self, state: &State) -> Option<u64> {
        let last = self.last_check.as_ref();
        let has_open_problem = !self.observed.node_checks.is_empty()
            || self
                .list
                .problems
                .iter()
                .any(|problem| problem.kind == Kind::RouteBroken);
        // Firewalls and clocks change without an event. A single machine has neither to compare, and stays idle.
        let may_have_changed = state.nodes.len() > 1
            || !state.ready_proxies().is_empty()
                && last.is_none_or(|last| last.state_version != state.index);
        let is_needed =
            (has_open_problem || may_have_changed) && !notify::receivers(state).is_empty();
        is_needed.then(|| match last {
            None => 0,
            Some(last) if last.known_node_problems != self.observed.node_checks.len() => {
                last.uptime_ms + CONFIRM_PAUSE_MS
            }
            Some(last) => last.uptime_ms + check_pause_ms(state),
        })
    }
}

/// Each check connects to all nodes, so large clusters wait longer.
pub(super) fn check_pause_ms(state: &State) -> u64 {
    CHECK_PAUSE_MS * state.nodes.len().div_ceil(100).max(1) as u64
}
