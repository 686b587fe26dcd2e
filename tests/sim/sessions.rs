//! Connects each agent to the leader through a random manager, and sends its heartbeats.

use cluster::feed::Reader;
use cluster::{Grant, Heartbeat, NodeDescription, Notice, Timestamp};
use manager::core::{AssignmentsMessage, Input, Report, SessionId};
use runtime::limits::{LEASE_GRACE_MS, LEASE_KILL_MS};

use crate::sabotage::Sabotage;
use crate::world::{World, host_of, node_of};

/// The longest time that a message is in transit.
const NETWORK_MS: u64 = 20;
/// The longest time until an agent notices that its manager does not answer.
const KEEP_ALIVE_MS: u64 = 1_500;
const HEARTBEAT_MS: u64 = 1_000;
/// The time after which the probe of a port fails.
const PROBE_MS: u64 = 500;

/// The connection of an agent.
#[derive(Default)]
pub(crate) struct Uplink {
    session: Option<Session>,
    /// The number of sessions so far.
    sessions: u64,
    reader: Reader,
    /// The state of the last assignments, which the agent keeps on its disk.
    seen: Option<cluster::Position>,
    /// All reports with statuses, each with its session.
    pub(crate) history: Vec<(SessionId, Report)>,
}

struct Session {
    id: SessionId,
    /// The hosts of the manager that forwards the session, and of the leader.
    route: [usize; 2],
    reports: u64,
    /// When the last messages arrive at the leader and at the agent. Messages stay in order.
    arrivals: [Timestamp; 2],
}

impl Uplink {
    pub(crate) fn session_id(&self) -> Option<SessionId> {
        self.session.as_ref().map(|session| session.id)
    }
}

pub(crate) fn description(host: usize, is_old: bool) -> NodeDescription {
    let address = [198, 18, 0, 1 + host as u8];
    NodeDescription {
        name: format!("n{}", host + 1),
        cpu_nanos: 4_000_000_000,
        memory_bytes: 8 << 30,
        os: "linux".to_owned(),
        architecture: "amd64".to_owned(),
        control: Some((address, 7946).into()),
        data: Some((address, 4790).into()),
        program: match is_old {
            true => format!("{}.0", cluster::ClusterVersion::PREVIOUS),
            false => env!("CARGO_PKG_VERSION").to_owned(),
        },
        ..NodeDescription::default()
    }
}

impl World {
    pub(crate) fn start_uplink(&mut self, host: usize) {
        self.agents[host].uplink.reader = Reader::default();
        self.connect(host, 50);
        self.send_heartbeats(host);
    }

    /// Tries to open a session. The next attempt follows within `delay_ms`.
    fn connect(&mut self, host: usize, delay_ms: u64) {
        if self.agents[host].core.is_none() || self.agents[host].uplink.session.is_some() {
            return;
        }
        let Some(route) = self.choose_route(host) else {
            let ms = self.rng.range(1, delay_ms);
            return self.later_in_engine(host, ms, move |world| {
                world.connect(host, HEARTBEAT_MS.min(2 * delay_ms))
            });
        };
        let seen = match self.has(Sabotage::HiddenPositions) {
            true => None,
            false => self.agents[host].uplink.seen,
        };
        let (node, uplink) = (node_of(host), &mut self.agents[host].uplink);
        uplink.sessions += 1;
        // The id has the shape of a member number, so that it names its host.
        let (session, known_nodes) = (
            SessionId(uplink.sessions << 32 | node.0),
            uplink.reader.known_nodes(),
        );
        uplink.session = Some(Session {
            id: session,
            route,
            reports: 0,
            arrivals: [self.now; 2],
        });
        self.step_manager(
            route[1],
            Input::SessionOpened {
                session,
                node,
                known_nodes,
                seen,
            },
        );
        self.send_report(
            host,
            Report {
                description: Some(description(host, self.is_old(host))),
                store: Some(self.agents[host].store.clone()),
                ..Report::default()
            },
        );
        self.send_heartbeat(host, Heartbeat::default());
    }

    /// Returns the route through the first manager that answers, if it knows a leader.
    fn choose_route(&mut self, host: usize) -> Option<[usize; 2]> {
        let (count, first) = (self.managers.len(), self.rng.index(self.managers.len()));
        let mut managers = (first..count)
            .chain(0..first)
            .filter(|via| self.are_connected(host, *via));
        let (via, core) =
            managers.find_map(|via| Some((via, self.managers[via].core.as_ref()?)))?;
        let leader = host_of(core.leader()?);
        self.managers[leader]
            .as_leader()
            .filter(|_| self.are_connected(via, leader))
            .map(|_| [via, leader])
    }

    /// Breaks the session of an agent, which notices that within `ms`. The leader may need much longer.
    pub(crate) fn break_session(&mut self, host: usize, ms: u64) {
        if let Some(Session { id, route, .. }) = self.agents[host].uplink.session.take() {
            self.within(ms, move |world| world.connect(host, 50));
            self.within(8 * ms, move |world| {
                world.step_manager(route[1], Input::SessionClosed { session: id })
            });
        }
    }

    pub(crate) fn break_sessions_with(&mut self, manager: usize) {
        for host in 0..self.agents.len() {
            if self.agents[host]
                .uplink
                .session
                .as_ref()
                .is_some_and(|session| session.route.contains(&manager))
            {
                self.break_session(host, KEEP_ALIVE_MS);
            }
        }
    }

    pub(crate) fn end_session(&mut self, id: SessionId) {
        self.transmit(id, 1, |world, host, _| world.break_session(host, 50));
    }

    /// Lets a message arrive at the leader (0) or at the agent (1), unless its session breaks. `arrive` gets their hosts.
    fn transmit(
        &mut self,
        id: SessionId,
        direction: usize,
        arrive: impl FnOnce(&mut Self, usize, usize) + 'static,
    ) {
        let host = host_of(id.0);
        let Some(session) = self.agents[host]
            .uplink
            .session
            .as_mut()
            .filter(|session| session.id == id)
        else {
            return;
        };
        let ([via, leader], arrival) = (session.route, &mut session.arrivals[direction]);
        *arrival = self
            .now
            .plus_ms(self.rng.range(0, NETWORK_MS))
            .max(*arrival);
        let ms = arrival.ms_since(self.now);
        self.later(ms, move |world| {
            if world.agents[host].uplink.session_id() != Some(id) {
                return;
            }
            match world.are_connected(host, via) && world.are_connected(via, leader) {
                true => arrive(world, host, leader),
                false => world.break_session(host, KEEP_ALIVE_MS),
            }
        });
    }

    pub(crate) fn send_report(&mut self, host: usize, mut report: Report) {
        let uplink = &mut self.agents[host].uplink;
        let Some(session) = &mut uplink.session else {
            return;
        };
        if report.heartbeat.is_none() {
            session.reports += 1;
            report.sequence = session.reports;
        }
        let session = session.id;
        if self.faults && !report.statuses.is_empty() {
            uplink.history.push((session, report.clone()));
        }
        self.transmit(session, 0, move |world, host, leader| {
            world.checks.outages.hear(leader, host, world.now);
            world.step_manager(leader, Input::Report { session, report })
        });
    }

    fn send_heartbeats(&mut self, host: usize) {
        self.send_heartbeat(host, Heartbeat::default());
        self.later_in_engine(host, HEARTBEAT_MS, move |world| world.send_heartbeats(host));
    }

    fn send_heartbeat(&mut self, host: usize, news: Heartbeat) {
        let heartbeat = Some(Heartbeat {
            uptime_ms: self.now.0,
            ..news
        });
        self.send_report(
            host,
            Report {
                heartbeat,
                ..Report::default()
            },
        );
    }

    pub(crate) fn send_assignments(&mut self, session: SessionId, message: AssignmentsMessage) {
        self.transmit(session, 1, move |world, host, _| {
            match message.notice {
                Some(Notice::Heard {
                    lease: Some(grant), ..
                }) => world.renew_lease(host, grant),
                Some(Notice::Images(orders)) => world.follow_orders(host, orders),
                Some(Notice::Probe(suspect, _)) => {
                    let answers = world.are_connected(host, host_of(suspect.0));
                    let result = Heartbeat {
                        probed: Some((suspect, answers)),
                        ..Heartbeat::default()
                    };
                    world.later_in_engine(host, if answers { 1 } else { PROBE_MS }, move |world| {
                        world.send_heartbeat(host, result)
                    });
                }
                _ => {}
            }
            if !message.parts.is_empty() {
                let uplink = &mut world.agents[host].uplink;
                let update = uplink.reader.read(&message.parts.concat());
                uplink.seen = uplink.reader.position();
                world.assign(host, update.expect("a session loses no message"));
            }
        });
    }

    fn renew_lease(&mut self, host: usize, grant: Grant) {
        let kill_at = Timestamp(grant.until_ms - LEASE_KILL_MS);
        let (former, _) = std::mem::replace(
            &mut self.agents[host].machine.lease,
            (grant.tasks.clone(), kill_at),
        );
        if !former.is_empty() || !grant.tasks.is_empty() {
            let ms = kill_at.ms_since(self.now);
            self.follow_machine(host);
            self.later(ms, move |world| world.follow_machine(host));
            self.step_agent(
                host,
                agent::core::Input::Leased(grant.tasks, ms.saturating_sub(LEASE_GRACE_MS)),
            );
        }
    }
}
