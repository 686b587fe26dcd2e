//! Keeps the list of problems up to date, and decides when to check the nodes and proxies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::problems::{Kind, Observations, Problem, Subject, Survey};
use cluster::view::Waits;
use cluster::{ChangeKind, Presence, State, Timestamp};

use crate::limits::{CHECK_PAUSE_MS, CONFIRM_PAUSE_MS};
use crate::{Agenda, Controller, Input, notify};

/// The problems at one point in time, with what the next list needs to know about the past.
#[derive(Default)]
pub(crate) struct ProblemList {
    pub(crate) problems: Vec<Problem>,
    valid_until: Option<Timestamp>,
    has_checked_nodes: bool,
    has_checked_proxies: bool,
    /// The sources whose last fetch has succeeded.
    fetched_sources: BTreeSet<String>,
}

impl ProblemList {
    /// Returns whether the list would have a problem if it lasted. A new leader must first make its own observations.
    pub(crate) fn would_show(&self, problem: &Problem) -> bool {
        match (problem.kind, &problem.subject) {
            (Kind::NodeUnreachable | Kind::ClockWrong, _) => self.has_checked_nodes,
            (_, Subject::Route { .. } | Subject::Certificate { .. }) => self.has_checked_proxies,
            (_, Subject::Source { name, .. }) => self.fetched_sources.contains(name),
            _ => true,
        }
    }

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
        let has_answered = |node: &cluster::NodeId| observed.proxies.contains_key(node);
        let proxies = state.ready_proxies();
        let checks = observed.sources.iter();
        let fetched = checks.filter(|(_, check)| check.at_ms > 0 && check.error.is_empty());
        Self {
            problems,
            valid_until,
            has_checked_nodes: observed.has_checked_nodes || state.nodes.len() == 1,
            has_checked_proxies: !observed.proxies.is_empty() && proxies.keys().all(has_answered),
            fetched_sources: fetched.map(|(name, _)| name.clone()).collect(),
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
    /// Whether the revisions have been judged by its result. Older reports would be about other routes.
    is_judged: bool,
    known_node_problems: usize,
}

pub(super) enum Work {
    /// Asks the nodes and proxies. The result arrives in `observed`.
    Check,
    /// Does the same, but accepts recent answers of the nodes.
    CheckProxies,
    /// Records what their answers say about the routes of watched revisions.
    Record(Vec<ChangeKind>),
}

impl Controller for ProblemController {
    type Key = ();
    type Work = Work;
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
        if let Some(check) = self.last_check.as_mut().filter(|check| !check.is_judged) {
            check.is_judged = true;
            let changes = input.state.judge_routes(&self.observed.proxies, input.now);
            if !changes.is_empty() {
                return agenda.run((), Work::Record(changes));
            }
        }
        match self.next_check(input.state) {
            Some(due) if due <= input.uptime_ms => {
                self.last_check = Some(Check {
                    uptime_ms: input.uptime_ms,
                    is_judged: false,
                    known_node_problems: self.observed.node_checks.len(),
                });
                match input.state.watches_routes() {
                    true => agenda.run((), Work::CheckProxies),
                    false => agenda.run((), Work::Check),
                }
            }
            later => agenda.wake_by_uptime(later),
        }
    }

    fn record(&mut self, (): (), (): ()) {}
}

impl ProblemController {
    /// Returns the uptime at which the next check is due. Requests run their own, so these only serve notifications and
    /// the watch of a revision.
    fn next_check(&self, state: &State) -> Option<u64> {
        let watches_routes = state.watches_routes();
        // Firewalls, clocks and responses change without an event. A single machine without routes stays idle.
        let may_change = state.nodes.len() > 1 || !state.ready_proxies().is_empty();
        let notifies = (may_change || !self.observed.node_checks.is_empty())
            && !notify::receivers(state).is_empty();
        (watches_routes || notifies).then(|| match &self.last_check {
            None => 0,
            Some(last)
                if watches_routes
                    || last.known_node_problems != self.observed.node_checks.len() =>
            {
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
