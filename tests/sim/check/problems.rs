//! Checks the list of problems in both directions: a service that stays unavailable has one, and a healed cluster has none.

use std::collections::BTreeMap;

use cluster::problems::{Kind, Observations, Problem, Subject, Survey};
use cluster::{ServiceKey, State, Task};

use super::Violation;
use crate::sabotage::Sabotage;
use crate::world::{World, host_of};

/// The number of checks in a row, about one a second, in which the leader may not have heard of an outage yet.
const PATIENCE: u32 = 10;
/// The outages after which a node is flapping, according to the manual.
const FLAPPING_OUTAGES: usize = 3;

#[derive(Default)]
pub(crate) struct ProblemChecks {
    /// The services without a running container and without a problem, with the number of checks that found them so.
    unlisted: BTreeMap<ServiceKey, u32>,
    /// The problems that [`Sabotage::StickyProblems`] keeps.
    stale: Vec<Problem>,
}

impl World {
    /// Returns the list that the leader would serve.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let Some((host, core)) = self
            .leader()
            .filter(|_| !self.has(Sabotage::HiddenProblems))
        else {
            return Vec::new();
        };
        let checks = &self.checks.problems;
        let observed = Observations {
            proxies: self.proxy_reports(),
            ..Observations::default()
        };
        let mut problems = Survey::run(self.clock(host), |survey| {
            survey.check_state(core.state(), core.waits(), &observed)
        });
        problems.extend(checks.stale.iter().cloned());
        if self.has(Sabotage::AllNodesFlap) {
            for node in core.state().nodes.values() {
                let name = node.name().to_owned();
                let message = format!("{name} is flapping");
                let subject = Subject::Node { name };
                problems.push(Problem::new(Kind::NodeFlapping, subject, self.now, message));
            }
        }
        problems
    }

    /// Compares the list with the containers that really run.
    pub(crate) fn check_outages_are_listed(&mut self) -> Result<(), Violation> {
        let problems = self.problems();
        let Ok(state) = self.leader_state() else {
            return Ok(());
        };
        let mut next = ProblemChecks::default();
        let works = |task: &Task| {
            task.has_completed()
                || self.agents[host_of(task.node.0)]
                    .machine
                    .is_running(task.id)
        };
        for (key, service) in state.services() {
            let is_wanted =
                service.spec.one_off.is_none() && service.started_slots().next().is_some();
            if !is_wanted
                || state.tasks_of(&key).any(works)
                || problems.iter().any(|problem| covers(problem, &key, state))
            {
                continue;
            }
            let count = self
                .checks
                .problems
                .unlisted
                .get(&key)
                .map_or(1, |count| count + 1);
            if count > PATIENCE {
                return Err(format!("{key} stays unavailable without a problem"));
            }
            next.unlisted.insert(key, count);
        }
        if self.has(Sabotage::StickyProblems) {
            next.stale = problems;
        }
        self.checks.problems = next;
        Ok(())
    }

    /// Only the nodes that stay broken may be listed, the votes of managers that were demoted, and the nodes that have
    /// really had several outages. `check_stacks` verifies that exactly the broken nodes are down.
    pub(crate) fn check_no_problems(&mut self) -> Result<(), String> {
        self.check_stacks()?;
        let nodes = self.leader_state()?.nodes.values();
        let flapping = nodes
            .filter(|node| self.checks.outages.count_of(host_of(node.id.0)) >= FLAPPING_OUTAGES);
        let flapping = Vec::from_iter(flapping.map(|node| node.name().to_owned()));
        let is_allowed = |problem: &Problem| match problem.kind {
            Kind::NodeFlapping => flapping.contains(&problem.subject.to_string()),
            kind => matches!(kind, Kind::NodeDown | Kind::VotersLost),
        };
        match self.problems().iter().find(|problem| !is_allowed(problem)) {
            Some(problem) => Err(format!("a healed cluster has a problem: {problem}")),
            None => Ok(()),
        }
    }
}

fn covers(problem: &Problem, service: &ServiceKey, state: &State) -> bool {
    match &problem.subject {
        Subject::Service { key } => key == service,
        // The leader cannot know more while the node is silent.
        Subject::Node { name } => {
            problem.kind == Kind::NodeSilent
                && state
                    .tasks_of(service)
                    .any(|task| state.name_of_node(task.node) == Some(name))
        }
        _ => false,
    }
}
