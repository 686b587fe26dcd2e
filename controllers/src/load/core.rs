//! Alternates between measuring the load and applying what `scheduler::load` decides from it.

use cluster::load::{LoadView, PERIOD_MS, Readings, Weights};
use cluster::{ChangeKind, NodeId};
use scheduler::load::{Follower, Watched};

use crate::{Agenda, Controller, Input};

pub(super) enum Work {
    /// Collects readings, and renews the weights, which nodes drop when the leader is silent.
    Measure {
        services: Vec<Watched>,
        nodes: Vec<NodeId>,
        weights: Weights,
        uptime_ms: u64,
    },
    Apply {
        changes: Vec<ChangeKind>,
        nodes: Vec<NodeId>,
        new_weights: Option<Weights>,
    },
    /// Closes the connections to the nodes, which resets their weights.
    Disconnect,
}

#[derive(Default)]
pub(super) struct LoadController {
    follower: Follower,
    weights: Weights,
    pub(super) view: LoadView,
    /// Readings that await a decision.
    readings: Option<Readings>,
    /// The uptime at which the next round begins; `None` while no service follows its load.
    next_round: Option<u64>,
}

impl Controller for LoadController {
    type Key = ();
    type Work = Work;
    type Answer = Option<Readings>;

    const PAUSE_MS: u64 = PERIOD_MS;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        if !agenda.running().is_empty() {
            return agenda.keep(|()| true);
        }
        if self.next_round.is_some_and(|round| round > input.uptime_ms) {
            return agenda.wake_by_uptime(self.next_round);
        }
        let state = input.state;
        let services = Watched::all(state);
        if services.is_empty() {
            if self.next_round.is_some() {
                *self = Self::default();
                agenda.run((), Work::Disconnect);
            }
            return;
        }
        let nodes = Vec::from_iter(
            state
                .nodes
                .keys()
                .copied()
                .filter(|node| state.is_up(*node)),
        );
        let Some(readings) = self.readings.take() else {
            self.next_round = Some(input.uptime_ms);
            return agenda.run(
                (),
                Work::Measure {
                    services,
                    nodes,
                    weights: self.weights.clone(),
                    uptime_ms: input.uptime_ms,
                },
            );
        };
        let decisions = self.follower.decide(&services, readings, input.uptime_ms);
        let new_weights = (decisions.weights != self.weights).then(|| decisions.weights.clone());
        self.weights = decisions.weights;
        self.view = decisions.view;
        // Nodes sample for their other consumers at these moments too.
        self.next_round = Some(input.uptime_ms + PERIOD_MS - input.now.0 % PERIOD_MS);
        agenda.run(
            (),
            Work::Apply {
                changes: decisions.changes,
                nodes,
                new_weights,
            },
        );
    }

    fn record(&mut self, (): (), readings: Option<Readings>) {
        self.readings = readings;
    }
}
