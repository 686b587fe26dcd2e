//! The simulated cluster: one manager, five machines with an agent each, a network, and a clock.
//! Future events wait in one queue, ordered by time. All random choices come from one seed.

use std::collections::BTreeMap;

use agent::core::{Action, ActionId, Failure as ActionFailure, FailureKind};
use cluster::{Availability, NodeId, Timestamp, stable_hash};
use manager::core::{AssignmentsMessage, Input, Report, RequestId, SessionId};

use crate::agents::AgentHost;
use crate::check::{Checks, Violation, check_stacks};
use crate::faults::Fault;
use crate::machine::{Machine, PlannedExit};
use crate::managers::ManagerHost;
use crate::rng::Rng;
use crate::user::{User, UserRequest};

/// The number of machines.
pub(crate) const NODES: usize = 5;
/// The duration of the phase with faults, in milliseconds.
pub(crate) const FAULTS_MS: u64 = 60_000;
/// The time in milliseconds to converge after the last fault. A node counts as down after 15 s, and
/// its tasks as lost 10 s later. Failures are retried after 60 s at most.
pub(crate) const CONVERGE_MS: u64 = 150_000;
/// The number of events after which a run fails because it does not converge.
const MAX_EVENTS: u64 = 2_000_000;

/// A deliberate bug that a check must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sabotage {
    /// Agents receive open gates for all tasks.
    OpenGates,
    /// Agents receive the same address for all tasks.
    OneAddress,
}

/// An event in the future.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    ManagerStarts,
    ManagerDies {
        incarnation: u64,
    },
    Persisted {
        incarnation: u64,
        sequence: u64,
    },
    ManagerWakes {
        incarnation: u64,
        at: Timestamp,
    },
    Connects {
        agent: usize,
        incarnation: u64,
    },
    /// The manager notices that a session has ended.
    SessionLost {
        session: SessionId,
    },
    /// An agent notices that a session has ended.
    SessionBroken {
        agent: usize,
        session: SessionId,
    },
    ToManager {
        agent: usize,
        session: SessionId,
        report: Box<Report>,
    },
    ToAgent {
        agent: usize,
        session: SessionId,
        message: Box<AssignmentsMessage>,
    },
    AgentStarts {
        agent: usize,
    },
    AgentWakes {
        agent: usize,
        incarnation: u64,
        at: Timestamp,
    },
    ActionDone {
        agent: usize,
        incarnation: u64,
        id: ActionId,
        action: Box<Action>,
        fails: bool,
    },
    ContainerExits {
        agent: usize,
        exit: PlannedExit,
    },
    UserActs,
    InjectFault,
    PartitionEnds {
        agent: usize,
    },
}

pub(crate) struct World {
    pub(crate) now: Timestamp,
    pub(crate) rng: Rng,
    queue: BTreeMap<(Timestamp, u64), Event>,
    queued: u64,
    trace: u64,
    pub(crate) manager: ManagerHost,
    pub(crate) agents: Vec<AgentHost>,
    pub(crate) user: User,
    checks: Checks,
    pub(crate) sabotage: Option<Sabotage>,
    pub(crate) faults: bool,
    violation: Option<Violation>,
    /// The number of faults by kind, and of their effects.
    pub(crate) tally: BTreeMap<&'static str, usize>,
}

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// A hash of all events in order.
    pub(crate) trace: u64,
    pub(crate) tally: BTreeMap<&'static str, usize>,
}

impl World {
    pub(crate) fn new(seed: u64, sabotage: Option<Sabotage>) -> Self {
        let mut world = Self {
            now: Timestamp(1_000_000),
            rng: Rng::new(seed),
            queue: BTreeMap::new(),
            queued: 0,
            trace: 0,
            manager: ManagerHost::new(seed),
            agents: (0..NODES)
                .map(|index| AgentHost::new(NodeId(index as u64 + 1)))
                .collect(),
            user: User::default(),
            checks: Checks::default(),
            sabotage,
            faults: true,
            violation: None,
            tally: BTreeMap::new(),
        };
        world.later(0, Event::ManagerStarts);
        for agent in 0..NODES {
            let after = world.rng.range(0, 500);
            world.later(after, Event::AgentStarts { agent });
        }
        world.later(100, Event::UserActs);
        world.later(2_000, Event::InjectFault);
        world
    }

    /// Runs the phase with faults, then checks that all stacks converge and can be removed.
    pub(crate) fn run(mut self) -> Result<Summary, Violation> {
        let start = self.now;
        self.run_until(start.plus_ms(FAULTS_MS), |_| false)?;
        self.faults = false;
        let healed = self.now;
        self.activate_nodes()?;
        for stack in 0..crate::user::STACKS.len() {
            let web = u32::try_from(self.rng.range(1, 5)).unwrap_or(1);
            self.send_until_confirmed(
                stack,
                &UserRequest::Up {
                    web,
                    image: 7,
                    force: false,
                    expected: None,
                },
            )?;
        }
        self.converge(healed)?;
        for stack in 0..crate::user::STACKS.len() {
            self.send_until_confirmed(stack, &UserRequest::Down { volumes: true })?;
        }
        let asked = self.now;
        self.converge(asked)?;
        self.check_nothing_left()?;
        self.tally
            .insert("tasks given up with their node", self.checks.given_up());
        self.tally
            .insert("requests refused as stale", self.user.stale);
        Ok(Summary {
            trace: self.trace,
            tally: self.tally,
        })
    }

    /// Opens all nodes for new tasks. Repeats the requests until the manager knows all nodes.
    pub(crate) fn activate_nodes(&mut self) -> Result<(), Violation> {
        let deadline = self.now.plus_ms(CONVERGE_MS);
        loop {
            let is_active = |node: &cluster::Node| node.member.availability == Availability::Active;
            let mut nodes = self
                .manager
                .core
                .iter()
                .flat_map(|core| core.state().nodes.values());
            if self.manager.core.is_some() && nodes.all(is_active) {
                return Ok(());
            }
            if self.now >= deadline {
                return Err("a node was not activated".to_owned());
            }
            (0..NODES).for_each(|agent| self.set_availability(agent, Availability::Active));
            let next = self.now.plus_ms(100);
            self.run_until(next, |_| false)?;
        }
    }

    /// Sends a request until the manager confirms it.
    fn send_until_confirmed(
        &mut self,
        stack: usize,
        request: &UserRequest,
    ) -> Result<(), Violation> {
        let deadline = self.now.plus_ms(CONVERGE_MS);
        while self.user.goals.get(&stack) != Some(request) {
            if self.now >= deadline {
                return Err(format!("a request was not confirmed: {request:?}"));
            }
            if self.user.sent.is_none() && self.manager.core.is_some() {
                let (id, kind) = self.user.send(stack, request.clone());
                self.step_manager(Input::Request { id, kind });
            }
            let next = self.now.plus_ms(100);
            self.run_until(next, |_| false)?;
        }
        Ok(())
    }

    fn converge(&mut self, since: Timestamp) -> Result<(), Violation> {
        let deadline = since.plus_ms(CONVERGE_MS);
        loop {
            let why = match self.check_converged() {
                Ok(()) => break,
                Err(why) => why,
            };
            if self.now >= deadline {
                return Err(format!(
                    "not converged {CONVERGE_MS} ms after the last fault: {why}"
                ));
            }
            let next = self.now.plus_ms(200);
            self.run_until(next, |_| false)?;
        }
        // The state must remain converged.
        let next = self.now.plus_ms(3_000);
        self.run_until(next, |_| false)?;
        self.check_converged()
            .map_err(|why| format!("converged, but did not stay so: {why}"))
    }

    fn check_converged(&self) -> Result<(), String> {
        let Some(core) = &self.manager.core else {
            return Err("there is no manager".to_owned());
        };
        let machines: BTreeMap<NodeId, &Machine> = self
            .agents
            .iter()
            .map(|agent| (agent.node, &agent.machine))
            .collect();
        check_stacks(core.state(), &machines, &self.user.goals)
    }

    fn check_nothing_left(&self) -> Result<(), Violation> {
        let Some(core) = &self.manager.core else {
            return Err("there is no manager".to_owned());
        };
        let state = core.state();
        if !(state.stacks.is_empty()
            && state.tasks.is_empty()
            && state.networks.is_empty()
            && state.volumes.is_empty())
        {
            return Err(format!(
                "after `down -v` the state is not empty: {:?} {:?}",
                state.networks, state.volumes
            ));
        }
        for agent in &self.agents {
            if !agent.machine.is_empty() || !agent.machine.volumes.is_empty() {
                let machine = &agent.machine;
                return Err(format!(
                    "after `down -v` node {} has {:?} {:?} {:?} {:?}",
                    agent.node,
                    machine.containers.keys(),
                    machine.namespaces,
                    machine.bridges,
                    machine.volumes
                ));
            }
        }
        Ok(())
    }

    /// Handles events until this time or until `enough` returns true. Runs all checks after each
    /// event.
    pub(crate) fn run_until(
        &mut self,
        end: Timestamp,
        enough: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        while let Some(entry) = self
            .queue
            .first_entry()
            .filter(|entry| entry.key().0 <= end)
        {
            let ((at, _), event) = entry.remove_entry();
            self.now = self.now.max(at);
            self.add_to_trace(&event);
            self.handle(event);
            self.check()?;
            if enough(self) {
                return Ok(());
            }
            if self.queued > MAX_EVENTS {
                return Err("there are too many events".to_owned());
            }
        }
        self.now = self.now.max(end);
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        if let Some(violation) = self.violation.take() {
            return Err(violation);
        }
        if let Some(core) = &self.manager.core {
            let state = core.state();
            // Before it is the leader, the manager may not have read its whole log.
            if core.is_leading() {
                if state.index < self.user.confirmed {
                    return Err(format!(
                        "version {} was confirmed, but the state is at {}",
                        self.user.confirmed, state.index
                    ));
                }
                self.checks.state(state)?;
            }
        }
        self.checks
            .machines(self.agents.iter_mut().map(|agent| &mut agent.machine))
    }

    /// Adds the kind and time of an event to the trace, but not all of its data.
    fn add_to_trace(&mut self, event: &Event) {
        let text = match event {
            Event::ToManager {
                agent,
                session,
                report,
            } => {
                format!(
                    "report {agent} {session:?} {} {}",
                    report.sequence,
                    report.statuses.len()
                )
            }
            Event::ToAgent {
                agent,
                session,
                message,
            } => {
                let bytes = message.parts.concat().len();
                format!(
                    "message {agent} {session:?} {} {bytes}",
                    message.acknowledged
                )
            }
            Event::ActionDone {
                agent, id, action, ..
            } => format!("{agent} {id:?} {action}"),
            other => format!("{other:?}"),
        };
        let line = format!("{:016x} {} {text}", self.trace, self.now.0);
        self.trace = stable_hash(line.into_bytes());
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::ManagerStarts => self.start_manager(),
            Event::ManagerDies { incarnation } => self.manager_dies(incarnation),
            Event::Persisted {
                incarnation,
                sequence,
            } => self.persisted(incarnation, sequence),
            Event::ManagerWakes { incarnation, at } => self.wake_manager(incarnation, at),
            Event::Connects { agent, incarnation } => self.connect(agent, incarnation),
            Event::SessionLost { session } => self.step_manager(Input::SessionClosed { session }),
            Event::SessionBroken { agent, session } => self.session_broken(agent, session),
            Event::ToManager {
                agent,
                session,
                report,
            } => {
                if self.reaches(agent, session) {
                    self.step_manager(Input::Report {
                        session,
                        report: *report,
                    });
                }
            }
            Event::ToAgent {
                agent,
                session,
                message,
            } => {
                if self.reaches(agent, session) {
                    self.deliver_assignments(agent, *message);
                }
            }
            Event::AgentStarts { agent } => self.start_agent(agent),
            Event::AgentWakes {
                agent,
                incarnation,
                at,
            } => self.wake_agent(agent, incarnation, at),
            Event::ActionDone {
                agent,
                incarnation,
                id,
                action,
                fails,
            } => self.action_done((agent, incarnation), id, &action, fails),
            Event::ContainerExits { agent, exit } => self.container_exits(agent, exit),
            Event::UserActs => self.user_acts(),
            Event::InjectFault => self.inject_fault(),
            Event::PartitionEnds { agent } => self.agents[agent].is_partitioned = false,
        }
    }

    pub(crate) fn later(&mut self, ms: u64, event: Event) {
        self.at(self.now.plus_ms(ms), event);
    }

    pub(crate) fn at(&mut self, at: Timestamp, event: Event) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), event);
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.tally.entry(what).or_default() += 1;
    }

    pub(crate) fn fail(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    fn user_acts(&mut self) {
        if self.faults {
            if self.user.sent.is_none() && self.manager.core.is_some() {
                let (stack, request) = self.user.choose_request(&mut self.rng);
                let (id, kind) = self.user.send(stack, request);
                self.step_manager(Input::Request { id, kind });
            }
            let pause = self.rng.range(50, 6_000);
            self.later(pause, Event::UserActs);
        }
    }

    pub(crate) fn answered(
        &mut self,
        id: RequestId,
        result: &Result<manager::core::Applied, manager::core::Failure>,
    ) {
        if let Err(violation) = self.user.answered(id, result) {
            self.fail(violation);
        }
    }

    fn inject_fault(&mut self) {
        if self.faults {
            let fault = Fault::choose(&mut self.rng);
            self.inject(fault);
            let pause = self.rng.range(100, 8_000);
            self.later(pause, Event::InjectFault);
        }
    }

    fn action_done(
        &mut self,
        (agent, incarnation): (usize, u64),
        id: ActionId,
        action: &Action,
        fails: bool,
    ) {
        let host = &mut self.agents[agent];
        if host.incarnation != incarnation || host.core.is_none() {
            return;
        }
        host.pending.remove(&id);
        let result = if fails {
            let message = format!("cannot {action}: chance");
            Some(Err(ActionFailure {
                message,
                kind: FailureKind::Transient,
            }))
        } else {
            host.machine.perform(id, action, self.now, &mut self.rng)
        };
        self.schedule_exits(agent);
        if let Some(result) = result {
            self.step_agent(agent, agent::core::Input::Done(id, result));
        }
    }

    fn container_exits(&mut self, agent: usize, exit: PlannedExit) {
        let host = &mut self.agents[agent];
        if let Some((id, outcome)) = host.machine.exit_run(exit, self.now) {
            self.step_agent(agent, agent::core::Input::Done(id, Ok(outcome)));
        }
    }

    /// Moves the planned exits of an agent's containers into the queue.
    pub(crate) fn schedule_exits(&mut self, agent: usize) {
        for exit in std::mem::take(&mut self.agents[agent].machine.planned_exits) {
            self.later(exit.after_ms, Event::ContainerExits { agent, exit });
        }
    }
}
