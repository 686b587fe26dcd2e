//! The simulated cluster: machines with agents and managers, a network, and a clock. Future events wait in one queue,
//! ordered by time. All random choices come from one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use cluster::{NodeId, Timestamp, stable_hash};
use manager::core::{Applied, Failure, RequestId};

use crate::agents::AgentHost;
use crate::check::{Checks, Violation};
use crate::followers::Followers;
use crate::managers::{self, ManagerHost};
use crate::rng::Rng;
use crate::sabotage::Sabotage;
use crate::user::User;

/// The number of events at one point in time after which a run fails, because it is in a loop.
const MAX_EVENTS_AT_ONCE: u64 = 100_000;

/// The choices of a seed that last for the whole run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// The first nodes are managers.
    pub(crate) managers: usize,
    pub(crate) nodes: usize,
    /// The share of messages between managers that are lost, duplicated or late.
    pub(crate) trouble_percent: u64,
    /// Whether disks lose their data. Otherwise managers are promoted and demoted. Both at once can lose a majority.
    pub(crate) loses_disks: bool,
    /// Whether services have routes. A proxy on each of many nodes would take most of the time.
    pub(crate) has_routes: bool,
    /// Whether all nodes run the previous release at first.
    pub(crate) starts_old: bool,
    /// Whether the first manager has another rule for new secrets than the others.
    pub(crate) has_changed_rule: bool,
    pub(crate) sabotage: Option<Sabotage>,
}

impl Setup {
    /// A cluster whose only manager is needed for every decision.
    pub(crate) const SMALL: Self = Self {
        managers: 1,
        nodes: 8,
        trouble_percent: 0,
        loses_disks: false,
        has_routes: false,
        starts_old: false,
        has_changed_rule: false,
        sabotage: None,
    };

    pub(crate) fn choose(seed: u64) -> Self {
        let mut rng = Rng::new(!seed);
        Self {
            managers: 3 + rng.index(3),
            nodes: 50,
            trouble_percent: rng.range(0, 50).saturating_sub(19),
            loses_disks: rng.percent(40),
            ..Self::SMALL
        }
    }
}

type Event = Box<dyn FnOnce(&mut World)>;

/// Hosts are indexes into `agents`, and into `managers` for the first ones.
pub(crate) struct World {
    pub(crate) setup: Setup,
    /// The true time. The clocks of machines may differ from it.
    pub(crate) now: Timestamp,
    pub(crate) rng: Rng,
    queue: BTreeMap<(Timestamp, u64), Event>,
    queued: u64,
    /// A hash of all events in order.
    pub(crate) trace: u64,
    pub(crate) managers: Vec<ManagerHost>,
    pub(crate) agents: Vec<AgentHost>,
    /// The directions in which messages are lost, as pairs of hosts.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    /// The hosts that run the previous release.
    pub(crate) old_hosts: BTreeSet<usize>,
    /// Whether a manager with this release has won an election.
    pub(crate) has_had_new_leader: bool,
    pub(crate) proposals: crate::rules::Proposals,
    pub(crate) user: User,
    pub(crate) followers: Followers,
    /// The answers to the requests of controllers, until their driver collects them.
    pub(crate) controller_answers: BTreeMap<RequestId, Result<Applied, Failure>>,
    pub(crate) checks: Checks,
    /// Whether anything may fail at random.
    pub(crate) faults: bool,
    violation: Option<Violation>,
    /// The kinds of faults and effects that have occurred.
    pub(crate) occurred: BTreeSet<&'static str>,
}

pub(crate) fn node_of(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

/// Returns the host of a node's id or of a member number.
pub(crate) fn host_of(number: u64) -> usize {
    NodeId::of_member(number).0 as usize - 1
}

impl World {
    /// The time at which each run begins. Clocks can go back by years from here.
    pub(crate) const START: Timestamp = Timestamp(1_000_000_000_000);

    pub(crate) fn new(seed: u64, setup: Setup) -> Self {
        let mut world = Self {
            setup,
            now: Self::START,
            rng: Rng::new(seed),
            queue: BTreeMap::new(),
            queued: 0,
            trace: 0,
            managers: managers::create(setup),
            agents: (0..setup.nodes).map(|_| AgentHost::default()).collect(),
            cuts: BTreeSet::new(),
            old_hosts: (0..setup.nodes).filter(|_| setup.starts_old).collect(),
            has_had_new_leader: false,
            proposals: BTreeMap::new(),
            user: User::default(),
            followers: Followers::default(),
            controller_answers: BTreeMap::new(),
            checks: Checks::default(),
            faults: false,
            violation: None,
            occurred: BTreeSet::new(),
        };
        for host in 0..setup.nodes {
            world.within(500, move |world| world.start_engine(host));
        }
        world
    }

    /// Handles the events of the next milliseconds.
    pub(crate) fn run_for(&mut self, ms: u64) -> Result<(), Violation> {
        let (end, mut at_once) = (self.now.plus_ms(ms), 0);
        while let Some(entry) = self
            .queue
            .first_entry()
            .filter(|entry| entry.key().0 <= end)
        {
            let ((at, number), event) = entry.remove_entry();
            at_once = if at == self.now { at_once + 1 } else { 0 };
            if at_once > MAX_EVENTS_AT_ONCE {
                return Err("there are too many events".to_owned());
            }
            self.now = at;
            self.trace = Rng::new(self.trace ^ at.0 ^ number.rotate_left(40)).next();
            event(self);
            self.violation.take().map_or(Ok(()), Err)?;
        }
        self.now = end;
        Ok(())
    }

    /// Prints a step if a single seed is repeated.
    pub(crate) fn log(&self, text: std::fmt::Arguments<'_>) {
        static IS_ON: LazyLock<bool> = LazyLock::new(|| crate::number("ORC_SIM_SEED").is_some());
        if *IS_ON {
            println!("{:>6} {text}", self.now.ms_since(Self::START));
        }
    }

    pub(crate) fn add_to_trace(&mut self, data: &[u8]) {
        self.trace ^= stable_hash(data.iter().copied());
    }

    pub(crate) fn later(&mut self, ms: u64, event: impl FnOnce(&mut Self) + 'static) {
        self.queued += 1;
        self.queue
            .insert((self.now.plus_ms(ms), self.queued), Box::new(event));
    }

    /// Lets an event happen at a random time in the next milliseconds.
    pub(crate) fn within(&mut self, ms: u64, event: impl FnOnce(&mut Self) + 'static) {
        let ms = self.rng.range(0, ms);
        self.later(ms, event);
    }

    /// Returns whether packets of one host arrive at another.
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        let is_online = |host: usize| self.agents[host].offline_until <= self.now;
        from == to || is_online(from) && is_online(to) && !self.cuts.contains(&(from, to))
    }

    pub(crate) fn are_connected(&self, one: usize, other: usize) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    pub(crate) fn is_old(&self, host: usize) -> bool {
        self.old_hosts.contains(&host)
    }

    pub(crate) fn has(&self, sabotage: Sabotage) -> bool {
        self.setup.sabotage == Some(sabotage)
    }

    /// Ends the run after the current event if a check has failed.
    pub(crate) fn require(&mut self, result: Result<(), Violation>) {
        self.violation = self.violation.take().or(result.err());
    }
}
