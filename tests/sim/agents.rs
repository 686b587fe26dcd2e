//! Runs the core of an agent with a simulated machine and connection.

use std::collections::BTreeMap;

use agent::core::{Action, ActionId, AgentCore, Input, Output, Update};
use cluster::feed::{Reader, Received};
use cluster::view::Assignments;
use cluster::{Gate, NodeDescription, NodeId, Timestamp};
use manager::core::{AssignmentsMessage, Report, SessionId};

use crate::machine::Machine;
use crate::world::{Event, Sabotage, World};

/// The longest time that a message is in transit.
const NETWORK_MS: u64 = 20;

pub(crate) struct AgentHost {
    pub(crate) node: NodeId,
    pub(crate) core: Option<AgentCore>,
    /// The number of starts. Events for an earlier start are ignored.
    pub(crate) incarnation: u64,
    pub(crate) machine: Machine,
    /// Actions that are not done yet.
    pub(crate) pending: BTreeMap<ActionId, Action>,
    pub(crate) session: Option<SessionId>,
    /// A broken session. Its messages are lost, even if an end has not noticed yet.
    broken_session: Option<SessionId>,
    /// Whether the network of the machine is down.
    pub(crate) is_partitioned: bool,
    reports: u64,
    reader: Reader,
    /// The arrival times of the last message to the manager and to the agent. Messages stay in
    /// order.
    arrives: [Timestamp; 2],
    /// The assignments on the disk of the agent.
    stored: Option<Assignments>,
    wake: Option<Timestamp>,
}

impl AgentHost {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            core: None,
            incarnation: 0,
            machine: Machine::default(),
            pending: BTreeMap::new(),
            session: None,
            broken_session: None,
            is_partitioned: false,
            reports: 0,
            reader: Reader::default(),
            arrives: [Timestamp(0); 2],
            stored: None,
            wake: None,
        }
    }

    /// Marks the session as broken, so that its messages are lost.
    pub(crate) fn set_broken_session(&mut self, session: SessionId) {
        self.broken_session = Some(session);
    }
}

impl World {
    pub(crate) fn start_agent(&mut self, agent: usize) {
        if self.agents[agent].core.is_some() {
            return;
        }
        let has_stored = self.rng.percent(70);
        let host = &mut self.agents[agent];
        host.incarnation += 1;
        host.core = Some(AgentCore::new(host.node));
        let inventory = host.machine.inventory();
        let stored = host.stored.clone().filter(|_| has_stored);
        self.step_agent(agent, Input::Found(Box::new(inventory)));
        if let Some(assignments) = stored {
            self.step_agent(
                agent,
                Input::Assigned(Box::new(Update::Remembered(assignments))),
            );
        }
        self.connect_soon(agent);
    }

    /// Kills the agent. Each of its pending actions may or may not have happened.
    pub(crate) fn kill_agent(&mut self, agent: usize) {
        let host = &mut self.agents[agent];
        if host.core.take().is_none() {
            return;
        }
        host.wake = None;
        host.machine.watchers.clear();
        for (id, action) in std::mem::take(&mut host.pending) {
            let waits = matches!(
                action,
                Action::Watch(_) | Action::RunCheck(..) | Action::Probe(..)
            );
            if self.rng.percent(50) && !waits {
                let _ = self.agents[agent]
                    .machine
                    .perform(id, &action, self.now, &mut self.rng);
            }
        }
        self.schedule_exits(agent);
        self.drop_session(agent);
        let after = self.rng.range(10, 3_000);
        self.later(after, Event::AgentStarts { agent });
    }

    /// Closes the session on the agent's side. The manager notices a little later.
    pub(crate) fn drop_session(&mut self, agent: usize) {
        if let Some(session) = self.agents[agent].session.take() {
            let after = self.rng.range(0, 200);
            self.later(after, Event::SessionLost { session });
        }
    }

    fn connect_soon(&mut self, agent: usize) {
        let incarnation = self.agents[agent].incarnation;
        let after = self.rng.range(20, 600);
        self.later(after, Event::Connects { agent, incarnation });
    }

    pub(crate) fn connect(&mut self, agent: usize, incarnation: u64) {
        let host = &mut self.agents[agent];
        if host.incarnation != incarnation || host.core.is_none() || host.session.is_some() {
            return;
        }
        if host.is_partitioned || self.manager.core.is_none() {
            return self.connect_soon(agent);
        }
        self.manager.sessions += 1;
        let session = SessionId(self.manager.sessions);
        host.session = Some(session);
        host.reports = 0;
        host.reader = Reader::default();
        host.arrives = [self.now; 2];
        let node = host.node;
        self.step_manager(manager::core::Input::SessionOpened { session, node });
        let description = NodeDescription {
            name: format!("node{node}"),
            cpu_nanos: 4_000_000_000,
            memory_bytes: 8 << 30,
            os: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            ..NodeDescription::default()
        };
        self.send_report(
            agent,
            Report {
                description: Some(description),
                ..Report::default()
            },
        );
    }

    pub(crate) fn session_broken(&mut self, agent: usize, session: SessionId) {
        let host = &mut self.agents[agent];
        if host.session == Some(session) {
            host.session = None;
            self.connect_soon(agent);
        }
    }

    /// Returns whether messages of the session still arrive.
    pub(crate) fn reaches(&self, agent: usize, session: SessionId) -> bool {
        let host = &self.agents[agent];
        host.session == Some(session) && host.broken_session != Some(session) && host.core.is_some()
    }

    fn arrival(&mut self, agent: usize, direction: usize) -> Timestamp {
        let delay = self.rng.range(0, NETWORK_MS);
        let arrives = &mut self.agents[agent].arrives[direction];
        *arrives = (*arrives).max(self.now.plus_ms(delay));
        *arrives
    }

    fn send_report(&mut self, agent: usize, mut report: Report) {
        let Some(session) = self.agents[agent].session else {
            return;
        };
        self.agents[agent].reports += 1;
        report.sequence = self.agents[agent].reports;
        let at = self.arrival(agent, 0);
        self.at(
            at,
            Event::ToManager {
                agent,
                session,
                report: Box::new(report),
            },
        );
    }

    pub(crate) fn send_assignments(&mut self, session: SessionId, message: AssignmentsMessage) {
        let Some(agent) = self
            .agents
            .iter()
            .position(|agent| agent.session == Some(session))
        else {
            return;
        };
        let at = self.arrival(agent, 1);
        self.at(
            at,
            Event::ToAgent {
                agent,
                session,
                message: Box::new(message),
            },
        );
    }

    pub(crate) fn deliver_assignments(&mut self, agent: usize, message: AssignmentsMessage) {
        let host = &mut self.agents[agent];
        if message.parts.is_empty() {
            return;
        }
        let mut update = host
            .reader
            .read(&message.parts.concat())
            .expect("a session loses no message");
        if let Some(sabotage) = self.sabotage {
            corrupt(&mut update, sabotage);
        }
        match (update.clone(), &mut host.stored) {
            (Received::Complete(all), stored) => *stored = Some(all),
            // If the delta does not fit, the agent itself requests all assignments.
            (Received::Delta(delta), Some(stored)) => _ = stored.apply_delta(delta),
            (Received::Delta(_), None) => {}
        }
        self.step_agent(agent, Input::Assigned(Box::new(update.into())));
    }

    pub(crate) fn wake_agent(&mut self, agent: usize, incarnation: u64, at: Timestamp) {
        let host = &mut self.agents[agent];
        if host.incarnation == incarnation && host.wake == Some(at) {
            host.wake = None;
            self.step_agent(agent, Input::Wake);
        }
    }

    pub(crate) fn step_agent(&mut self, agent: usize, input: Input) {
        let now = self.now;
        let Some(core) = &mut self.agents[agent].core else {
            return;
        };
        for output in core.step(input, now) {
            self.handle_agent_output(agent, output);
        }
    }

    fn handle_agent_output(&mut self, agent: usize, output: Output) {
        let incarnation = self.agents[agent].incarnation;
        match output {
            Output::Do(id, action) => {
                self.agents[agent].pending.insert(id, action.clone());
                // One action in twenty is slow, as on a busy machine.
                let longest = if self.rng.percent(5) { 2_000 } else { 40 };
                let took = self.rng.range(0, longest);
                let fails = self.faults && may_fail(&action) && self.rng.percent(3);
                self.later(
                    took,
                    Event::ActionDone {
                        agent,
                        incarnation,
                        id,
                        action: Box::new(action),
                        fails,
                    },
                );
            }
            Output::Report(report) => self.send_report(agent, report),
            Output::WakeAt(at) => {
                self.agents[agent].wake = Some(at);
                self.at(
                    at,
                    Event::AgentWakes {
                        agent,
                        incarnation,
                        at,
                    },
                );
            }
            Output::Resync => self.send_report(
                agent,
                Report {
                    resync: true,
                    ..Report::default()
                },
            ),
            // There is no DNS in the simulation.
            Output::Zone(..) | Output::View(..) => {}
        }
    }
}

/// Returns whether the action may fail at random. Waiting for an exit cannot fail.
fn may_fail(action: &Action) -> bool {
    !matches!(action, Action::Watch(_))
}

fn corrupt(update: &mut Received, sabotage: Sabotage) {
    let tasks: Vec<_> = match update {
        Received::Complete(all) => all.tasks.values_mut().collect(),
        Received::Delta(delta) => delta.tasks.values_mut().flatten().collect(),
    };
    for task in tasks {
        match sabotage {
            Sabotage::OpenGates => task.gate = Gate::Open,
            Sabotage::OneAddress => {
                for endpoint in &mut task.endpoints {
                    endpoint.v4 = Some(std::net::Ipv4Addr::new(10, 201, 0, 77));
                }
            }
        }
    }
}
