//! Runs the engine of each node: the core of its agent, with a simulated machine and clock.

use std::collections::BTreeMap;

use agent::core::{Action, ActionId, AgentCore, Failure, FailureKind, Input, Output, Update};
use cluster::Timestamp;
use cluster::feed::Received;
use cluster::view::Assignments;
use manager::core::Report;

use crate::check::check_final_exits;
use crate::machine::Machine;
use crate::sabotage::{self, Sabotage};
use crate::sessions::Uplink;
use crate::world::{World, node_of};

#[derive(Default)]
pub(crate) struct AgentHost {
    pub(crate) core: Option<AgentCore>,
    /// The number of stops. Events from before a stop are ignored.
    pub(crate) stops: u64,
    pub(crate) machine: Machine,
    pub(crate) store: cluster::Store,
    /// The error of the machine's clock when the engine started. Later jumps do not affect its timers.
    clock_error_ms: i64,
    /// Until when the machine has no network.
    pub(crate) offline_until: Timestamp,
    pub(crate) uplink: Uplink,
    /// Actions that are not done yet.
    pending: BTreeMap<ActionId, Action>,
    /// The assignments on the disk of the agent.
    stored: Option<Assignments>,
    wake: Option<Timestamp>,
    /// The last plan that the engine has given to its proxy.
    pub(crate) routes: std::sync::Arc<agent::core::RoutePlan>,
}

impl World {
    /// Returns the time of day according to the manager of an engine.
    pub(crate) fn clock(&self, host: usize) -> Timestamp {
        let now = self.steady_clock(host);
        let core = self
            .managers
            .get(host)
            .and_then(|manager| manager.core.as_ref());
        core.map_or(now, |core| core.time_of_day(now))
    }

    /// Tells a running engine that the clock of its machine was set.
    pub(crate) fn announce_clock(&mut self, host: usize) {
        let agent = &self.agents[host];
        let offset = cluster::ClockOffset(agent.machine.clock_error_ms - agent.clock_error_ms);
        self.step_agent(host, Input::ClockSet(offset));
        if host < self.managers.len() {
            self.step_manager(host, manager::core::Input::ClockSet(offset));
        }
    }

    /// Returns the time for the timers of an engine.
    pub(crate) fn steady_clock(&self, host: usize) -> Timestamp {
        Timestamp(
            self.now
                .0
                .saturating_add_signed(self.agents[host].clock_error_ms),
        )
    }

    pub(crate) fn start_engine(&mut self, host: usize) {
        let agent = &mut self.agents[host];
        if agent.core.is_some() {
            return;
        }
        agent.core = Some(AgentCore::new(node_of(host)));
        agent.clock_error_ms = agent.machine.clock_error_ms;
        let inventory = agent.machine.inventory();
        let stored = agent
            .stored
            .clone()
            .filter(|_| !self.faults || self.rng.percent(70));
        self.step_agent(host, Input::Found(Box::new(inventory)));
        if let Some(assignments) = stored {
            self.step_agent(
                host,
                Input::Assigned(Box::new(Update::Remembered(assignments))),
            );
        }
        if host < self.managers.len() {
            self.tick(host);
        }
        self.start_uplink(host);
    }

    /// Kills an engine, and starts it again within this time. Each of its pending actions may or may not have happened.
    pub(crate) fn kill_engine(&mut self, host: usize, ms: u64) {
        let agent = &mut self.agents[host];
        if agent.core.take().is_none() {
            return;
        }
        agent.stops += 1;
        (agent.wake, agent.routes) = Default::default();
        agent.machine.watchers.clear();
        for (id, action) in std::mem::take(&mut agent.pending) {
            let waits = matches!(
                action,
                Action::Watch(_)
                    | Action::WatchProxy(_)
                    | Action::WatchDashboard(_)
                    | Action::RunCheck(..)
                    | Action::Probe(..)
            );
            if self.rng.percent(50) && !waits {
                let _ = agent.machine.perform(id, &action, self.now, &mut self.rng);
            }
        }
        if self.checks.must_stay && self.has(Sabotage::ContainersNeedEngine) {
            self.agents[host].machine.reboot(self.now);
        }
        self.follow_machine(host);
        self.break_session(host, 200);
        self.stop_manager(host);
        self.within(ms, move |world| world.start_engine(host));
    }

    /// Lets an event happen later, unless the engine is killed before.
    pub(crate) fn later_in_engine(
        &mut self,
        host: usize,
        ms: u64,
        event: impl FnOnce(&mut Self) + 'static,
    ) {
        let stops = self.agents[host].stops;
        self.later(ms, move |world| {
            if world.agents[host].stops == stops {
                event(world);
            }
        });
    }

    pub(crate) fn assign(&mut self, host: usize, mut update: Received) {
        let version = match &update {
            Received::Complete(all) => all.version,
            Received::Delta(delta) => delta.version,
        };
        if version > self.checks.version {
            self.require(Err(format!(
                "host {host} has got a version that is not committed"
            )));
        }
        sabotage::corrupt_assignments(&mut update, self.setup.sabotage);
        match (update.clone(), &mut self.agents[host].stored) {
            (Received::Complete(all), stored) => *stored = Some(all),
            // If the delta does not fit, the agent itself requests all assignments.
            (Received::Delta(delta), Some(stored)) => _ = stored.apply_delta(delta),
            (Received::Delta(_), None) => {}
        }
        self.step_agent(host, Input::Assigned(Box::new(update.into())));
    }

    pub(crate) fn step_agent(&mut self, host: usize, input: Input) {
        let now = self.steady_clock(host);
        let Some(core) = &mut self.agents[host].core else {
            return;
        };
        for output in core.step(input, now) {
            match output {
                Output::Do(id, action) => {
                    self.agents[host].pending.insert(id, action);
                    // During faults, one action in twenty is slow, as on a busy machine.
                    let longest = if self.faults && self.rng.percent(5) {
                        2_000
                    } else {
                        40
                    };
                    let ms = self.rng.range(0, longest);
                    self.later_in_engine(host, ms, move |world| world.finish_action(host, id));
                }
                Output::Report(report) => {
                    if let Some(assigned) = &self.agents[host].stored {
                        self.require(check_final_exits(assigned, &report));
                    }
                    self.send_report(host, report);
                }
                Output::WakeAt(at) => {
                    self.agents[host].wake = Some(at);
                    self.later_in_engine(host, at.ms_since(now), move |world| {
                        if world.agents[host]
                            .wake
                            .take_if(|wake| *wake == at)
                            .is_some()
                        {
                            world.step_agent(host, Input::Wake);
                        }
                    });
                }
                Output::Resync => self.send_report(
                    host,
                    Report {
                        resync: true,
                        ..Report::default()
                    },
                ),
                Output::Routes(plan) => self.agents[host].routes = plan,
                // The simulation has no DNS.
                Output::Zone(..) | Output::View(..) => {}
            }
        }
    }

    fn finish_action(&mut self, host: usize, id: ActionId) {
        let action = self.agents[host]
            .pending
            .remove(&id)
            .expect("each action ends once");
        self.log(format_args!("n{}: {action}", host + 1));
        // Waiting for an exit cannot fail.
        let result = if self.faults
            && !matches!(
                action,
                Action::Watch(_) | Action::WatchProxy(_) | Action::WatchDashboard(_)
            )
            && self.rng.percent(3)
        {
            Some(Err(Failure {
                message: format!("cannot {action}: chance"),
                kind: FailureKind::Transient,
            }))
        } else {
            let skipped = sabotage::skipped_action(&action, self.setup.sabotage);
            skipped.map(Ok).or_else(|| {
                self.agents[host]
                    .machine
                    .perform(id, &action, self.now, &mut self.rng)
            })
        };
        self.follow_machine(host);
        if let Some(result) = result {
            self.step_agent(host, Input::Done(id, result));
        }
    }

    /// Checks a machine that may have changed, and moves the planned exits of its containers into the queue.
    pub(crate) fn follow_machine(&mut self, host: usize) {
        if !self.has(Sabotage::EndlessLeases) && self.agents[host].machine.enforce_lease(self.now) {
            self.occurred.insert("a lease ends");
        }
        self.check_machine(host);
        for exit in std::mem::take(&mut self.agents[host].machine.planned_exits) {
            self.later(exit.after_ms, move |world| {
                let watcher = world.agents[host].machine.exit_run(exit, world.now);
                world.check_machine(host);
                if let Some((id, outcome)) = watcher {
                    world.step_agent(host, Input::Done(id, Ok(outcome)));
                }
            });
        }
    }
}
